//! The file of a table: blocks of rows, and then a directory of the blocks.
//!
//! Keys are sorted by [`parent`] first, so that one key or one namespace takes two requests: the directory, and one
//! range of blocks. Therefore each block and the directory is compressed and encrypted by itself.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::ops::Range;

use blobs::Blob;
use bytes::Bytes;
use jiff::Timestamp;
use mvcc::Revision;
use prost::Message;
use raft::Index;

use super::{Action, Row, Selector, TableName, parent};
use crate::catalog::{Archive, Stored};
use crate::encoding::Keys;
use crate::error::Error;

/// Rises when an older reader would misread a table.
const FORMAT: u32 = 1;

/// A block ends with the key that takes it beyond this size, before compression.
const BLOCK_BYTES: usize = 64 << 10;

#[derive(Clone, PartialEq, Message)]
struct Directory {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(message, repeated, tag = "2")]
    blocks: Vec<BlockPlace>,
}

#[derive(Clone, PartialEq, Message)]
struct BlockPlace {
    #[prost(bytes = "bytes", tag = "1")]
    first_key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    last_key: Bytes,
    #[prost(uint64, tag = "3")]
    start: u64,
    #[prost(uint64, tag = "4")]
    end: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Block {
    #[prost(message, repeated, tag = "1")]
    keys: Vec<Columns>,
}

/// The rows of one key, oldest first. Each number in `steps` is the difference from the same number of the row before.
#[derive(Clone, PartialEq, Message)]
struct Columns {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    /// For each row the numbers of [`to_numbers`].
    #[prost(sint64, repeated, tag = "2")]
    steps: Vec<i64>,
}

type Numbers = [i64; 4];

/// Returns the file, and the size of its directory.
pub(super) fn encode(keys: &Keys, rows: BTreeMap<Bytes, Vec<Row>>) -> io::Result<(Vec<u8>, u64)> {
    let mut rows: Vec<_> = rows.into_iter().collect();
    rows.sort_by(|(a, _), (b, _)| order(a).cmp(&order(b)));
    let mut file = Vec::new();
    let mut append = |part: Vec<u8>| {
        let start = file.len() as u64;
        keys.encode(keys.encoding(), &mut file, |output| output.write_all(&part))?;
        io::Result::Ok(start..file.len() as u64)
    };
    let mut directory = Directory { format: FORMAT, blocks: Vec::new() };
    let (mut block, mut block_bytes) = (Block::default(), 0);
    let mut rows = rows.into_iter().peekable();
    while let Some((key, key_rows)) = rows.next() {
        let columns = Columns::of(key.clone(), &key_rows);
        block_bytes += columns.encoded_len();
        block.keys.push(columns);
        if block_bytes >= BLOCK_BYTES || rows.peek().is_none() {
            let Range { start, end } = append(block.encode_to_vec())?;
            directory.blocks.push(BlockPlace {
                first_key: block.keys[0].key.clone(),
                last_key: key,
                start,
                end,
            });
            (block, block_bytes) = (Block::default(), 0);
        }
    }
    let place = append(directory.encode_to_vec())?;
    Ok((file, place.end - place.start))
}

impl Archive {
    /// Returns the rows of the selected keys in one table, those of each key oldest first.
    pub fn read_rows(
        &self,
        table: &Stored<TableName>,
        selectors: &[Selector],
    ) -> Result<BTreeMap<Bytes, Vec<Row>>, Error> {
        let blob = &table.blob;
        let malformed = || Error::damaged(&blob.name, "the table is malformed");
        let blocks_end = blob.size_bytes.checked_sub(table.name.directory_bytes).ok_or_else(malformed)?;
        let directory: Directory =
            self.decode_part(blob, &self.blobs.read(&blob.name, blocks_end..blob.size_bytes)?)?;
        if directory.format != FORMAT {
            let reason = format!("a newer Kelson wrote it in format {}", directory.format);
            return Err(Error::damaged(&blob.name, reason));
        }
        let mut found = BTreeMap::new();
        for selector in selectors {
            let places: Vec<_> = directory.blocks.iter().filter(|place| place.may_hold(selector)).collect();
            let (Some(first), Some(last)) = (places.first(), places.last()) else { continue };
            if first.start >= last.end || last.end > blocks_end {
                return Err(malformed());
            }
            let bytes = self.blobs.read(&blob.name, first.start..last.end)?;
            for place in &places {
                let offset = |at: u64| at.wrapping_sub(first.start) as usize;
                let part = bytes.get(offset(place.start)..offset(place.end)).ok_or_else(malformed)?;
                let block: Block = self.decode_part(blob, part)?;
                for columns in block.keys.iter().filter(|columns| selector.contains(&columns.key)) {
                    found.insert(Bytes::copy_from_slice(&columns.key), columns.rows().ok_or_else(malformed)?);
                }
            }
        }
        Ok(found)
    }

    fn decode_part<M: Message + Default>(&self, blob: &Blob, part: &[u8]) -> Result<M, Error> {
        let mut content = Vec::new();
        let read = self.keys.decode(&blob.name, part)?.read_to_end(&mut content);
        read.map_err(|error| Error::of_reader(&blob.name, error))?;
        M::decode(Bytes::from(content)).map_err(|error| Error::damaged(&blob.name, error))
    }
}

fn order(key: &[u8]) -> (&[u8], &[u8]) {
    (parent(key), key)
}

impl BlockPlace {
    fn may_hold(&self, selector: &Selector) -> bool {
        match selector {
            Selector::Key(key) => (order(&self.first_key)..=order(&self.last_key)).contains(&order(key)),
            Selector::Parent(name) => (parent(&self.first_key)..=parent(&self.last_key)).contains(&&name[..]),
        }
    }
}

impl Columns {
    fn of(key: Bytes, rows: &[Row]) -> Columns {
        let (mut steps, mut before) = (Vec::new(), Numbers::default());
        for numbers in rows.iter().map(to_numbers) {
            steps.extend(numbers.iter().zip(before).map(|(number, before)| number.wrapping_sub(before)));
            before = numbers;
        }
        Columns { key, steps }
    }

    /// Returns `None` if a number is missing or out of range.
    fn rows(&self) -> Option<Vec<Row>> {
        let (rows, []) = self.steps.as_chunks() else { return None };
        let mut numbers = Numbers::default();
        let row = |steps: &Numbers| {
            numbers.iter_mut().zip(steps).for_each(|(number, step)| *number = number.wrapping_add(*step));
            from_numbers(numbers)
        };
        rows.iter().map(row).collect()
    }
}

fn to_numbers(row: &Row) -> Numbers {
    let action = match row.action {
        Action::Delete => -2,
        Action::Keep => -1,
        Action::Put { position, is_creation } => 2 * i64::from(position) + i64::from(is_creation),
    };
    [row.index.0 as i64, row.revision.to_wire(), row.time.as_millisecond(), action]
}

fn from_numbers([index, revision, unix_millis, action]: Numbers) -> Option<Row> {
    let action = match action {
        -2 => Action::Delete,
        -1 => Action::Keep,
        _ => Action::Put { position: action.div_euclid(2).try_into().ok()?, is_creation: action % 2 == 1 },
    };
    let (index, revision) = (Index(index.try_into().ok()?), Revision::from_wire(revision)?);
    Some(Row { index, revision, time: Timestamp::from_millisecond(unix_millis).ok()?, action })
}
