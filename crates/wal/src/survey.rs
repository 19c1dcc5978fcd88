//! Reads every record that a damaged log still holds, for salvage.
//!
//! Every record stores the running checksum. So after a hole, the first record that parses restarts the chain, and
//! the records after it are verified again.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use crc32c::crc32c_append;
use disk::{Disk, File, OpenMode};
use prost::Message;
use proto::walpb;
use raft::{Entry, HardState, Index, codec};

use crate::error::{Context, Error};
use crate::frame::{FRAME_ALIGN, LENGTH_BYTES, SECTOR_BYTES, length_field, read_length_field};
use crate::name::{SegmentName, segments};
use crate::record::{RecordKind, SnapshotRecord};
use crate::remainder::ENTRY_FRAME_BYTES_MIN;

const CHUNK_BYTES: usize = 256 << 10;

/// The largest record in which a flipped bit is corrected. Other damage looks like one flipped bit with a probability
/// of the record's bits divided by 2^32, which is 1 in 8,192 at this size.
const CORRECTABLE_BYTES_MAX: usize = 64 << 10;

/// The most bytes that precede a record's data. The checksum does not cover them.
const HEADER_BYTES_MAX: usize = LENGTH_BYTES + 14;

/// A hard state has three numbers with their tags.
const STATE_BYTES_MAX: usize = 33;

/// A hard state whose type was changed decodes as an entry, with a member id as its term.
const TERM_MAX: u64 = 1 << 48;

/// The CRC-32C polynomial, with its bits in the order in which the algorithm shifts them.
const POLYNOMIAL: u32 = 0x82F6_3B78;

/// What [`survey`] finds, in the order of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// A segment begins.
    Segment(SegmentName),
    Metadata(Bytes),
    Entry(Entry),
    State(HardState),
    Snapshot(SnapshotRecord),
    /// The entry directly after a hole. Its checksum cannot be verified, so any byte may be wrong.
    UnverifiedEntry(Entry),
    /// Records are unreadable or missing from this offset on. A torn write is a hole too.
    Hole {
        segment: SegmentName,
        offset: u64,
    },
    /// One bit is flipped in the byte at this offset, which should be `byte`. The corrected record follows.
    FlippedBit {
        segment: SegmentName,
        offset: u64,
        byte: u8,
    },
}

/// Returns the paths of the log's segments, oldest first. A missing directory has none.
pub fn segment_paths(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, Error> {
    Ok(segments_if_any(disk, dir)?.into_iter().map(|name| name.path_in(dir)).collect())
}

fn segments_if_any(disk: &dyn Disk, dir: &Path) -> Result<Vec<SegmentName>, Error> {
    if disk.exists(dir).context("look for", dir)? { segments(disk, dir) } else { Ok(Vec::new()) }
}

/// Visits all that the log holds. No content and no unreadable sector makes this fail.
pub fn survey(disk: &dyn Disk, dir: &Path, visit: &mut dyn FnMut(Found)) -> Result<(), Error> {
    let mut scan = Scan { visit, chain: None, commit: Index::ZERO, last_index: Index::ZERO };
    let mut previous: Option<(SegmentName, u64)> = None;
    for segment in segments_if_any(disk, dir)? {
        let path = segment.path_in(dir);
        let file = disk.open(&path, OpenMode::ReadOnly).context("open", &path)?;
        let bytes = read_written(&*file, file.len().context("measure", &path)?);
        if let Some((before, offset)) = previous {
            let continues = scan.chain.is_none_or(|chain| {
                let first = frame(&bytes).filter(|first| first.kind == RecordKind::Crc);
                first.is_none_or(|first| (first.crc ^ chain).count_ones() <= 1)
            });
            if !continues || before.sequence.checked_add(1) != Some(segment.sequence) {
                (scan.visit)(Found::Hole { segment: before, offset });
                scan.chain = None;
            }
        }
        (scan.visit)(Found::Segment(segment));
        scan.last_index = Index(segment.first_index.0.saturating_sub(1));
        if segment == SegmentName::FIRST {
            scan.chain = Some(0);
        }
        previous = Some((segment, scan.segment(segment, bytes)));
    }
    Ok(())
}

/// Reads a segment without the zeros at its end. Unreadable sectors read as zeros.
fn read_written(file: &dyn File, len: u64) -> Bytes {
    let (mut bytes, mut chunk, zeros) = (Vec::new(), vec![0; CHUNK_BYTES], vec![0; CHUNK_BYTES]);
    for offset in (0..len).step_by(CHUNK_BYTES) {
        let chunk = &mut chunk[..(len - offset).min(CHUNK_BYTES as u64) as usize];
        if file.read_at(chunk, offset).ok() != Some(chunk.len()) {
            for (sector, at) in chunk.chunks_mut(SECTOR_BYTES as usize).zip(0..) {
                if file.read_at(sector, offset + at * SECTOR_BYTES).ok() != Some(sector.len()) {
                    sector.fill(0);
                }
            }
        }
        if chunk != &zeros[..chunk.len()] {
            bytes.resize(offset as usize, 0);
            bytes.extend_from_slice(chunk);
        }
    }
    // A record may end in zeros, but not in a whole sector of them.
    let written = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    bytes.resize((written as u64 + SECTOR_BYTES).min(len) as usize, 0);
    bytes.into()
}

struct Scan<'v> {
    visit: &'v mut dyn FnMut(Found),
    /// The running checksum. `None` after a hole, and at the start of a purged log.
    chain: Option<u32>,
    commit: Index,
    last_index: Index,
}

