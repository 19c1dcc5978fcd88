//! Published states of the store. A reader loads one view and then reads it without locking.

use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::ReadAt;
use crate::chunk::{Chunk, Pending};
use crate::error::MvccError;
use crate::index::KeyIndex;
use crate::key_range::KeyRange;
use crate::range::{RangeQuery, RangeResult};
use crate::reader::Reader;
use crate::revision::{RecordKey, Revision, RevisionPair};
use crate::source::{FindHint, RecordSource, SourceError};
use crate::txn::{Op, Put, Txn, TxnResult};

/// One immutable state of the store.
pub struct View {
    pub(crate) revision: Revision,
    pub(crate) compact_revision: Option<Revision>,
    pub(crate) index: KeyIndex,
    pub(crate) pending: Pending,
    /// Holds every record before the first pending one.
    pub(crate) source: Arc<dyn RecordSource>,
}

impl View {
    /// Returns the newest revision in this view.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the oldest readable revision, or `None` (-1 on the wire) if the store was never compacted.
    pub fn compact_revision(&self) -> Option<Revision> {
        self.compact_revision
    }

    /// Returns the number of live keys.
    pub fn key_count(&self) -> usize {
        self.index.live_count()
    }

    /// Returns whether all records are in the database file.
    pub fn is_folded(&self) -> bool {
        self.pending.first().is_none()
    }

    pub fn range(&self, query: &RangeQuery) -> Result<RangeResult, MvccError> {
        self.reader().range(query)
    }

    /// Counts the live keys of the range without visiting each one.
    pub fn count(&self, keys: &KeyRange) -> usize {
        self.index.count(keys, self.revision)
    }

    /// Counts the keys of the range that existed at revision `at`. Visits those parts of the index that have
    /// changed since.
    pub fn count_at(&self, keys: &KeyRange, at: Revision) -> usize {
        self.index.count(keys, at)
    }

    /// Runs a read-only transaction. Panics unless [`Txn::is_read_only`] is true.
    pub fn read_txn(&self, txn: &Txn) -> Result<TxnResult, MvccError> {
        self.reader().read_txn(txn)
    }

    pub fn exists(&self, key: &[u8]) -> bool {
        self.reader().exists(key)
    }

    /// Returns the puts that would create a key if `op` were applied to this view.
    pub fn creations<'a>(&self, op: &'a Op) -> Result<Vec<&'a Put>, MvccError> {
        Ok(self.reader().creations(op)?)
    }

    /// Checks that a range inside a transaction can read at this revision.
    pub fn check_in_txn(&self, at: ReadAt) -> Result<(), MvccError> {
        self.reader().check_in_txn(at)
    }

    /// Returns the encoded `mvccpb.KeyValue` put at this revision, or `None` if it is compacted or a
    /// tombstone.
    pub fn record(&self, at: RevisionPair) -> Result<Option<Bytes>, MvccError> {
        if self.pending.holds(at) {
            let pending = self.pending.find(at).filter(|record| !record.key.tombstone);
            return Ok(pending.map(|record| record.value.clone()));
        }
        let found = self.source.find(&RecordKey::put(at).to_bytes(), &mut FindHint::default())?;
        Ok(found.map(|found| Bytes::copy_from_slice(self.source.bytes(found))))
    }

    /// Announces calls of [`View::record`], so that their reads from the disk overlap.
    pub fn read_ahead(&self, mut revisions: Vec<RevisionPair>) {
        revisions.retain(|at| !self.pending.holds(*at));
        if !revisions.is_empty() {
            self.source.read_ahead(&revisions);
        }
    }

    /// Reads the records of live `keys` into the page cache.
    pub fn warm(&self, keys: &[Bytes]) -> Result<(), MvccError> {
        let live = keys.iter().filter_map(|key| self.index.get(key)?.live_at(self.revision));
        let revisions: Vec<_> = live.map(|put| put.revision()).collect();
        Ok(self.reader().find_all(revisions.into_iter()).map(drop)?)
    }

    /// Returns a view that can only scan the records. Holding it keeps no replaced part of the index in memory.
    pub(crate) fn without_index(&self) -> View {
        let (pending, source) = (self.pending.clone(), self.source.clone());
        View { index: KeyIndex::default(), pending, source, ..*self }
    }

    /// Returns the key's encoded record just before revision `before`, for `prev_kv`. Returns `None` if the
    /// key did not exist then or that revision is compacted.
    pub fn previous(&self, key: &[u8], before: Revision) -> Result<Option<Bytes>, MvccError> {
        let Some(at) = self.previous_revision(key, before) else { return Ok(None) };
        match self.record(at)? {
            Some(record) => Ok(Some(record)),
            None => Err(SourceError::MissingRecord(at).into()),
        }
    }

    /// Returns the revision of the record that [`View::previous`] reads.
    pub fn previous_revision(&self, key: &[u8], before: Revision) -> Option<RevisionPair> {
        let at = before.previous().filter(|at| Some(*at) >= self.compact_revision)?;
        self.index.get(key)?.live_at(at).map(|found| found.revision())
    }

    pub(crate) fn reader(&self) -> Reader<'_> {
        Reader {
            index: &self.index,
            view: self,
            source: &*self.source,
            open: &[],
            revision: self.revision,
            compact_revision: self.compact_revision,
        }
    }
}

/// Holds the current view. Readers load it, and the apply and backend stages replace it.
pub struct ViewCell {
    view: ArcSwap<View>,
    /// Serialises replacements, which derive the next view from the current one. Readers never take it.
    replacing: Mutex<()>,
}

impl ViewCell {
    pub(crate) fn new(view: View) -> ViewCell {
        ViewCell { view: ArcSwap::from_pointee(view), replacing: Mutex::new(()) }
    }

    /// Returns the current view. Keep it for one request only, because it pins a read transaction of the
    /// database file.
    pub fn load(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// Switches reads to `source`, which holds all records up to and including `folded`, and drops the folded
    /// chunks. Pass `RevisionPair::default()` to replace only the source, for example after a compaction's
    /// deletes.
    ///
    /// `source` must contain every record of the previous source, except garbage.
    pub fn rebase(&self, source: Arc<dyn RecordSource>, folded: RevisionPair) {
        self.replace(|view| View {
            revision: view.revision,
            compact_revision: view.compact_revision,
            index: view.index.clone(),
            pending: view.pending.without(folded),
            source,
        });
    }

    pub(crate) fn publish(
        &self,
        revision: Revision,
        compact_revision: Option<Revision>,
        index: KeyIndex,
        chunk: Option<Arc<Chunk>>,
    ) {
        self.replace(|view| {
            let mut pending = view.pending.clone();
            chunk.into_iter().for_each(|chunk| pending.push(chunk));
            View { revision, compact_revision, index, pending, source: view.source.clone() }
        });
    }

    /// Replaces the whole view after a snapshot was installed.
    pub(crate) fn reset(&self, fresh: &View) {
        self.replace(|_| View {
            revision: fresh.revision,
            compact_revision: fresh.compact_revision,
            index: fresh.index.clone(),
            pending: fresh.pending.clone(),
            source: fresh.source.clone(),
        });
    }

    fn replace(&self, next: impl FnOnce(&View) -> View) {
        let old = {
            let _replacing = self.replacing.lock();
            let view = self.view.load_full();
            self.view.swap(Arc::new(next(&view)))
        };
        // Drop the old view outside the lock, because that may free many nodes.
        drop(old);
    }
}
