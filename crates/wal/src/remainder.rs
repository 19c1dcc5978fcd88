//! Examines the bytes that follow the last readable record of the log.
//!
//! They may be the rest of a torn write, old data of the disk, or records after a damaged sector. Every record stores
//! the running checksum, so checking resumes one record after a hole.

use std::path::Path;

use bytes::Bytes;
use crc32c::crc32c_append;
use disk::File;
use prost::Message;
use proto::walpb;
use raft::{Index, codec};

use crate::error::{Context, Error, Evidence};
use crate::frame::{FRAME_ALIGN, LENGTH_BYTES, read_length_field};
use crate::record::RecordKind;

/// How much is read at a time in the search for non-zero bytes.
const CHUNK_BYTES: usize = 128 << 10;

/// No entry has a smaller frame.
pub(crate) const ENTRY_FRAME_BYTES_MIN: usize = 16;

/// The intact records of this log that follow a hole. A power cut leaves such records if the sectors of one unsynced
/// write reached the disk out of order. So they do not prove that the hole was ever synced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LaterRecords {
    /// The index of the last entry. Zero if there is none, in which case the other fields are empty too.
    pub last_index: Index,
    /// The highest commit index that is below `last_index`. A lone etcd 3.5 commits entries in the write that appends
    /// them, so the commit of the last entry shows no sync.
    pub commit: Index,
    /// A state lies between two entries. etcd syncs at such a state; Kelson may not.
    pub has_state_between_entries: bool,
    /// A record follows a snapshot record. Both programs sync in between.
    pub continues_after_snapshot: bool,
}

impl LaterRecords {
    /// Returns the evidence, if there is any, that the hole before these records was once synced. The readable log
    /// ends at `last_index`, and the database file has applied the entry `applied`. `is_lone` tells whether the member
    /// was certainly the only voter at that end.
    pub fn evidence(
        &self,
        last_index: Index,
        applied: Index,
        is_lone: impl FnOnce() -> bool,
    ) -> Option<Evidence> {
        // Only etcd applies entries before it has synced them, and each of its writes ends at the first hard
        // state that follows an entry. So a hard state between entries shows a further write, which began after
        // the earlier one was synced.
        if applied > last_index && self.has_state_between_entries {
            return Some(Evidence::Applied(applied));
        }
        if self.commit > last_index && is_lone() {
            return Some(Evidence::Committed(self.commit));
        }
        self.continues_after_snapshot.then_some(Evidence::LaterWrites)
    }
}

/// Returns the offset after the last non-zero byte, or `start` if only zeros follow it.
pub(crate) fn end_of_data(file: &dyn File, path: &Path, start: u64) -> Result<u64, Error> {
    let (mut chunk, zeros) = (vec![0; CHUNK_BYTES], vec![0; CHUNK_BYTES]);
    let (mut offset, mut end) = (start, start);
    loop {
        let read = file.read_at(&mut chunk, offset).context("read", path)?;
        if read == 0 {
            return Ok(end);
        }
        if chunk[..read] != zeros[..read] {
            end =
                offset + chunk[..read].iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1) as u64;
        }
        offset += read as u64;
    }
}

/// Returns the bytes from `start` to the last non-zero one, padded like a frame.
pub(crate) fn read(file: &dyn File, path: &Path, start: u64) -> Result<Bytes, Error> {
    let len = (end_of_data(file, path, start)? - start) as usize;
    let mut bytes = vec![0; len.next_multiple_of(FRAME_ALIGN)];
    file.read_at(&mut bytes[..len], start).context("read", path)?;
    Ok(bytes.into())
}

/// Searches the remainder of a log. `commit` and `last_index` describe the readable part.
pub(crate) fn later_records(remainder: &Bytes, commit: Index, last_index: Index) -> LaterRecords {
    let mut later = LaterRecords::default();
    let (mut state, mut has_snapshot) = (None, false);
    let mut at = 0;
    while at < remainder.len() {
        let Some((first, mut next)) = frame(remainder, at) else {
            at += FRAME_ALIGN;
            continue;
        };
        at += FRAME_ALIGN;
        let (mut crc, mut is_ours) = (first.crc, false);
        while let Some((record, end)) = frame(remainder, next) {
            let data = record.data.unwrap_or_default();
            crc = crc32c_append(crc, &data);
            if crc != record.crc {
                break;
            }
            (at, next) = (end, end);
            let kind = RecordKind::from_wire(record.r#type);
            // Old data of the disk, or a client's value, may hold records of another log or of a purged segment.
            // So a chain counts only from an entry that can follow the readable part at this distance.
            let reach = last_index.0.saturating_add((end / ENTRY_FRAME_BYTES_MIN) as u64);
            let entry = (kind == Ok(RecordKind::Entry)).then(|| codec::decode_entry(data.clone()).ok());
            let index = entry.flatten().map(|entry| entry.index);
            is_ours |= index.is_some_and(|index| index > commit && index.0 <= reach);
            if !is_ours {
                continue;
            }
            later.continues_after_snapshot |= has_snapshot;
            has_snapshot |= kind == Ok(RecordKind::Snapshot);
            if let Some(index) = index {
                later.last_index = index;
                later.has_state_between_entries |= state.is_some();
            } else if kind == Ok(RecordKind::State) {
                state = codec::decode_hard_state(data).ok();
            }
            if let Some(state) = state.filter(|state| state.commit < later.last_index) {
                later.commit = later.commit.max(state.commit);
            }
        }
    }
    later
}

/// Decodes the frame at `at` without checking its checksum. Returns its record and its end.
fn frame(bytes: &Bytes, at: usize) -> Option<(walpb::Record, usize)> {
    let field = u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?);
    let (record_bytes, pad) = read_length_field(field);
    let start = at + LENGTH_BYTES;
    if record_bytes == 0 || record_bytes + pad > (bytes.len() - start) as u64 {
        return None;
    }
    let record = walpb::Record::decode(bytes.slice(start..start + record_bytes as usize)).ok()?;
    RecordKind::from_wire(record.r#type).ok()?;
    Some((record, start + (record_bytes + pad) as usize))
}
