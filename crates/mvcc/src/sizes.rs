//! The sizes of all records, read from the key index alone.

use std::hint::black_box;
use std::ops::ControlFlow;

use crate::index::{KeyEntry, KeyIndex};
use crate::revision::{RecordKey, Revision};
use crate::view::View;

/// Number of keys that a walk loads into the CPU's cache together.
const BATCH_LEN: usize = 64;

/// The record sizes of one view. Unlike the view, it pins no read transaction of the database file.
pub struct Sizes {
    revision: Revision,
    compact_revision: Revision,
    index: KeyIndex,
}

/// The record sizes of one key.
#[derive(Clone, Copy)]
pub struct KeySizes<'s> {
    entry: &'s KeyEntry,
    compact_revision: Revision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordSize {
    pub key: RecordKey,
    /// Length of the encoded `mvccpb.KeyValue`.
    pub bytes: u32,
}

impl View {
    pub fn sizes(&self) -> Sizes {
        let compact_revision = self.compact_revision.unwrap_or_default();
        Sizes { revision: self.revision, compact_revision, index: self.index.clone() }
    }
}

impl Sizes {
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns zero if the store was never compacted.
    pub fn compact_revision(&self) -> Revision {
        self.compact_revision
    }

    pub fn get(&self, key: &[u8]) -> Option<KeySizes<'_>> {
        self.index.get(key).map(|entry| KeySizes { entry, compact_revision: self.compact_revision })
    }

    /// Visits the revision and the size of every tombstone that the index holds, compacted or not.
    pub fn tombstones(&self, visit: &mut dyn FnMut(Revision, u32)) {
        self.index.tombstones(visit);
    }

    /// Visits the keys that were put or deleted after revision `after`, in key order, until `visit` breaks.
    pub fn walk_changed<'s>(
        &'s self,
        after: Revision,
        mut visit: impl FnMut(&'s [u8], KeySizes<'s>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let compact_revision = self.compact_revision;
        let mut flush = |batch: &mut Vec<(&'s [u8], &'s KeyEntry)>| {
            // Touch all keys and histories first, so that their cache misses overlap.
            for (key, entry) in &*batch {
                black_box((
                    key.first().copied(),
                    key.last().copied(),
                    entry.previous().map(|one| one.size_bytes),
                ));
            }
            batch.drain(..).try_for_each(|(key, entry)| visit(key, KeySizes { entry, compact_revision }))
        };
        let mut batch = Vec::with_capacity(BATCH_LEN);
        self.index.walk_changed(after, &mut |key, entry| {
            batch.push((key, entry));
            if batch.len() == BATCH_LEN { flush(&mut batch) } else { ControlFlow::Continue(()) }
        })?;
        flush(&mut batch)
    }
}

impl KeySizes<'_> {
    /// Iterates from the newest record to the oldest. Omits compacted records, even if they are not deleted yet.
    #[inline]
    pub fn records(self) -> impl Iterator<Item = RecordSize> {
        let kept = self.entry.kept(self.compact_revision);
        kept.map(|one| RecordSize { key: one.record_key(), bytes: one.size_bytes })
    }
}
