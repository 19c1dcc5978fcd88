//! Reads this member's write-ahead log for the archive.

use std::io::ErrorKind;

use archive::LastEntry;
use disk::RealDisk;
use raft::{EntryId, Index};
use server::Server;
use wal::{Followed, LogFollower};

use super::Failure;

const STEP_BYTES: u64 = 1 << 20;

pub struct OwnLog(LogFollower);

/// Whether a timeline is this cluster's, judged by its last entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// This member's log holds the entry, so it can continue the timeline.
    Held,
    /// The log does not reach back to the entry, or lacks the entries after it.
    Beyond,
    /// The timeline belongs to another cluster, or to another life of this one.
    Foreign,
    /// This member is behind its cluster, and cannot tell yet.
    Unknown,
}

impl OwnLog {
    /// Returns `None` if the log is gone.
    pub(super) fn open(server: &Server, from: Index) -> Result<Option<OwnLog>, Failure> {
        Ok(unless_lost(LogFollower::begin(&RealDisk, &server.config().wal_dir(), from))?.map(OwnLog))
    }

    /// Reads the next committed entries. Returns `None` if they have been purged, or are damaged.
    pub(super) fn read(&mut self, server: &Server) -> Result<Option<Followed>, Failure> {
        // The term may be newer than the index. No entry of that term lies below the index then, so this is harmless.
        let committed = EntryId { index: server.raft().applied(), term: server.raft().applied_term() };
        let Some(end) = server.synced_log_end() else { return Ok(None) };
        unless_lost(self.0.read(&RealDisk, end, committed, STEP_BYTES))
    }
}

/// Looks `last` up in the log. Call `catch_up` after `last` was read from the archive, and pass its result.
pub(super) fn relation(
    server: &Server,
    last: LastEntry,
    caught_up: &Result<(), server::Error>,
) -> Result<Relation, Failure> {
    if last.index > server.raft().applied() {
        return Ok(if caught_up.is_ok() { Relation::Foreign } else { Relation::Unknown });
    }
    if last.index > server.raft().synced() {
        return Ok(Relation::Unknown);
    }
    let Some(mut log) = OwnLog::open(server, last.index)? else { return Ok(Relation::Beyond) };
    // A leader's snapshot may have replaced the entries after `last`. So the log must also reach the next request, in
    // which the next piece can end, unless the log ends first.
    let mut next = last.index;
    while let Some(Followed { entries, is_at_end }) = log.read(server)? {
        for entry in &entries {
            match LastEntry::of(entry) {
                _ if entry.index != next => return Ok(Relation::Beyond),
                found if entry.index == last.index && found != Some(last) => return Ok(Relation::Foreign),
                Some(_) if entry.index > last.index => return Ok(Relation::Held),
                _ => next = next.next(),
            }
        }
        if is_at_end {
            return Ok(if next > last.index { Relation::Held } else { Relation::Beyond });
        }
    }
    Ok(Relation::Beyond)
}

/// Keeps only the errors that may pass, such as a lack of file descriptors.
fn unless_lost<T>(result: Result<T, wal::Error>) -> Result<Option<T>, Failure> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(wal::Error::Io { action: "open" | "list", ref source, .. })
            if source.kind() != ErrorKind::NotFound =>
        {
            result.map(Some).map_err(Failure::Log)
        }
        Err(error) => {
            tracing::info!(%error, "the write-ahead log no longer holds entries that the archive needs");
            Ok(None)
        }
    }
}
