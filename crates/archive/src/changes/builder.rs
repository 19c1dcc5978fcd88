//! Collects the changes of a replay, and stores them as tables.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use jiff::Timestamp;
use mvcc::{Change, Revision};
use raft::{Entry, Index};

use super::{Row, TableName, table};
use crate::catalog::Archive;
use crate::error::Error;
use crate::names::{Name, Timeline};

/// The memory at which a table is stored. That is about half a million changes.
const TABLE_MEMORY_BYTES: usize = 32 << 20;

/// The memory of a key beside its bytes: its place in the map, and two allocations.
const KEY_OVERHEAD_BYTES: usize = 128;

pub struct Builder<'a> {
    archive: &'a Archive,
    timeline: Timeline,
    /// The entries that earlier tables hold, in the order of their first index.
    covered: Vec<RangeInclusive<Index>>,
    open: Option<OpenTable>,
    pub(super) memory_limit_bytes: usize,
    stored_blobs: Vec<String>,
}

struct OpenTable {
    name: TableName,
    rows: BTreeMap<Bytes, Vec<Row>>,
    memory_bytes: usize,
}

impl<'a> Builder<'a> {
    /// Lists the timeline's tables, whose entries will be skipped.
    pub fn new(archive: &'a Archive, timeline: Timeline) -> Result<Builder<'a>, Error> {
        let tables = archive.list::<TableName>(timeline, None)?;
        let mut covered: Vec<_> = tables.iter().map(|table| table.name.first..=table.name.last).collect();
        covered.sort_by_key(|range| *range.start());
        let (memory_limit_bytes, stored_blobs) = (TABLE_MEMORY_BYTES, Vec::new());
        Ok(Builder { archive, timeline, covered, open: None, memory_limit_bytes, stored_blobs })
    }

    /// Adds an entry with the changes that it made. Takes every entry, also one without changes, in order.
    pub fn add(&mut self, entry: &Entry, time: Timestamp, changes: &[Change]) -> Result<(), Error> {
        let index = entry.index;
        let passed = self.covered.iter().take_while(|range| *range.end() < index).count();
        self.covered.drain(..passed);
        if self.covered.first().is_some_and(|range| range.contains(&index)) {
            return Ok(());
        }
        let must_end =
            |open: &OpenTable| open.memory_bytes >= self.memory_limit_bytes || open.name.last.next() != index;
        if self.open.as_ref().is_some_and(must_end) {
            self.store()?;
        }
        let open = self.open.get_or_insert_with(|| OpenTable {
            name: TableName { time, first: index, last: index, revision: Revision::ZERO, directory_bytes: 0 },
            rows: BTreeMap::new(),
            memory_bytes: 0,
        });
        (open.name.time, open.name.last) = (time, index);
        Row::all_of(entry, time, changes).for_each(|(key, row)| open.push(key, row));
        Ok(())
    }

    /// Stores the last table.
    pub fn finish(mut self) -> Result<(), Error> {
        self.store()
    }

    /// Deletes the tables that this builder has stored, because the replay has turned out to be wrong.
    pub fn discard(self) -> Result<(), Error> {
        Ok(self.archive.blobs.delete(&self.stored_blobs)?)
    }

    fn store(&mut self) -> Result<(), Error> {
        let Some(OpenTable { name, rows, .. }) = self.open.take() else { return Ok(()) };
        let encoded = table::encode(&self.archive.keys, rows);
        let (content, directory_bytes) = encoded.map_err(Error::io("encode", TableName::FOLDER.as_ref()))?;
        let blob = self.archive.blob_name(self.timeline, &TableName { directory_bytes, ..name });
        self.archive.blobs.put(&blob, content.into())?;
        self.stored_blobs.push(blob);
        Ok(())
    }
}

impl OpenTable {
    fn push(&mut self, key: &[u8], row: Row) {
        self.name.revision = row.revision;
        // A vector doubles when it grows.
        self.memory_bytes += 3 * size_of::<Row>() / 2;
        if let Some(rows) = self.rows.get_mut(key) {
            return rows.push(row);
        }
        self.memory_bytes += key.len() + KEY_OVERHEAD_BYTES;
        // The change's own key is a slice, which would keep its whole piece in memory.
        self.rows.insert(Bytes::copy_from_slice(key), vec![row]);
    }
}
