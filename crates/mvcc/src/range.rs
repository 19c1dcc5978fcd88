//! Range requests.
//!
//! The index selects the records of a result, and only those are looked up. The result holds references to
//! encoded records, which are copied into the response without being decoded.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use crate::error::MvccError;
use crate::index::Modification;
use crate::key_range::{Key, KeyRange};
use crate::reader::Reader;
use crate::record::{Record, RecordWriter, put_varint, varint_len};
use crate::revision::Revision;
use crate::source::{FileRef, MemorySource, RecordSource, SourceError};

/// The size of a Kubernetes object's record without its value, rounded up.
const TYPICAL_KEY_RECORD_BYTES: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeQuery {
    pub keys: KeyRange,
    pub at: ReadAt,
    /// `None` means no limit. Never `Some(0)`.
    pub limit: Option<usize>,
    pub sort: Sort,
    pub filters: RevisionFilters,
    pub want: Want,
}

impl RangeQuery {
    /// Returns a query for all records of the range at the latest revision, in key order.
    pub fn latest(keys: KeyRange) -> RangeQuery {
        RangeQuery {
            keys,
            at: ReadAt::Latest,
            limit: None,
            sort: Sort::default(),
            filters: RevisionFilters::default(),
            want: Want::Records,
        }
    }

    /// Returns how many keys the query selects at most, before it sorts, filters and truncates them.
    pub fn selects_at_most(&self) -> usize {
        if self.want == Want::Count {
            return 0;
        }
        let bounded = self.sort.fetches_in_key_order() && self.filters.is_empty();
        self.limit.filter(|_| bounded).map_or(usize::MAX, |limit| limit.saturating_add(1))
    }

