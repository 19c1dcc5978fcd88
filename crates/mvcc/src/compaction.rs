//! Finds the records that a compaction makes unreachable, called garbage, so that the backend can delete
//! them.
//!
//! The index lists every record, so the database file need not be scanned. This module works on an immutable
//! copy of the index and can run on any thread.

use std::sync::{Arc, Weak};

use crate::hash::{Kept, KvHash, SomeExist};
use crate::index::KeyIndex;
use crate::revision::{RECORD_KEY_LEN, RecordKey, Revision, RevisionPair};
use crate::source::SourceError;
use crate::view::View;

/// Keys of the `meta` bucket that record the progress of compaction.
pub const SCHEDULED_COMPACT_REVISION_KEY: &[u8] = b"scheduledCompactRev";
pub const FINISHED_COMPACT_REVISION_KEY: &[u8] = b"finishedCompactRev";

/// Encodes a compact revision as the value of either key.
pub fn compact_revision_to_bytes(revision: Revision) -> [u8; RECORD_KEY_LEN] {
    RevisionPair::new(revision, 0).to_bytes()
}

/// Decodes a compact revision and ignores its sub revision. Returns `None` if the bytes are malformed.
pub fn compact_revision_from_bytes(bytes: &[u8]) -> Option<Revision> {
    match bytes.split_first_chunk()? {
        (main, [b'_', sub @ ..]) if sub.len() >= 8 => Revision::new(u64::from_be_bytes(*main)),
        _ => None,
    }
}

/// A compaction that has been applied to the store but not yet to the database file. The backend must:
///
/// 1. Fold all chunks up to [`CompactionPlan::revision`].
/// 2. Write [`CompactionPlan::revision_bytes`] under [`SCHEDULED_COMPACT_REVISION_KEY`] and commit.
/// 3. Delete the records of [`CompactionPlan::into_job`] in slices. It may commit between slices.
/// 4. Write the same bytes under [`FINISHED_COMPACT_REVISION_KEY`] together with the last slice.
///
/// If the member stops midway, restoring the store yields a plan for the remaining work.
pub struct CompactionPlan {
    revision: Revision,
    previous: Option<Revision>,
    index: KeyIndex,
    alive: Arc<()>,
}

impl CompactionPlan {
    pub(crate) fn new(revision: Revision, previous: Option<Revision>, index: KeyIndex) -> CompactionPlan {
        CompactionPlan { revision, previous, index, alive: Arc::default() }
    }

    /// Returns a reference that can be upgraded until the plan gives up its copy of the index.
    pub fn lifetime(&self) -> Weak<()> {
        Arc::downgrade(&self.alive)
    }

    pub fn revision(&self) -> Revision {
        self.revision
    }

    pub fn revision_bytes(&self) -> [u8; RECORD_KEY_LEN] {
        compact_revision_to_bytes(self.revision)
    }

    /// Selects the records up to the compact revision as they were before the compaction, like etcd (see
    /// [`crate::CompactionHashes`]). `view` must still contain the garbage: load it after the compaction is
    /// published and before the first delete. `pause` is called after each small step, and may sleep.
    pub fn begin_hash(&self, view: Arc<View>, pause: &mut dyn FnMut()) -> CompactionHash {
        let records = view.without_index();
        drop(view);
        let kept = Kept::at(&self.index, self.previous, self.revision, SomeExist::LiveOrDeletedThen, pause);
        CompactionHash { kept, records }
    }

    /// Lists the garbage. This takes 16 bytes of memory per record and about 50 ms per million keys.
    pub fn into_job(self) -> CompactionJob {
        self.into_job_with(&mut || ())
    }

    /// Works like [`CompactionPlan::into_job`], and calls `pause` after each small step.
    pub fn into_job_with(self, pause: &mut dyn FnMut()) -> CompactionJob {
        CompactionJob { revision: self.revision, garbage: self.index.garbage(self.revision, pause), done: 0 }
    }
}

/// The reading part of a compaction's hash. It may take minutes, so it holds no copy of the index.
pub struct CompactionHash {
    kept: Kept,
    records: View,
}

impl CompactionHash {
    pub fn finish(self, pause: &mut dyn FnMut()) -> Result<KvHash, SourceError> {
        self.kept.hash(&self.records, pause)
    }
}

/// The records to delete. They are in revision order, so that neighbours in the file are deleted together.
pub struct CompactionJob {
    revision: Revision,
    garbage: Vec<RecordKey>,
    done: usize,
}

impl CompactionJob {
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the next `limit` or fewer records to delete from the `key` bucket, or none when the job is
    /// done. A record may be missing from the file if it was deleted before a restart.
    pub fn next_slice(&mut self, limit: usize) -> &[RecordKey] {
        let start = self.done;
        self.done = self.garbage.len().min(start.saturating_add(limit));
        &self.garbage[start..self.done]
    }

    /// Makes [`CompactionJob::next_slice`] return the last `len` records again, because they were not deleted.
    pub fn put_back(&mut self, len: usize) {
        self.done -= len;
    }

    /// Takes over the work of a later compaction, and with it that compaction's revision.
    pub fn absorb(&mut self, later: CompactionJob) {
        self.garbage.drain(..std::mem::take(&mut self.done));
        self.garbage.extend_from_slice(&later.garbage[later.done..]);
        self.garbage.sort_by_key(|key| key.revision);
        self.garbage.dedup();
        self.revision = later.revision;
    }

    pub fn remaining(&self) -> usize {
        self.garbage.len() - self.done
    }

    pub fn is_done(&self) -> bool {
        self.remaining() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(revision: u64, garbage: &[u64]) -> CompactionJob {
        let put = |main: &u64| RecordKey::put(RevisionPair::new(Revision::new(*main).unwrap(), 0));
        let revision = Revision::new(revision).unwrap();
        CompactionJob { revision, garbage: garbage.iter().map(put).collect(), done: 0 }
    }

    #[test]
    fn a_paused_job_keeps_its_failed_slice_and_takes_over_a_later_job() {
        let mut paused = job(9, &[2, 3, 5, 7]);
        paused.next_slice(1);
        let failed = paused.next_slice(2).len();
        paused.put_back(failed);
        paused.absorb(job(20, &[4, 7, 11]));
        assert_eq!(paused.revision().get(), 20);
        assert_eq!(paused.next_slice(10), job(20, &[3, 4, 5, 7, 11]).garbage);
    }
}
