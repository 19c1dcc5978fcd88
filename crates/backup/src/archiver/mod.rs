//! Writes the continuous archive. Every member may, whoever leads. One does, and the others watch the archive's end.

mod backlog;
mod bases;
mod cutter;
mod log;
mod monitor;
mod own_log;
mod proofs;
mod search;
mod stamp_file;
mod stamps;
mod standby;
mod upkeep;
mod writer;

use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{fmt, io, thread};

use archive::options::ArchiveOptions;
use archive::{Archive, PieceName, Stamp, Timeline};
use blobs::Blobs;
use jiff::Timestamp;
use parking_lot::Mutex;
use raft::Index;
use server::low_priority;

use crate::copy::CopyError;
use crate::member::Member;
use crate::metrics::ArchiveMetrics;
use stamps::Stamps;

/// Another member takes over when the archive's end has not moved for this many intervals.
const PATIENCE: u32 = 3;

pub struct Archiver {
    /// Disconnects when the thread `log` ends.
    log_ended: mpsc::Receiver<()>,
}

impl Archiver {
    pub fn start(
        member: &Arc<Member>,
        blobs: Arc<dyn Blobs>,
        options: ArchiveOptions,
    ) -> io::Result<Archiver> {
        tracing::info!(
            place = %blobs,
            interval = ?options.interval,
            retention = ?options.retention,
            backlog = server::size(options.backlog_bytes),
            encrypted = member.keys.encrypts(),
            "the archive is on"
        );
        let context = Arc::new(Context {
            member: member.clone(),
            archive: Archive { blobs, keys: member.keys.clone() },
            options,
            metrics: ArchiveMetrics::new(&member.server.metrics().registry),
            stamps: Mutex::new(stamp_file::load(member)),
            state: Mutex::default(),
        });
        let (ends, log_ended) = mpsc::channel();
        let (for_monitor, for_log) = (context.clone(), context.clone());
        // The monitor runs at normal priority, so that its stamps are on time.
        thread::Builder::new()
            .name("archive-monitor".to_owned())
            .spawn(move || monitor::run(&for_monitor))?;
        low_priority::spawn("archive-log", move || {
            log::run(&for_log);
            drop(ends);
        })?;
        low_priority::spawn("archive-upkeep", move || upkeep::run(&context))?;
        Ok(Archiver { log_ended })
    }

    pub fn wait_for_last_piece(self, limit: Duration) {
        if self.log_ended.recv_timeout(limit) == Err(mpsc::RecvTimeoutError::Timeout) {
            tracing::warn!("stopping before the last entries are archived; they stay in the write-ahead log");
        }
    }
}

/// What the three threads share.
struct Context {
    member: Arc<Member>,
    archive: Archive,
    options: ArchiveOptions,
    metrics: ArchiveMetrics,
    stamps: Mutex<Stamps>,
    state: Mutex<State>,
}

#[derive(Clone, Default)]
struct State {
    /// The newest end that this member has seen of its cluster's timeline.
    end: Option<End>,
    /// The log and the stamps are kept from this entry on.
    needed: Index,
    /// The timeline that this member writes, once no other member can be beginning one at the same time.
    written: Option<Timeline>,
    /// Why the last attempt to write or to watch the log failed.
    failure: Option<String>,
    /// The room that a running proof expects to take.
    scratch_bytes: u64,
    /// Why this member could not finish its last proof.
    proof_failure: Option<String>,
    /// The newest verdict if it is bad, or why there will be none.
    verdict: Option<String>,
}

/// A timeline, and the piece that reaches furthest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct End {
    timeline: Timeline,
    piece: PieceName,
}

impl Context {
    /// Stamps what the member has applied by now.
    fn stamp(&self) -> Stamp {
        let (server, mut stamps) = (&self.member.server, self.stamps.lock());
        let (index, revision, time) = (server.raft().applied(), server.view().revision(), now());
        stamps.observe(time, index, revision);
        Stamp { time, index, revision, since: time }
    }

    /// Returns whether this member still writes `timeline`.
    fn writes(&self, timeline: Timeline) -> bool {
        self.state.lock().written == Some(timeline) && self.member.check_stop().is_continue()
    }

    fn note_gap(&self, timeline: Timeline, from: Timestamp, cause: &str) {
        self.metrics.gaps.inc();
        self.metrics.last_gap.set(now().as_second());
        let help =
            "moments between that time and the next base cannot be restored; etcdutl archive ls names them";
        tracing::warn!(%timeline, %from, help, "the archive has a gap, because {cause}");
    }

    fn note_end(&self, end: End) {
        *self.member.timeline.lock() = Some(end.timeline);
        let mut state = self.state.lock();
        (state.end, state.needed) = (Some(end), end.piece.last.index);
    }
}

/// Returns the time to the millisecond, as names hold it.
fn now() -> Timestamp {
    let now = Timestamp::now();
    Timestamp::from_millisecond(now.as_millisecond()).unwrap_or(now)
}

/// Returns how long ago `time` was, or zero if it is in the future.
fn age(time: Timestamp) -> Duration {
    now().duration_since(time).try_into().unwrap_or_default()
}

/// Why a step failed. It is tried again later.
#[derive(Debug)]
enum Failure {
    Archive(archive::Error),
    Copy(CopyError),
    Log(wal::Error),
    Server(server::Error),
    Proof(proofs::Obstacle),
}

impl From<archive::Error> for Failure {
    fn from(error: archive::Error) -> Failure {
        Failure::Archive(error)
    }
}

impl From<blobs::Error> for Failure {
    fn from(error: blobs::Error) -> Failure {
        Failure::Archive(error.into())
    }
}

impl From<CopyError> for Failure {
    fn from(error: CopyError) -> Failure {
        Failure::Copy(error)
    }
}

impl From<server::Error> for Failure {
    fn from(error: server::Error) -> Failure {
        Failure::Server(error)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Archive(error) => error.fmt(f),
            Failure::Copy(error) => error.fmt(f),
            Failure::Log(error) => error.fmt(f),
            Failure::Server(error) => error.fmt(f),
            Failure::Proof(obstacle) => obstacle.fmt(f),
        }
    }
}
