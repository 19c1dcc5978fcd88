//! Scheduled snapshots. Each member keeps its own in `--snapshot-dir`, and one member uploads.
//!
//! `taker` writes the local files, and never waits for the bucket. It passes each name to `uploader`. Members do not
//! talk about any of this: they take turns by their rank, and a member uploads only if the bucket still lacks the slot.

mod health;
mod taker;
mod uploader;

use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{fmt, io};

use archive::options::SnapshotOptions;
use archive::snapshots::{Listing, Snapshot, SnapshotName, WORK_PREFIX};
use blobs::Blobs;
use jiff::Timestamp;
use server::low_priority;

use crate::copy::CopyError;
use crate::member::Member;
use health::{Health, Metrics, Place};
use taker::Taker;
use uploader::Uploader;

/// Logs where the snapshots will go, and starts the threads.
pub fn start(
    member: &Arc<Member>,
    options: SnapshotOptions,
    place: Option<Arc<dyn Blobs>>,
    timelines: Timelines,
) -> io::Result<()> {
    tracing::info!(
        schedule = %options.schedule,
        retention = options.retention,
        dir = %options.dir.display(),
        place = place.as_ref().map(tracing::field::display),
        encrypted = place.as_ref().map(|_| member.keys.encrypts()),
        "scheduled snapshots are on"
    );
    let metrics = Metrics::new(&member.server.metrics().registry);
    let context = Arc::new(Context { member: member.clone(), options, timelines, metrics });
    let (taken, to_upload) = mpsc::channel();
    if let Some(blobs) = place {
        let uploader = Uploader::new(context.clone(), blobs, Health::new(&context, Place::Remote));
        low_priority::spawn("snapshot-upload", move || uploader.run(&to_upload))?;
    }
    let taker = Taker::new(context.clone(), Health::new(&context, Place::Local), taken);
    low_priority::spawn("snapshot", move || taker.run()).map(drop)
}

/// Where the timeline of a snapshot comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timelines {
    /// From the archive, once the member knows it.
    Archive,
    /// From the snapshots that the place holds already.
    Listing,
}

/// What the two threads share.
struct Context {
    member: Arc<Member>,
    options: SnapshotOptions,
    timelines: Timelines,
    metrics: Metrics,
}

impl Context {
    /// Returns the path of an unfinished file of this member. Several members may share the directory.
    fn work_path(&self, purpose: &str) -> PathBuf {
        self.options.dir.join(format!("{WORK_PREFIX}{}-{purpose}", self.member.server.member_id()))
    }

    /// Returns how long this member lets those of lower rank go first, if each needs `turn`. All turns together take
    /// less than half of the slot in which `time` lies.
    fn wait_for_turn(&self, time: Timestamp, turn: Duration) -> Duration {
        let (rank, count) = self.member.rank();
        let schedule = &self.options.schedule;
        let slot = schedule.latest(time).zip(schedule.after(time));
        let length = slot.map_or(Duration::MAX, |(start, end)| end.duration_since(start).unsigned_abs());
        turn.min(length / (2 * count.max(1))) * rank
    }

    /// Returns a snapshot that makes `name` needless: one of the same slot, or a later one with newer data.
    fn substitute<'a>(&self, listing: &'a Listing, name: &SnapshotName) -> Option<&'a Snapshot> {
        let schedule = &self.options.schedule;
        listing.of_series(&name.series, name.timeline).rfind(|other| {
            let is_newer = other.name.time > name.time && other.name.position.index > name.position.index;
            is_newer || schedule.latest(other.name.time) == schedule.latest(name.time)
        })
    }
}

/// Why a step failed. It is tried again later.
#[derive(Debug)]
enum Failure {
    Files(archive::Error),
    Copy(CopyError),
}

impl From<archive::Error> for Failure {
    fn from(error: archive::Error) -> Failure {
        Failure::Files(error)
    }
}

impl From<blobs::Error> for Failure {
    fn from(error: blobs::Error) -> Failure {
        Failure::Files(error.into())
    }
}

impl From<CopyError> for Failure {
    fn from(error: CopyError) -> Failure {
        Failure::Copy(error)
    }
}

impl From<server::Error> for Failure {
    fn from(error: server::Error) -> Failure {
        Failure::Copy(CopyError::Server(error))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Files(error) => error.fmt(f),
            Failure::Copy(error) => error.fmt(f),
        }
    }
}
