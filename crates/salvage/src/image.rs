//! One state of the database, with the gaps that damage has left in it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use crc32c::crc32c;
use mvcc::{CompactionsOnFile, Record, RecordKey, Revision, RevisionPair, compact_revision_from_bytes};
use raft::{Index, Term};
use storage::{Applied, Bucket, CONSISTENT_INDEX, FINISHED_COMPACT, SCHEDULED_COMPACT, TERM, Write};

use crate::requests::owned;

/// The end of a gap that no known record follows.
pub(crate) const OPEN_END: RevisionPair = RevisionPair::new(Revision::MAX, 0);

pub(crate) const AUTH_ENABLED: &[u8] = b"authEnabled";
pub(crate) const AUTH_REVISION: &[u8] = b"authRevision";

/// A range of revisions in which records may be missing.
pub(crate) type Gap = Range<RevisionPair>;

/// The newest put of each key that exists, as a position in [`Image::records`].
pub(crate) type Live = BTreeMap<Bytes, usize>;

/// A record of the `key` bucket.
#[derive(Clone)]
pub(crate) struct Slot {
    pub at: RecordKey,
    /// An encoded `mvccpb.KeyValue`, usually inside the mapping of a file.
    pub value: Bytes,
    /// The checksum of `value` when it was first read. A failing disk may deliver other bytes later.
    pub crc: u32,
    /// Whether a checksum of a page or of the log vouches for `value`.
    pub is_checked: bool,
}

impl Slot {
    pub fn checked(at: RecordKey, value: Bytes) -> Slot {
        Slot { at, crc: crc32c(&value), value, is_checked: true }
    }

    /// Decodes the value. A malformed one has an empty key, like the record that holds a raised revision.
    pub fn record(&self) -> Record<'_> {
        Record::parse(&self.value).unwrap_or_default()
    }

    pub fn main(&self) -> Revision {
        self.at.revision.main
    }
}

/// The buckets other than `key`.
#[derive(Clone, Default)]
pub(crate) struct Tables(pub BTreeMap<Bucket, BTreeMap<Bytes, Bytes>>);

impl Tables {
    pub fn get(&self, bucket: Bucket, key: &[u8]) -> Option<&Bytes> {
        self.0.get(&bucket)?.get(key)
    }

    pub fn pairs(&self, bucket: Bucket) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.0.get(&bucket).into_iter().flatten().map(|(key, value)| (&key[..], &value[..]))
    }

    pub fn apply(&mut self, write: Write) {
        let table = self.0.entry(write.bucket).or_default();
        match write.value {
            Some(value) => table.insert(write.key, value),
            None => table.remove(&write.key),
        };
    }

    pub fn is_auth_enabled(&self) -> bool {
        self.get(Bucket::Auth, AUTH_ENABLED).is_some_and(|value| value[..] == [1])
    }

    pub fn auth_revision(&self) -> Option<u64> {
        self.get(Bucket::Auth, AUTH_REVISION)?.first_chunk().copied().map(u64::from_be_bytes)
    }

    pub fn applied(&self) -> Applied {
        let number = |key| self.get(Bucket::Meta, key).and_then(|value| value.first_chunk().copied());
        let [index, term] = [CONSISTENT_INDEX, TERM].map(|key| number(key).map_or(0, u64::from_be_bytes));
        Applied { index: Index(index), term: Term(term) }
    }

    pub fn set_applied(&mut self, applied: Applied) {
        self.apply(Write::meta(CONSISTENT_INDEX, applied.index.0.to_be_bytes().to_vec()));
        self.apply(Write::meta(TERM, applied.term.0.to_be_bytes().to_vec()));
    }

    pub fn compactions(&self) -> CompactionsOnFile {
        let revision = |key| self.get(Bucket::Meta, key).and_then(|value| compact_revision_from_bytes(value));
        CompactionsOnFile { scheduled: revision(SCHEDULED_COMPACT), finished: revision(FINISHED_COMPACT) }
    }
}

impl replay::tables::Tables for Tables {
    fn read(&self, bucket: Bucket) -> bolt::Result<Vec<(&[u8], &[u8])>> {
        Ok(self.pairs(bucket).collect())
    }
}

#[derive(Clone, Default)]
pub(crate) struct Image {
    /// Names the source in the report.
    pub name: String,
    /// In ascending order. Shared with a replay while one runs.
    pub records: Arc<Vec<Slot>>,
    /// In ascending order. A gap may contain some of its records.
    pub gaps: Vec<Gap>,
    pub tables: Tables,
    /// The tables that have lost records.
    pub broken: BTreeSet<Bucket>,
    /// The revision in the commit's seal.
    pub sealed_revision: Option<Revision>,
    /// Records from damaged pages, of which any byte may be wrong.
    pub remains: Vec<Slot>,
    /// Intact records of the gaps, which a compaction may have deleted from the image.
    pub copies: Vec<Slot>,
}

