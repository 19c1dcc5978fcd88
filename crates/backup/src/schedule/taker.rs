//! Takes this member's snapshot of each slot, and applies the retention to `--snapshot-dir`.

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
        let written = snapshot.write_to(&self.context.member, &unnamed, name.encoding);
        if matches!(written, Err(CopyError::NoRoom { .. })) && options.retention > 1 {
            // The new snapshot would displace the oldest anyway, and may fit in its place.
            let oldest = listing.outdated(&name.series, name.timeline, options.retention - 1);
            self.dir.delete(&oldest.iter().map(|it| it.blob.name.clone()).collect::<Vec<_>>())?;
        }
        written?;
        let size_bytes = fs::metadata(&unnamed).map_err(Error::io("measure", &unnamed))?.len();
        let path = options.dir.join(SnapshotName { size_bytes, ..name.clone() }.to_string());
        let named = fs::rename(&unnamed, &path).and_then(|()| RealDisk.sync_dir(&options.dir));
        named.map_err(Error::io("create", &path))?;
        tracing::info!(path = %path.display(), size = server::size(size_bytes), "saved a scheduled snapshot");
        Ok(size_bytes)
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
