//! Rebuilds the store from the records in the database file.
//!
//! The file is ordered by revision and the index by key, so a restore is a sort. It is a parallel sample sort:
//!
//! 1. A sample of the records divides the keys into ranges, called shards.
//! 2. Threads read the file's pages in any order, and add each record's key and metadata to its shard.
//! 3. Threads sort one shard at a time into leaves, which are then joined into the index.

mod digits;
mod distribute;
mod shard;
#[cfg(test)]
mod tests;
mod workers;

use std::ops::ControlFlow;
use std::sync::Arc;

use lease::LeaseId;

use crate::compaction::CompactionPlan;
use crate::index::KeyIndex;
use crate::key_range::KeyRange;
use crate::record::RecordWriter;
use crate::revision::{Revision, RevisionPair};
use crate::source::{RecordPages, RecordSource, SourceError};
use crate::store::Store;
use crate::view::{View, ViewCell};
use distribute::{Sizes, distribute};
pub use workers::{Work, Workers};

/// The compact revisions stored in the `meta` bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionsOnFile {
    pub scheduled: Option<Revision>,
    pub finished: Option<Revision>,
}

/// The result of [`Store::restore`].
pub struct Restored {
    pub store: Store,
    /// A compaction that a restart interrupted.
    pub resumed: Option<CompactionPlan>,
}

impl Store {
    /// Builds the store from all records. Calls `attach` for each live key that has a lease, in key order.
    pub fn restore(
        source: Arc<dyn RecordSource>,
        compactions: CompactionsOnFile,
        attach: &mut dyn FnMut(&[u8], LeaseId),
    ) -> Result<Restored, SourceError> {
        Store::restore_on(source, compactions, attach, &|_, work| work(&mut || ()))
    }

    /// Works like [`Store::restore`], but on the threads of `workers`.
    pub fn restore_on(
        source: Arc<dyn RecordSource>,
        compactions: CompactionsOnFile,
        attach: &mut dyn FnMut(&[u8], LeaseId),
        workers: &Workers<'_>,
    ) -> Result<Restored, SourceError> {
        let first = RevisionPair::new(Revision::FIRST, 0).to_bytes();
        let (index, newest) = read_index(source.pages(&first)?, Sizes::DEFAULT, attach, workers)?;
        // Compaction may have deleted the newest records, but the revision must not fall below the compact
        // revision.
        let revision = newest
            .max(compactions.finished.unwrap_or_default())
            .max(compactions.scheduled.unwrap_or_default());
        let view = View {
            revision,
            compact_revision: compactions.finished,
            index: index.clone(),
            pending: Default::default(),
            source,
        };
        let mut store = Store {
            revision,
            compact_revision: compactions.finished,
            index,
            open: Vec::new(),
            writer: RecordWriter::default(),
            cell: Arc::new(ViewCell::new(view)),
            index_compaction: None,
        };
        // `compact` fails if the scheduled compaction has finished. There is nothing to resume then.
        let resumed = compactions.scheduled.and_then(|scheduled| store.compact(scheduled).ok());
        assert!(store.publish().is_none(), "nothing was written yet");
        Ok(Restored { store, resumed })
    }

    /// Replaces this store with one restored from a leader's snapshot, keeping the [`ViewCell`] that readers
    /// use. Unfolded records are dropped, because the snapshot supersedes them. Returns the old store, which
    /// is slow to free.
    pub fn replace_with(&mut self, fresh: Store) -> Store {
        let cell = self.cell.clone();
        cell.reset(&fresh.cell.load());
        std::mem::replace(self, Store { cell, ..fresh })
    }
}

/// Returns the index and the newest revision.
fn read_index(
    pages: Box<dyn RecordPages + '_>,
    sizes: Sizes,
    attach: &mut dyn FnMut(&[u8], LeaseId),
    workers: &Workers<'_>,
) -> Result<(KeyIndex, Revision), SourceError> {
    let (shards, newest) = distribute(&*pages, sizes, workers)?;
    drop(pages);
    let (sorted, _) =
        workers::run_all(workers, shards, |(bound, shard), (), pause| shard.into_leaves(&bound, pause));
    let (leaves, leases): (Vec<_>, Vec<_>) = sorted.into_iter().unzip();
    let index = KeyIndex::from_sorted(leaves);
    let mut leases = leases.into_iter().flatten().peekable();
    index.walk(&KeyRange::all(), &mut |key, entry| {
        if let Some(lease) = leases.next_if(|_| entry.latest().has_lease()) {
            attach(key, lease);
        }
        if leases.peek().is_some() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    Ok((index, newest))
}
