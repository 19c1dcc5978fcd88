//! Takes this member's snapshot of each slot, and applies the retention to `--snapshot-dir`.

use std::collections::BTreeSet;
use std::fs;
use std::ops::ControlFlow;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use archive::snapshots::{Listing, Position, SnapshotName, WORK_PREFIX};
use archive::{Encoding, Error, Timeline};
use blobs::{Blobs, Directory};
use disk::{Disk, RealDisk};
use jiff::Timestamp;

use super::health::Health;
use super::{Context, Failure, Timelines};
use crate::copy::{CopyError, Snapshot};
use crate::room::{self, Space};

/// Members copy one after the other, so that a majority of the disks stays free for the log.
const TURN: Duration = Duration::from_secs(30);

/// A snapshot that begins this much after its turn is named by its own time, and not by the slot's.
const PUNCTUAL: Duration = Duration::from_secs(10);

/// The clock may be set while the thread sleeps, so it is read this often.
const SLEEP_MAX: Duration = Duration::from_secs(10);

/// After this time, an unfinished file of another member, or of `etcdctl`, counts as left behind.
const ABANDONED: Duration = Duration::from_secs(7 * 24 * 60 * 60);

pub struct Taker {
    context: Arc<Context>,
    dir: Directory,
    health: Health,
    taken: mpsc::Sender<SnapshotName>,
    /// The timeline that this process began because it did not know the archive's yet.
    provisional: Option<Timeline>,
}

impl Taker {
    pub fn new(context: Arc<Context>, health: Health, taken: mpsc::Sender<SnapshotName>) -> Taker {
        Taker { dir: Directory::new(&context.options.dir), context, health, taken, provisional: None }
    }

    pub fn run(mut self) {
        let context = self.context.clone();
        let schedule = &context.options.schedule;
        self.remove_leftovers();
        self.announce_newest();
        // Without an archive, a start makes up for the present slot. A new cluster thereby ends the timeline of the
        // one that it replaces, before it can overtake that one's revision.
        let mut done = schedule.latest(Timestamp::now()).filter(|_| context.timelines == Timelines::Archive);
        loop {
            self.give_room_back();
            let now = Timestamp::now();
            let next = schedule.after(now).unwrap_or(Timestamp::MAX);
            context.metrics.next.set(next.as_second());
            let flow = match schedule.latest(now).filter(|slot| Some(*slot) != done) {
                Some(slot) => self.serve(slot).map_continue(|()| done = Some(slot)),
                None => context.member.sleep(next.duration_since(now).unsigned_abs().min(SLEEP_MAX)),
            };
            if flow.is_break() {
                return;
            }
        }
    }

    /// Tries until the slot has its snapshot, or is over.
    fn serve(&mut self, slot: Timestamp) -> ControlFlow<()> {
        let context = self.context.clone();
        let turn = context.wait_for_turn(slot, TURN);
        let mut pause = turn;
        loop {
            while !pause.is_zero() && context.options.schedule.latest(Timestamp::now()) == Some(slot) {
                context.member.sleep(pause.min(SLEEP_MAX))?;
                self.give_room_back();
                pause = pause.saturating_sub(SLEEP_MAX);
            }
            let now = Timestamp::now();
            if context.options.schedule.latest(now) != Some(slot) {
                return ControlFlow::Continue(());
            }
            let is_punctual = now.duration_since(slot).unsigned_abs() <= turn + PUNCTUAL;
            match self.take(if is_punctual {
                slot
            } else {
                Timestamp::from_second(now.as_second()).unwrap_or(now)
            }) {
                Ok(()) => {
                    self.health.note_success();
                    return ControlFlow::Continue(());
                }
                Err(failure) => pause = self.health.note_failure(&failure),
            }
        }
    }

    fn take(&mut self, time: Timestamp) -> Result<(), Failure> {
        let context = self.context.clone();
        let (member, options) = (&context.member, &context.options);
        let known = *member.timeline.lock();
        if let Some((provisional, known)) = self.provisional.zip(known) {
            self.move_timeline(provisional, known)?;
        }
        let listing = Listing::read(&self.dir)?;
        // A member that lags, or is cut off, would replace good snapshots by stale ones.
        member.catch_up()?;
        let snapshot = Snapshot::take(member)?;
        let position = Position {
            index: snapshot.applied.index,
            term: snapshot.applied.term,
            revision: snapshot.revision,
        };
        let cluster_id = member.server.cluster_id();
        let timeline = known.unwrap_or_else(|| listing.timeline_for(cluster_id, position, time));
        if known.is_none() && listing.continued(cluster_id, position).is_none() {
            self.provisional = Some(timeline);
        }
        let mut name = SnapshotName {
            series: options.name.clone(),
            member: member.server.config().name.clone(),
            time,
            timeline,
            position,
            size_bytes: 0,
            encoding: Encoding { is_compressed: options.compress, is_encrypted: false },
        };
        match context.substitute(&listing, &name) {
            Some(existing) => {
                drop(snapshot);
                name = existing.name.clone();
            }
            None => name.size_bytes = self.write(snapshot, &name, &listing)?,
        }
        self.announce(&name);
        Ok(self.dir.delete(&Listing::read(&self.dir)?.outdated_by(&name, options.retention))?)
    }

