//! Uploads this member's newest snapshot unless the bucket has one of that slot, and applies the retention there.
//!
//! The file waits in a directory of its own under the name of its blob, also across a restart. It is a hard link, or an
//! encrypted copy. So local retention cannot take it away, and each attempt resumes with the same bytes.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use archive::snapshots::{Listing, Position, SnapshotName};
use archive::{Encoding, Error, Timeline};
use blobs::{Blobs, Directory};
use disk::RealDisk;

use super::health::Health;
use super::{Context, Failure, Timelines};
use crate::copy;

/// A member of lower rank gets this long for its upload, and a further second for each [`SLOW_BYTES_PER_SEC`].
const TURN_MIN: Duration = Duration::from_secs(60);
const SLOW_BYTES_PER_SEC: u64 = 5 << 20;

/// How long after the start an upload waits for the archive's timeline.
const TIMELINE_PATIENCE: Duration = Duration::from_secs(120);
const TIMELINE_POLL: Duration = Duration::from_millis(500);

pub struct Uploader {
    context: Arc<Context>,
    blobs: Arc<dyn Blobs>,
    health: Health,
    /// Holds the pending file.
    dir: PathBuf,
    started: Instant,
    /// How far the upload of the pending file has ever come.
    furthest_bytes: u64,
    /// Whether the last attempt came no further. A newer snapshot then replaces the pending file. Until then it does
    /// not, or a link that is slower than the schedule would never finish an upload.
    is_stuck: bool,
}

enum Outcome {
    Done,
    AwaitsTimeline,
}

impl Uploader {
    pub fn new(context: Arc<Context>, blobs: Arc<dyn Blobs>, health: Health) -> Uploader {
        let (dir, started) = (context.work_path("upload"), Instant::now());
        Uploader { context, blobs, health, dir, started, furthest_bytes: 0, is_stuck: false }
    }

    /// Ends with the sender of `taken`.
    pub fn run(mut self, taken: &Receiver<SnapshotName>) {
        let mut next = taken.recv().ok();
        while let Some(local) = next {
            let local = taken.try_iter().last().unwrap_or(local);
            let turn = TURN_MIN + Duration::from_secs(local.size_bytes / SLOW_BYTES_PER_SEC);
            if self.context.member.sleep(self.context.wait_for_turn(local.time, turn)).is_break() {
                return;
            }
            next = self.serve(&local, taken);
        }
    }

    /// Tries until the bucket has the slot of `local`, or a newer snapshot is taken. Returns the next snapshot.
    fn serve(&mut self, local: &SnapshotName, taken: &Receiver<SnapshotName>) -> Option<SnapshotName> {
        loop {
            let pause = match self.attempt(local) {
                Ok(Outcome::Done) => {
                    self.health.note_success();
                    return taken.recv().ok();
                }
                Ok(Outcome::AwaitsTimeline) => TIMELINE_POLL,
                Err(failure) => self.health.note_failure(&failure),
            };
            match taken.recv_timeout(pause) {
                Err(RecvTimeoutError::Timeout) => {}
                newer => return newer.ok(),
            }
        }
    }

    fn attempt(&mut self, local: &SnapshotName) -> Result<Outcome, Failure> {
        let mut listing = Listing::read(&*self.blobs)?;
        let Some(timeline) = self.timeline(&listing, local)? else { return Ok(Outcome::AwaitsTimeline) };
        if let Some(pending) = self.pending()? {
            let is_wanted = pending.timeline == timeline
                && pending.encoding.is_encrypted == self.context.member.keys.encrypts()
                && (pending.time == local.time || !self.is_stuck)
                && self.is_past(pending.position)?;
            let substitute = self.context.substitute(&listing, &pending);
            if is_wanted && (substitute.is_none() || listing.holds(&pending)) {
                listing = self.store(&pending, listing)?;
            } else {
                // Parts that stay behind cost only space.
                self.blobs.abandon(&pending.to_string(), &self.dir.join(pending.to_string())).ok();
            }
        }
        self.clear()?;
        let name = SnapshotName { timeline, ..local.clone() };
        if let Some(substitute) = self.context.substitute(&listing, &name) {
            self.health.note_stored(substitute.name.time);
            return Ok(Outcome::Done);
        }
        // The directory may have outlived a restore. And the local retention has removed a file that is overtaken.
        let file = self.context.options.dir.join(local.to_string());
        if self.is_past(local.position)? && file.try_exists().unwrap_or(true) {
            let pending = self.stage(&file, name)?;
            self.store(&pending, listing)?;
            self.clear()?;
        }
        Ok(Outcome::Done)
    }