impl Scan<'_> {
    /// Visits the records of one segment. Returns the end of the last one.
    fn segment(&mut self, segment: SegmentName, bytes: Bytes) -> u64 {
        let mut at = 0;
        // A flipped bit in the checksum that starts a chain would pass for one in the data of the next record.
        let mut is_chain_proven = self.chain.is_some();
        if self.chain.is_none() {
            self.chain = frame(&bytes).filter(|first| first.kind == RecordKind::Crc).map(|first| first.crc);
        }
        while at == 0 || bytes[at..].iter().any(|&byte| byte != 0) {
            let rest = bytes.slice(at..);
            let read = self.chain.and_then(|chain| {
                verified(&rest, chain, at).or_else(|| {
                    let (bit, corrected) = correct(&rest, chain, at).filter(|_| is_chain_proven)?;
                    let (offset, byte) = ((at + bit / 8) as u64, rest[bit / 8] ^ (1 << (bit % 8)));
                    (self.visit)(Found::FlippedBit { segment, offset, byte });
                    Some(corrected)
                })
            });
            if let Some((frame, found)) = read {
                is_chain_proven |= frame.kind != RecordKind::Crc;
                self.chain = Some(frame.crc);
                at += frame.size_bytes;
                found.into_iter().for_each(|found| self.note(found));
                continue;
            }
            (self.visit)(Found::Hole { segment, offset: at as u64 });
            let Some((first, start)) = self.resume(&bytes, at) else {
                self.chain = None;
                break;
            };
            if let Some(Some(Found::Entry(entry))) = decode(&first, start) {
                (self.visit)(Found::UnverifiedEntry(entry));
            }
            (self.chain, is_chain_proven, at) = (Some(first.crc), true, start + first.size_bytes);
        }
        at as u64
    }

    fn note(&mut self, found: Found) {
        match &found {
            Found::Entry(entry) => self.last_index = entry.index,
            Found::State(state) => self.commit = state.commit,
            Found::Snapshot(record) => self.last_index = self.last_index.max(record.index),
            _ => {}
        }
        (self.visit)(found);
    }

    /// Finds the first frame at or after `hole` whose checksum starts a chain of this log. Returns it with its offset.
    fn resume(&self, bytes: &Bytes, hole: usize) -> Option<(Frame, usize)> {
        let mut start = hole;
        while start < bytes.len() {
            let Some(first) = frame(&bytes.slice(start..)) else {
                start += FRAME_ALIGN;
                continue;
            };
            let (mut chain, mut at) = (first.crc, start + first.size_bytes);
            let mut next_start = start + FRAME_ALIGN;
            while let Some((frame, found)) = verified(&bytes.slice(at..), chain, at) {
                // Old data of the disk, or a client's value, may hold records of another log. So a chain counts only
                // if it reaches an index that can follow the readable part at this distance.
                let reach =
                    self.last_index.0.saturating_add(((at - hole) / ENTRY_FRAME_BYTES_MIN) as u64 + 1);
                let is_ours = match found {
                    Some(Found::Entry(entry)) => entry.index > self.commit && entry.index.0 <= reach,
                    // Only a segment's own header begins at the hole.
                    Some(Found::Metadata(_)) => start == hole,
                    _ => false,
                };
                if is_ours {
                    return Some((first, start));
                }
                (next_start, chain, at) = (at, frame.crc, at + frame.size_bytes);
            }
            // Indexes jump after a snapshot record, which the hole may hide. But no value ends the segment's data.
            let is_to_end = next_start > start + FRAME_ALIGN && bytes[at..].iter().all(|&byte| byte == 0);
            if is_to_end && self.is_later(bytes, start + first.size_bytes, first.crc) {
                return Some((first, start));
            }
            start = next_start;
        }
        None
    }

    /// Returns whether the chain that begins at `at` has an entry or a commit index above the known commit index.
    fn is_later(&self, bytes: &Bytes, mut at: usize, mut chain: u32) -> bool {
        while let Some((frame, found)) = verified(&bytes.slice(at..), chain, at) {
            match found {
                Some(Found::Entry(entry)) => return entry.index > self.commit,
                Some(Found::State(state)) if state.commit > self.commit => return true,
                _ => (chain, at) = (frame.crc, at + frame.size_bytes),
            }
        }
        false
    }
}