    /// Writes and checks the file, and gives it its name. Returns its size, which `name` lacks.
    fn write(&self, snapshot: Snapshot, name: &SnapshotName, listing: &Listing) -> Result<u64, Failure> {
        let (options, unnamed) = (&self.context.options, self.context.work_path("copy"));
        let plain_bytes = snapshot.size_bytes();
        let written = snapshot.write_to(&self.context.member, &unnamed, name.encoding);
        if matches!(written, Err(CopyError::NoRoom { .. })) {
            let newest = listing
                .of_series(&name.series, name.timeline)
                .next_back()
                .filter(|_| name.encoding.is_compressed);
            self.make_room(listing, newest.map_or(plain_bytes, |newest| newest.blob.size_bytes));
        }
        written?;
        let size_bytes = fs::metadata(&unnamed).map_err(Error::io("measure", &unnamed))?.len();
        let path = options.dir.join(SnapshotName { size_bytes, ..name.clone() }.to_string());
        let named = fs::rename(&unnamed, &path).and_then(|()| RealDisk.sync_dir(&options.dir));
        named.map_err(Error::io("create", &path))?;
        tracing::info!(path = %path.display(), size = server::size(size_bytes), "saved a scheduled snapshot");
        Ok(size_bytes)
    }

    /// Deletes the oldest snapshot, if deleting old ones can make room for a new one of `size_bytes`.
    fn make_room(&self, listing: &Listing, size_bytes: u64) {
        let old = self.dispensable(listing);
        let space = Space::of(&self.context.member.server, &self.context.options.dir);
        if space.is_some_and(|space| space.allowed_bytes(total_bytes(&old)) >= size_bytes) {
            self.delete_early(old.first().copied());
        }
    }

    /// Deletes old snapshots while they take more of the member's own disk than backups may.
    fn give_room_back(&self) {
        let (server, dir) = (&self.context.member.server, &self.context.options.dir);
        if !room::is_on_own_disk(server, dir)
            || Space::of(server, dir).is_none_or(|space| space.spare_bytes() > 0)
        {
            return;
        }
        let listing = Listing::read(&self.dir).unwrap_or_default();
        let mut old = &self.dispensable(&listing)[..];
        while Space::of(server, dir)
            .is_some_and(|space| space.allowed_bytes(total_bytes(old)) < total_bytes(old))
        {
            self.delete_early(old.split_off_first().copied());
        }
    }

    /// Returns this series' snapshots, oldest first, without the newest of each timeline.
    fn dispensable<'a>(&self, listing: &'a Listing) -> Vec<&'a archive::snapshots::Snapshot> {
        let timelines: BTreeSet<Timeline> = listing.snapshots.iter().map(|it| it.name.timeline).collect();
        let series = &self.context.options.name;
        let mut old: Vec<_> =
            timelines.into_iter().flat_map(|timeline| listing.outdated(series, timeline, 1)).collect();
        old.sort_by_key(|it| it.name.time);
        old
    }

    fn delete_early(&self, snapshot: Option<&archive::snapshots::Snapshot>) {
        let Some(name) = snapshot.map(|snapshot| snapshot.blob.name.clone()) else { return };
        // A failure shows when the next snapshot is written.
        if self.dir.delete(std::slice::from_ref(&name)).is_ok() {
            let help = "enlarge the disk, set --snapshot-compress, or move --snapshot-dir to another disk";
            tracing::warn!(dir = %self.dir, name, help, "deleted an old snapshot, because its disk is short of room");
        }
    }

    /// Renames the snapshots of the provisional timeline, which retention would otherwise keep for ever.
    fn move_timeline(&mut self, provisional: Timeline, timeline: Timeline) -> Result<(), Error> {
        let options = &self.context.options;
        for snapshot in Listing::read(&self.dir)?.of_series(&options.name, provisional) {
            let from = options.dir.join(&snapshot.blob.name);
            let to = options.dir.join(SnapshotName { timeline, ..snapshot.name.clone() }.to_string());
            fs::rename(&from, to).map_err(Error::io("rename", &from))?;
        }
        self.provisional = None;
        Ok(())
    }

    fn announce(&self, name: &SnapshotName) {
        self.health.note_stored(name.time);
        // There is no uploader without a bucket.
        self.taken.send(name.clone()).ok();
    }

    /// Announces the newest snapshot from before the start, whose upload may be unfinished.
    fn announce_newest(&self) {
        let (series, cluster_id) = (&self.context.options.name, self.context.member.server.cluster_id());
        let listing = Listing::read(&self.dir).unwrap_or_default();
        let is_own = |name: &&SnapshotName| name.series == *series && name.timeline.cluster_id == cluster_id;
        if let Some(newest) =
            listing.snapshots.iter().filter(|it| it.is_whole()).map(|it| &it.name).rfind(is_own)
        {
            self.announce(newest);
        }
    }

    /// Removes what crashes have left in the directory. A failure shows when the next snapshot is written.
    fn remove_leftovers(&self) {
        let own_copy = self.context.work_path("copy");
        for entry in fs::read_dir(&self.context.options.dir).into_iter().flatten().flatten() {
            let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
            let age = entry.metadata().and_then(|it| it.modified()).ok().and_then(|it| it.elapsed().ok());
            let is_abandoned = name.starts_with(WORK_PREFIX) && age.is_some_and(|age| age > ABANDONED);
            if is_abandoned || path.with_extension("") == own_copy {
                fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)).ok();
            }
        }
    }
}

fn total_bytes(snapshots: &[&archive::snapshots::Snapshot]) -> u64 {
    snapshots.iter().map(|snapshot| snapshot.blob.size_bytes).sum()
}
