//! The progress of raft and of the database file, readable without a lock.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use membership::MemberId;
use raft::{Index, Term};

use crate::state::pins::FilePins;

/// Committed entries that may wait to be applied before new proposals are refused.
/// Source: etcd `server/etcdserver/v3_server.go`.
pub const APPLY_GAP_MAX: u64 = 5_000;

/// Written by the raft, log and apply stages. Each field is read separately, so several reads do not form a
/// consistent snapshot.
#[derive(Default)]
pub struct RaftProgress {
    term: AtomicU64,
    /// 0 if no leader is known.
    leader: AtomicU64,
    committed: AtomicU64,
    synced: AtomicU64,
    applied: AtomicU64,
    applied_term: AtomicU64,
    /// Whether the log stage has unfinished writes that will end soon.
    log_is_busy: AtomicBool,
    /// Whether raft holds back committed entries until it receives the applied index.
    waits_for_applied: AtomicBool,
    /// The last commit index that all followers were sent together with entries.
    sent_commit: AtomicU64,
}

impl RaftProgress {
    pub fn term(&self) -> Term {
        Term(self.term.load(Ordering::Relaxed))
    }

    pub fn set_term(&self, term: Term) {
        self.term.store(term.0, Ordering::Relaxed);
    }

    pub fn leader(&self) -> Option<MemberId> {
        match self.leader.load(Ordering::Relaxed) {
            0 => None,
            id => Some(MemberId(id)),
        }
    }

    pub fn set_leader(&self, leader: Option<MemberId>) {
        self.leader.store(leader.map_or(0, |id| id.0), Ordering::Relaxed);
    }

    pub fn committed(&self) -> Index {
        Index(self.committed.load(Ordering::Relaxed))
    }

    pub fn set_committed(&self, index: Index) {
        self.committed.fetch_max(index.0, Ordering::Relaxed);
    }

    /// Returns the last committed index that this member's log has synced. The applied index may be higher.
    pub fn synced(&self) -> Index {
        Index(self.synced.load(Ordering::Acquire))
    }

    pub fn set_synced(&self, index: Index) {
        self.synced.fetch_max(index.0, Ordering::Release);
    }

    pub fn is_behind_in_applying(&self) -> bool {
        self.committed() > self.applied().plus(APPLY_GAP_MAX)
    }

    /// Returns the index of the last entry included in the published view.
    pub fn applied(&self) -> Index {
        Index(self.applied.load(Ordering::Acquire))
    }

    pub fn set_applied(&self, index: Index, term: Term) {
        self.applied_term.store(term.0, Ordering::Relaxed);
        self.applied.store(index.0, Ordering::Release);
    }

    pub fn applied_term(&self) -> Term {
        Term(self.applied_term.load(Ordering::Relaxed))
    }

    /// Returns whether a write to the WAL is in progress and will end soon. New proposals can be batched until then.
    pub fn log_is_busy(&self) -> bool {
        self.log_is_busy.load(Ordering::Relaxed)
    }

    pub fn set_log_is_busy(&self, on: bool) {
        self.log_is_busy.store(on, Ordering::Relaxed);
    }

    pub fn sent_commit(&self) -> Index {
        Index(self.sent_commit.load(Ordering::Relaxed))
    }

    pub fn set_sent_commit(&self, index: Index) {
        self.sent_commit.store(index.0, Ordering::Relaxed);
    }

    pub fn waits_for_applied(&self) -> bool {
        self.waits_for_applied.load(Ordering::SeqCst)
    }

    pub fn set_waits_for_applied(&self, on: bool) {
        self.waits_for_applied.store(on, Ordering::SeqCst);
    }
}

/// Statistics of the database file as of its last commit.
#[derive(Default)]
pub struct FileProgress {
    size: AtomicI64,
    size_in_use: AtomicI64,
    open_reads: AtomicI64,
    /// Bytes of applied entries that the database file does not hold yet.
    unfolded_bytes: AtomicU64,
    is_fold_postponed: AtomicBool,
    defragmenting: AtomicBool,
    pub pins: FilePins,
}

impl FileProgress {
    /// Returns the size in bytes up to the file's high-water mark.
    pub fn size(&self) -> i64 {
        self.size.load(Ordering::Relaxed)
    }

    pub fn size_in_use(&self) -> i64 {
        self.size_in_use.load(Ordering::Relaxed)
    }

    pub fn open_reads(&self) -> i64 {
        self.open_reads.load(Ordering::Relaxed)
    }

    pub fn set(&self, size: i64, size_in_use: i64, open_reads: i64) {
        self.size.store(size, Ordering::Relaxed);
        self.size_in_use.store(size_in_use, Ordering::Relaxed);
        self.open_reads.store(open_reads, Ordering::Relaxed);
    }

    pub fn unfolded_bytes(&self) -> u64 {
        self.unfolded_bytes.load(Ordering::Relaxed)
    }

    pub fn add_unfolded(&self, bytes: u64) {
        self.unfolded_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn subtract_unfolded(&self, bytes: u64) {
        self.unfolded_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Returns whether the sizes lack writes that are older than the batch interval, because their fold is postponed.
    pub fn is_fold_postponed(&self) -> bool {
        self.is_fold_postponed.load(Ordering::Relaxed)
    }

    pub fn set_fold_postponed(&self, on: bool) {
        self.is_fold_postponed.store(on, Ordering::Relaxed);
    }

    pub fn is_defragmenting(&self) -> bool {
        self.defragmenting.load(Ordering::Relaxed)
    }

    pub fn set_defragmenting(&self, on: bool) {
        self.defragmenting.store(on, Ordering::Relaxed);
    }
}