impl Image {
    /// Returns the state before the first entry of a log.
    pub fn empty(name: &str) -> Image {
        let mut image = Image { name: name.to_owned(), ..Image::default() };
        let value = Some(owned(&1_u64.to_be_bytes()));
        image.tables.apply(Write { bucket: Bucket::Auth, key: owned(AUTH_REVISION), value });
        image
    }

    pub fn applied(&self) -> Applied {
        self.tables.applied()
    }

    /// Returns whether no entry was applied, as in the file that a failed start creates in place of a missing one.
    pub fn is_blank(&self) -> bool {
        self.applied().index == Index::ZERO && self.records.is_empty()
    }

    pub fn is_whole(&self) -> bool {
        self.gaps.is_empty() && self.broken.is_empty()
    }

    pub fn is_checked(&self) -> bool {
        self.records.iter().all(|slot| slot.is_checked)
    }

    /// Returns the revision up to which a compaction may have deleted records. Above it, every revision has one.
    pub fn compacted(&self) -> Revision {
        let CompactionsOnFile { scheduled, finished } = self.tables.compactions();
        scheduled.max(finished).unwrap_or_default().max(Revision::FIRST)
    }

    /// Returns the revision up to which only the newest record of each key is left.
    pub fn fully_compacted(&self) -> Revision {
        self.tables.compactions().finished.unwrap_or_default().max(Revision::FIRST)
    }

    /// Returns the newest known revision.
    pub fn revision(&self) -> Revision {
        let last = self.records.last().map(Slot::main);
        last.max(self.sealed_revision).unwrap_or_default().max(self.compacted())
    }

    pub fn find(&self, at: RevisionPair) -> Option<&Slot> {
        self.records.get(self.position(at)).filter(|slot| slot.at.revision == at)
    }

    /// Returns the number of records before `at`.
    pub fn position(&self, at: RevisionPair) -> usize {
        self.records.partition_point(|slot| slot.at.revision < at)
    }

    pub fn within(&self, gap: &Gap) -> &[Slot] {
        &self.records[self.position(gap.start)..self.position(gap.end.max(gap.start))]
    }

    pub fn is_in_gap(&self, at: RevisionPair) -> bool {
        self.touches_gap(&(at..directly_after(at)))
    }

    pub fn touches_gap(&self, range: &Range<RevisionPair>) -> bool {
        overlaps(&self.gaps, range).next().is_some()
    }

    /// Adds the records at revisions that have none yet. Returns their number.
    pub fn insert(&mut self, slots: Vec<Slot>) -> u64 {
        let before = self.records.len();
        if !slots.is_empty() {
            let records = Arc::make_mut(&mut self.records);
            records.extend(slots);
            // The sort is stable, so a record that was there stays.
            records.sort_by_key(|slot| slot.at.revision);
            records.dedup_by_key(|slot| slot.at.revision);
        }
        (self.records.len() - before) as u64
    }

    /// Returns the position of each key's newest record, which may be a tombstone.
    pub fn newest(&self) -> BTreeMap<Bytes, usize> {
        let mut newest = BTreeMap::new();
        for (position, slot) in self.records.iter().enumerate() {
            let key = slot.record().key;
            match newest.get_mut(key) {
                Some(known) => *known = position,
                None if key.is_empty() => {}
                None => _ = newest.insert(owned(key), position),
            }
        }
        newest
    }

    pub fn live(&self) -> Live {
        let mut live = self.newest();
        live.retain(|_, position| !self.records[*position].at.tombstone);
        live
    }

    /// Returns the revision before which a key's newest record may have been replaced in a gap.
    pub fn doubt_before(&self) -> Option<RevisionPair> {
        self.gaps.last().map(|gap| gap.end).filter(|end| *end > first_after(self.fully_compacted()))
    }
}

/// Returns the position of the first record of the next revision.
pub(crate) fn first_after(revision: Revision) -> RevisionPair {
    RevisionPair::new(Revision::new(revision.get() + 1).unwrap_or(Revision::MAX), 0)
}

/// Returns the position of the next record of the same revision.
pub(crate) fn directly_after(at: RevisionPair) -> RevisionPair {
    RevisionPair::new(at.main, at.sub + 1)
}

/// Returns the parts of `gaps` that lie within `range`. The gaps must be in ascending order.
pub(crate) fn overlaps<'g>(gaps: &'g [Gap], range: &'g Gap) -> impl Iterator<Item = Gap> + 'g {
    let later = gaps[gaps.partition_point(|gap| gap.end <= range.start)..].iter();
    let parts = later.take_while(|gap| gap.start < range.end);
    parts.map(|gap| gap.start.max(range.start)..gap.end.min(range.end)).filter(|part| !part.is_empty())
}

/// Returns the first and the last revision that a gap touches. The last is `None` if it is unknown.
pub(crate) fn revisions_of(gap: &Gap) -> (u64, Option<u64>) {
    let first = gap.start.main.get().max(2);
    let last = gap.end.main.get().saturating_sub(u64::from(gap.end.sub == 0));
    (first, (gap.end != OPEN_END).then_some(last.max(first)))
}
