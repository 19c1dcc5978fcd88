//! A read cursor over a [`View`]. Inside a write transaction it also sees the unpublished writes.

use bytes::Bytes;

use crate::chunk::{PendingRecord, find_record};
use crate::error::MvccError;
use crate::index::KeyIndex;
use crate::range::{ReadAt, RecordRef};
use crate::revision::{RecordKey, Revision, RevisionPair};
use crate::source::{FileRef, FindHint, RecordSource, SourceError};
use crate::view::View;

/// Fewer records are looked up one by one, which allocates nothing.
const WALK_RECORDS_MIN: usize = 8;
/// A longer list takes several walks, so that their working memory stays in the processor's cache.
const WALK_RECORDS_MAX: usize = 2048;

#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    pub index: &'a KeyIndex,
    /// Supplies the published records. Its own index and revision may be older than the reader's.
    pub view: &'a View,
    /// The view's source, or its [`RecordSource::strict`] form.
    pub source: &'a dyn RecordSource,
    /// Records written since the view was published, in ascending order.
    pub open: &'a [PendingRecord],
    pub revision: Revision,
    pub compact_revision: Option<Revision>,
}

impl<'a> Reader<'a> {
    /// Returns the revision to read at. Fails if it is compacted or in the future.
    pub fn resolve(&self, at: ReadAt) -> Result<Revision, MvccError> {
        let requested = match at {
            ReadAt::Latest | ReadAt::Negative(_) => self.revision,
            ReadAt::Revision(requested) => requested,
        };
        if requested > self.revision {
            return Err(MvccError::FutureRevision { requested, current: self.revision });
        }
        match self.compact_revision {
            Some(compacted) if requested < compacted => Err(MvccError::Compacted { requested, compacted }),
            _ => Ok(requested),
        }
    }

    /// Checks that a range inside a txn can read at `at`.
    ///
    /// Compat: revisions below -1 always count as compacted, and -1 does after any compaction (etcd
    /// `server/etcdserver/txn/txn.go`). All members must agree on whether a txn runs.
    pub fn check_in_txn(&self, at: ReadAt) -> Result<(), MvccError> {
        match at {
            ReadAt::Negative(revision) if revision < -1 || self.compact_revision.is_some() => {
                let compacted = self.compact_revision.unwrap_or(Revision::ZERO);
                Err(MvccError::Compacted { requested: Revision::ZERO, compacted })
            }
            at => self.resolve(at).map(drop),
        }
    }

    /// Finds the record of a put listed in the index.
    pub fn find(&self, at: RevisionPair, hint: &mut FindHint) -> Result<RecordRef, SourceError> {
        if let Some(record) = self.find_in_memory(at)? {
            return Ok(record);
        }
        let found = self.source.find(&RecordKey::put(at).to_bytes(), hint)?;
        found.map(RecordRef::File).ok_or(SourceError::MissingRecord(at))
    }

    /// Finds the records of many puts, and returns them in the same order. Those in the file are looked up in
    /// the file's order, in one walk.
    pub fn find_all(
        &self,
        puts: impl ExactSizeIterator<Item = RevisionPair>,
    ) -> Result<Vec<RecordRef>, SourceError> {
        if puts.len() < WALK_RECORDS_MIN {
            let mut hint = FindHint::default();
            return puts.map(|at| self.find(at, &mut hint)).collect();
        }
        let mut records = Vec::with_capacity(puts.len());
        let mut in_file = Vec::with_capacity(puts.len().min(WALK_RECORDS_MAX));
        for at in puts {
            let record = self.find_in_memory(at)?;
            if record.is_none() {
                in_file.push((at, records.len()));
            }
            records.push(record.unwrap_or(RecordRef::File(FileRef { offset: 0, len: 0 })));
            if in_file.len() == WALK_RECORDS_MAX {
                self.fill_from_file(&mut in_file, &mut records)?;
            }
        }
        self.fill_from_file(&mut in_file, &mut records)?;
        Ok(records)
    }

    /// Empties `wanted`: looks up each revision, and stores its record at the given position of `records`.
    fn fill_from_file(
        &self,
        wanted: &mut Vec<(RevisionPair, usize)>,
        records: &mut [RecordRef],
    ) -> Result<(), SourceError> {
        sort_by_revision(wanted);
        let revisions: Vec<_> = wanted.iter().map(|(at, _)| *at).collect();
        let found = self.source.find_puts(&revisions)?;
        assert_eq!(found.len(), wanted.len(), "the source returns one result per revision");
        for ((at, position), found) in wanted.drain(..).zip(found) {
            records[position] = RecordRef::File(found.ok_or(SourceError::MissingRecord(at))?);
        }
        Ok(())
    }

    /// Returns `None` if the record belongs to the file.
    fn find_in_memory(&self, at: RevisionPair) -> Result<Option<RecordRef>, SourceError> {
        let pending = match self.open.first() {
            Some(first) if first.key.revision <= at => find_record(self.open, at),
            _ if self.view.pending.holds(at) => self.view.pending.find(at),
            _ => return Ok(None),
        };
        let record = pending.ok_or(SourceError::MissingRecord(at))?;
        Ok(Some(RecordRef::Memory(record.value.clone())))
    }

    pub fn bytes<'r>(&self, record: &'r RecordRef) -> &'r [u8]
    where
        'a: 'r,
    {
        match record {
            RecordRef::Memory(bytes) => bytes,
            RecordRef::File(at) => self.source.bytes(*at),
        }
    }

    pub fn owned(&self, record: RecordRef) -> Bytes {
        match record {
            RecordRef::Memory(bytes) => bytes,
            RecordRef::File(at) => Bytes::copy_from_slice(self.source.bytes(at)),
        }
    }
}

/// Sorts at most [`WALK_RECORDS_MAX`] items. Plain integers sort three times as fast as the items, so the main
/// revisions are sorted first, each packed with its position.
fn sort_by_revision(items: &mut Vec<(RevisionPair, usize)>) {
    const SLOTS: u64 = WALK_RECORDS_MAX.next_power_of_two() as u64;
    let pack = |((at, _), slot): (&(RevisionPair, usize), u64)| at.main.get().wrapping_mul(SLOTS) | slot;
    let mut packed: Vec<u64> = items.iter().zip(0..).map(pack).collect();
    packed.sort_unstable();
    *items = packed.into_iter().map(|packed| items[(packed % SLOTS) as usize]).collect();
    // This pass is linear, unless one txn wrote several of the keys out of order, or a revision has wrapped above.
    items.sort_unstable_by_key(|(at, _)| *at);
}