    /// Returns this cluster's timeline in the bucket, or `None` while the archive may still find it.
    fn timeline(&self, listing: &Listing, local: &SnapshotName) -> Result<Option<Timeline>, Failure> {
        let member = &self.context.member;
        let known = *member.timeline.lock();
        if known.is_some()
            || (self.context.timelines == Timelines::Archive && self.started.elapsed() < TIMELINE_PATIENCE)
        {
            return Ok(known);
        }
        let cluster_id = member.server.cluster_id();
        // The snapshot's own position may be behind that of another member's upload.
        let position = self.position_for(|position| listing.continued(cluster_id, position).is_some())?;
        Ok(Some(listing.timeline_for(cluster_id, position, local.time)))
    }

    /// Returns whether this life of the cluster can have been at `earlier`.
    fn is_past(&self, earlier: Position) -> Result<bool, Failure> {
        Ok(self.position_for(|position| position.follows(earlier))?.follows(earlier))
    }

    /// Returns the member's position. Catches up first unless it passes `test`, so most uploads need no quorum.
    fn position_for(&self, test: impl Fn(Position) -> bool) -> Result<Position, Failure> {
        let member = &self.context.member;
        let position = || {
            // The revision is read first, so that it cannot be ahead of the index.
            let revision = member.server.view().revision();
            Position { revision, index: member.server.raft().committed(), term: member.server.raft().term() }
        };
        let present = position();
        if test(present) {
            return Ok(present);
        }
        member.catch_up()?;
        Ok(position())
    }

    fn pending(&self) -> Result<Option<SnapshotName>, Error> {
        let listing = Listing::read(&Directory::new(&self.dir))?;
        Ok(listing.snapshots.into_iter().rfind(|it| it.is_whole()).map(|it| it.name))
    }

    fn clear(&mut self) -> Result<(), Error> {
        (self.furthest_bytes, self.is_stuck) = (0, false);
        match fs::remove_dir_all(&self.dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Error::io("remove", &self.dir)(error))
            }
            _ => Ok(()),
        }
    }

    /// Makes the local `file` the pending one. Returns its name in the bucket.
    fn stage(&self, file: &Path, mut name: SnapshotName) -> Result<SnapshotName, Failure> {
        let (member, unnamed) = (&self.context.member, self.dir.join("copy"));
        disk::make_dirs(&RealDisk, &self.dir).map_err(Error::io("create", &self.dir))?;
        name.encoding.is_encrypted = member.keys.encrypts();
        // Some file systems have no hard links.
        if name.encoding.is_encrypted || fs::hard_link(file, &unnamed).is_err() {
            let layer = Encoding { is_compressed: false, ..name.encoding };
            copy::encode_file(member, file, &unnamed, layer)?;
            name.size_bytes = fs::metadata(&unnamed).map_err(Error::io("measure", &unnamed))?.len();
        }
        let path = self.dir.join(name.to_string());
        fs::rename(&unnamed, &path).map_err(Error::io("create", &path))?;
        Ok(name)
    }

    /// Uploads the pending file unless `listing` holds it, and then applies the retention. Returns a newer listing.
    fn store(&mut self, pending: &SnapshotName, mut listing: Listing) -> Result<Listing, Failure> {
        let name = pending.to_string();
        if !listing.holds(pending) {
            self.is_stuck = true;
            self.blobs.upload(&name, &self.dir.join(&name), &mut |done_bytes| {
                if done_bytes > self.furthest_bytes {
                    (self.furthest_bytes, self.is_stuck) = (done_bytes, false);
                }
                self.context.member.check_stop()
            })?;
            listing = Listing::read(&*self.blobs)?;
            if !listing.holds(pending) {
                let reason = "after its upload, it is not listed with its size".to_owned();
                return Err(Error::Damaged { name, reason }.into());
            }
            tracing::info!(place = %self.blobs, name, "uploaded a scheduled snapshot");
        }
        self.health.note_stored(pending.time);
        // A bucket that forbids deletes must not keep newer snapshots out.
        self.is_stuck = true;
        self.blobs.delete(&listing.outdated_by(pending, self.context.options.retention))?;
        Ok(listing)
    }
}