    /// Estimates the memory that running the query allocates per selected key.
    pub fn working_bytes_per_key(&self) -> usize {
        // A vector takes up to twice its length while it grows or is sorted.
        let mut bytes = 2 * size_of::<Selected<'_>>() + size_of::<RecordRef>();
        if self.sort.target == SortTarget::Value {
            bytes += 2 * size_of::<(Record<'_>, &RecordRef)>();
        }
        if self.want == Want::Keys {
            bytes += TYPICAL_KEY_RECORD_BYTES;
        }
        bytes
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadAt {
    Latest,
    /// A negative revision. It reads like `Latest`, but may be an error inside a txn.
    Negative(i64),
    Revision(Revision),
}

impl ReadAt {
    /// Zero and negative mean "latest" on the wire.
    pub fn from_wire(revision: i64) -> ReadAt {
        match Revision::from_wire(revision) {
            Some(revision) if revision > Revision::ZERO => ReadAt::Revision(revision),
            Some(_) => ReadAt::Latest,
            None => ReadAt::Negative(revision),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sort {
    pub order: SortOrder,
    pub target: SortTarget,
}

impl Sort {
    /// Returns whether records are selected in key order, so that the scan can stop at the limit.
    ///
    /// Compat: this includes `SortOrder::None` with a target other than the key. Etcd then fetches the first
    /// `limit + 1` keys, sorts them by the target and truncates to `limit` (`etcdserver/txn/range.go`).
    fn fetches_in_key_order(self) -> bool {
        self.order == SortOrder::None || (self.order == SortOrder::Ascend && self.target == SortTarget::Key)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortOrder {
    #[default]
    None,
    Ascend,
    Descend,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortTarget {
    #[default]
    Key,
    Version,
    Create,
    Mod,
    Value,
}

/// Inclusive bounds on the records' revisions. Only 0 on the wire means `None`; negative bounds apply as
/// given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RevisionFilters {
    pub min_mod: Option<i64>,
    pub max_mod: Option<i64>,
    pub min_create: Option<i64>,
    pub max_create: Option<i64>,
}

impl RevisionFilters {
    fn is_empty(&self) -> bool {
        *self == RevisionFilters::default()
    }

    fn keep(&self, modification: &Modification) -> bool {
        let modified = modification.main().to_wire();
        let created = modification.create_revision.to_wire();
        self.max_mod.is_none_or(|max| modified <= max)
            && self.min_mod.is_none_or(|min| modified >= min)
            && self.max_create.is_none_or(|max| created <= max)
            && self.min_create.is_none_or(|min| created >= min)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Want {
    #[default]
    Records,
    /// Records without their value.
    ///
    /// Compat: the lease is omitted too, because these records are built from the index alone. Sorting by
    /// value keeps the lease (etcd 3.7, `storage/mvcc/kvstore_txn.go` FastKeysOnly).
    Keys,
    /// Only the number of keys. `limit` is ignored.
    Count,
}

/// An encoded `mvccpb.KeyValue`, in memory or in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordRef {
    Memory(Bytes),
    File(FileRef),
}

/// The result of a range. It keeps a read transaction of the database file open, so drop it promptly.
#[derive(Clone)]
pub struct RangeResult {
    /// At most `limit` records, in the requested order.
    pub records: Vec<RecordRef>,
    /// Keys in the range, ignoring limit and filters.
    pub count: usize,
    /// Whether the limit truncated the result.
    pub more: bool,
    /// The store's revision at the time of the read, for the response header. It is not the requested
    /// revision.
    pub revision: Revision,
    source: Arc<dyn RecordSource>,
}

/// The sizes of a [`RangeResult`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeSize {
    /// The encoded `kvs` field.
    pub kvs_bytes: usize,
    /// The part of `kvs_bytes` for records that are in the database file.
    pub file_bytes: usize,
    /// The memory that the result keeps allocated: its references, and all other records.
    pub memory_bytes: usize,
    pub largest_record_bytes: usize,
}

/// Tag of `kvs` in `RangeResponse`: field 2, length-delimited.
const KVS_TAG: u8 = 2 << 3 | 2;

/// While a record is written, the one this many positions later is prefetched.
const PREFETCH_AHEAD: usize = 4;

impl RangeResult {
    /// Returns the encoded `mvccpb.KeyValue` at position `at`. Panics if it is out of bounds.
    pub fn record(&self, at: usize) -> &[u8] {
        match &self.records[at] {
            RecordRef::Memory(bytes) => bytes,
            RecordRef::File(at) => self.source.bytes(*at),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.records.len()).map(|at| self.record(at))
    }

    /// Measures the result in one pass over its references.
    pub fn size(&self) -> RangeSize {
        let field_len = |len: usize| 1 + varint_len(len as u64) + len;
        let (mut in_memory, mut in_file, mut largest_record_bytes) = (0, 0, 0);
        for record in &self.records {
            let len = match record {
                RecordRef::Memory(bytes) => {
                    in_memory += field_len(bytes.len());
                    bytes.len()
                }
                RecordRef::File(at) => {
                    in_file += field_len(at.len as usize);
                    at.len as usize
                }
            };
            largest_record_bytes = largest_record_bytes.max(len);
        }
        let references = self.records.capacity() * size_of::<RecordRef>();
        RangeSize {
            kvs_bytes: in_memory + in_file,
            file_bytes: in_file,
            memory_bytes: references + in_memory,
            largest_record_bytes,
        }
    }

    /// Returns the encoded size of the whole `kvs` field.
    pub fn kvs_len(&self) -> usize {
        self.size().kvs_bytes
    }

    /// Checks that the record at position `at` is still intact. A response that is sent slowly must call this before
    /// it reads the record.
    pub fn recheck(&self, at: usize) -> Result<(), SourceError> {
        match self.records[at] {
            RecordRef::Memory(_) => Ok(()),
            RecordRef::File(found) => self.source.recheck(found),
        }
    }

    /// Writes one element of `RangeResponse.kvs`: tag, length, record.
    pub fn write_kv(&self, at: usize, buf: &mut impl BufMut) {
        if let Some(RecordRef::File(later)) = self.records.get(at + PREFETCH_AHEAD) {
            self.source.prefetch(*later);
        }
        let record = self.record(at);
        buf.put_u8(KVS_TAG);
        put_varint(buf, record.len() as u64);
        buf.put_slice(record);
    }

    /// Copies about `bytes_max` bytes of records from the database file into memory, starting at position
    /// `from`. Returns the position to resume from, or `None` when done. The read transaction is then
    /// released, so records that were skipped and never copied must not be read again.
    pub fn copy_to_memory(&mut self, from: usize, bytes_max: usize) -> Result<Option<usize>, SourceError> {
        // Measure first, so that the copies occupy no more memory than their size.
        let (mut end, mut bytes) = (from, 0);
        while end < self.records.len() && bytes < bytes_max {
            if let RecordRef::File(found) = self.records[end] {
                bytes += found.len as usize;
            }
            end += 1;
        }
        let mut copies = BytesMut::with_capacity(bytes);
        for record in &mut self.records[from..end] {
            let RecordRef::File(found) = *record else { continue };
            self.source.recheck(found)?;
            copies.put_slice(self.source.bytes(found));
            *record = RecordRef::Memory(copies.split().freeze());
        }
        if let Some(skipped) =
            self.records[end..].iter().position(|record| matches!(record, RecordRef::File(_)))
        {
            return Ok(Some(end + skipped));
        }
        self.source = Arc::new(MemorySource::default());
        Ok(None)
    }

    /// Returns the key of the last record. The next page starts after it.
    pub fn last_key(&self) -> Option<Key> {
        let last = self.records.len().checked_sub(1)?;
        Record::parse(self.record(last)).ok().map(|record| Bytes::copy_from_slice(record.key))
    }
}

struct Selected<'a> {
    key: &'a [u8],
    modification: &'a Modification,
}

impl<'a> Reader<'a> {
    pub fn range(&self, query: &RangeQuery) -> Result<RangeResult, MvccError> {
        let mut result = self.page(query)?;
        if query.want != Want::Count && result.count == query.selects_at_most() {
            result.count = self.index.count(&query.keys, self.resolve(query.at)?);
        }
        Ok(result)
    }

    /// Works like [`Reader::range`], but stops counting at [`RangeQuery::selects_at_most`]. At a past revision, counting
    /// the rest visits every part of the range that has changed since.
    pub fn page(&self, query: &RangeQuery) -> Result<RangeResult, MvccError> {
        let at = self.resolve(query.at)?;
        let mut result = self.empty_result();
        if query.want == Want::Count {
            result.count = self.index.count(&query.keys, at);
            return Ok(result);
        }
        let mut selected = self.select(&query.keys, at, query.selects_at_most());
        result.count = selected.len();
        if !query.filters.is_empty() {
            selected.retain(|one| query.filters.keep(one.modification));
        }
        let limit = query.limit.unwrap_or(usize::MAX);
        result.more = selected.len() > limit;
        result.records = match query.sort.target {
            SortTarget::Value => self.resolve_by_value(selected, query, limit)?,
            _ => {
                sort_selected(&mut selected, query.sort);
                selected.truncate(limit);
                self.resolve_records(&selected, query.want)?
            }
        };
        Ok(result)
    }

    /// Returns a result without records at this reader's revision.
    pub fn empty_result(&self) -> RangeResult {
        let source = self.view.source.clone();
        RangeResult { records: Vec::new(), count: 0, more: false, revision: self.revision, source }
    }

    fn select(&self, keys: &KeyRange, at: Revision, fetch: usize) -> Vec<Selected<'a>> {
        let mut selected = Vec::new();
        self.index.walk_live(keys, at, &mut |key, entry| {
            if let Some(modification) = entry.live_at(at) {
                selected.push(Selected { key, modification });
                if selected.len() == fetch {
                    return ControlFlow::Break(());
                }
            }
            ControlFlow::Continue(())
        });
        selected
    }

    fn resolve_records(&self, selected: &[Selected<'_>], want: Want) -> Result<Vec<RecordRef>, SourceError> {
        if want == Want::Keys {
            let mut writer = RecordWriter::default();
            return Ok(selected
                .iter()
                .map(|one| RecordRef::Memory(writer.write(&one.keys_only())))
                .collect());
        }
        self.find_all(selected.iter().map(|one| one.modification.revision()))
    }

    fn resolve_by_value(
        &self,
        selected: Vec<Selected<'_>>,
        query: &RangeQuery,
        limit: usize,
    ) -> Result<Vec<RecordRef>, SourceError> {
        let records = self.resolve_records(&selected, Want::Records)?;
        let mut parsed = Vec::with_capacity(records.len());
        for (one, record) in selected.iter().zip(&records) {
            let malformed = |_| SourceError::MalformedRecord(one.modification.revision());
            parsed.push((Record::parse(self.bytes(record)).map_err(malformed)?, record));
        }
        match query.sort.order {
            SortOrder::None | SortOrder::Ascend => parsed.sort_by_key(|(record, _)| record.value),
            SortOrder::Descend => parsed.sort_by(|(one, _), (next, _)| next.value.cmp(one.value)),
        }
        parsed.truncate(limit);
        let mut writer = RecordWriter::default();
        let strip = |(record, stored): (Record<'_>, &RecordRef)| match query.want {
            Want::Keys => RecordRef::Memory(writer.write(&Record { value: b"", ..record })),
            Want::Records | Want::Count => stored.clone(),
        };
        Ok(parsed.into_iter().map(strip).collect())
    }
}

impl Selected<'_> {
    fn keys_only(&self) -> Record<'_> {
        Record {
            key: self.key,
            create_revision: self.modification.create_revision.to_wire(),
            mod_revision: self.modification.main().to_wire(),
            version: self.modification.version as i64,
            value: b"",
            lease: 0,
        }
    }
}

fn sort_selected(selected: &mut [Selected<'_>], sort: Sort) {
    let rank = |one: &Selected<'_>| match sort.target {
        SortTarget::Version => one.modification.version,
        SortTarget::Create => one.modification.create_revision.get(),
        SortTarget::Mod => one.modification.main().get(),
        // `selected` is already in key order, and `resolve_by_value` sorts by value.
        SortTarget::Key | SortTarget::Value => 0,
    };
    match (sort.order, sort.target) {
        (SortOrder::Descend, SortTarget::Key) => selected.reverse(),
        (_, SortTarget::Key) => {}
        (SortOrder::Descend, _) => selected.sort_by_key(|one| std::cmp::Reverse(rank(one))),
        (SortOrder::None | SortOrder::Ascend, _) => selected.sort_by_key(rank),
    }
}