/// A record whose checksum is not verified yet.
struct Frame {
    kind: RecordKind,
    crc: u32,
    data: Bytes,
    /// With the length field and the padding.
    size_bytes: usize,
}

/// Parses the frame at the start of `bytes`. The padding in its length field must be right, because etcd relies on it.
fn frame(bytes: &Bytes) -> Option<Frame> {
    let field = u64::from_le_bytes(*bytes.first_chunk()?);
    let (record_bytes, pad) = read_length_field(field);
    if record_bytes == 0 || record_bytes + pad > (bytes.len() - LENGTH_BYTES) as u64 {
        return None;
    }
    let end = LENGTH_BYTES + record_bytes as usize;
    if length_field(record_bytes as usize).0 != field {
        return None;
    }
    let record = walpb::Record::decode(bytes.slice(LENGTH_BYTES..end)).ok()?;
    let kind = RecordKind::from_wire(record.r#type).ok()?;
    let data = record.data.unwrap_or_default();
    // Without data, a record would match any chain that it repeats.
    (data.is_empty() == (kind == RecordKind::Crc)).then_some(Frame {
        kind,
        crc: record.crc,
        data,
        size_bytes: end + pad as usize,
    })
}

/// Returns the frame at the start of `bytes` and its content, if it continues `chain`. `offset` is that of `bytes`.
fn verified(bytes: &Bytes, chain: u32, offset: usize) -> Option<(Frame, Option<Found>)> {
    let frame = frame(bytes).filter(|frame| crc32c_append(chain, &frame.data) == frame.crc)?;
    let found = decode(&frame, offset)?;
    Some((frame, found))
}

/// Decodes a record. Returns `None` if its data does not suit its type, which the checksum does not cover, and
/// `Some(None)` for a crc record.
fn decode(frame: &Frame, offset: usize) -> Option<Option<Found>> {
    let data = frame.data.clone();
    let found = match frame.kind {
        RecordKind::Crc => return Some(None),
        RecordKind::Metadata => (offset <= HEADER_BYTES_MAX).then_some(Found::Metadata(data)),
        RecordKind::Entry => {
            let entry = codec::decode_entry(data).ok();
            entry.filter(|entry| entry.index > Index::ZERO && entry.term.0 < TERM_MAX).map(Found::Entry)
        }
        RecordKind::State if data.len() > STATE_BYTES_MAX => None,
        RecordKind::State => {
            codec::decode_hard_state(data).ok().filter(|state| state.term.0 > 0).map(Found::State)
        }
        RecordKind::Snapshot => {
            let record = SnapshotRecord::decode(data).ok();
            record.filter(|record| (record.index.0 == 0) == (record.term.0 == 0)).map(Found::Snapshot)
        }
    };
    found.map(Some)
}

/// Finds the only bit whose flip makes the frame at the start of `bytes` continue `chain`. Returns the bit's position
/// and the corrected frame.
fn correct(bytes: &Bytes, chain: u32, offset: usize) -> Option<(usize, (Frame, Option<Found>))> {
    let window = &bytes[..bytes.len().min(CORRECTABLE_BYTES_MAX)];
    let in_data = frame(bytes).filter(|frame| frame.size_bytes <= window.len()).and_then(|frame| {
        let end = LENGTH_BYTES + read_length_field(u64::from_le_bytes(*window.first_chunk()?)).0 as usize;
        // The data is the record's last field.
        let start = end - frame.data.len();
        Some(start * 8 + flipped_bit(frame.data.len(), crc32c_append(chain, &frame.data) ^ frame.crc)?)
    });
    let header_bits = window.len().min(HEADER_BYTES_MAX) * 8;
    let mut corrections =
        (0..header_bits).chain(in_data.filter(|bit| *bit >= header_bits)).filter_map(|bit| {
            let mut copy = window.to_vec();
            copy[bit / 8] ^= 1 << (bit % 8);
            Some((bit, verified(&copy.into(), chain, offset)?))
        });
    corrections.next().filter(|_| corrections.next().is_none())
}

/// Returns the bit of `len` bytes whose flip changes their CRC by `syndrome`. A CRC is linear, so the change depends
/// only on the bit's distance from the end.
fn flipped_bit(len: usize, syndrome: u32) -> Option<usize> {
    let mut effect = 1;
    (0..len * 8).rev().find(|_| {
        effect = (effect >> 1) ^ if effect & 1 == 1 { POLYNOMIAL } else { 0 };
        effect == syndrome
    })
}
