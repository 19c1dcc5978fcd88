//! Reads the records of one segment and distinguishes a torn tail from corruption.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use crc32c::crc32c_append;
use disk::File;
use prost::Message;
use proto::walpb;

use crate::error::{Context, Damage, Error};
use crate::frame::{LENGTH_BYTES, lost_a_sector, read_length_field};
use crate::record::{Record, RecordKind};
use crate::remainder::end_of_data;

/// How much is read at a time. A segment is never held in memory as a whole.
const WINDOW_BYTES: u64 = 256 * 1024;

/// An invalid record counts as torn if it ends in this many zeros and only zeros follow. Complete records end
/// in a number or a name instead. Needed because not every file system tears writes at sector boundaries.
const END_BYTES: u64 = 2;

/// The checksum chain as far as it was read. Unknown until the first crc record when reading starts in the
/// middle of a log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Chain(Option<u32>);

impl Chain {
    pub(crate) fn crc(self) -> u32 {
        self.0.unwrap_or(0)
    }
}

/// Only the last segment may end in a torn record: the writer flushes a segment before it begins the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    Inner,
    Last,
}

#[derive(Debug)]
pub(crate) enum Step {
    Record(Record),
    /// A length of zero, or the end of the file.
    End,
    /// The last record is incomplete. Any bytes after it are ignored.
    Torn,
}

pub(crate) struct SegmentReader {
    file: Arc<dyn File>,
    path: PathBuf,
    position: Position,
    len: u64,
    /// The end of the last record read.
    offset: u64,
    window: Vec<u8>,
    window_start: u64,
}

impl SegmentReader {
    pub(crate) fn new(
        file: Arc<dyn File>,
        path: PathBuf,
        position: Position,
    ) -> Result<SegmentReader, Error> {
        let len = file.len().context("measure", &path)?;
        Ok(SegmentReader { file, path, position, len, offset: 0, window: Vec::new(), window_start: 0 })
    }

    /// Continues with the record at the start of `range`, and takes the end of `range` for the end of the file.
    pub(crate) fn restrict_to(&mut self, range: Range<u64>) -> Result<(), Error> {
        (self.offset, self.len) = (range.start, self.len.min(range.end));
        if self.offset > self.len { Err(self.corrupt(Damage::Truncated)) } else { Ok(()) }
    }

    pub(crate) fn path(&self) -> &PathBuf {
        &self.path
    }

    /// Returns the offset of the next record.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    pub(crate) fn next(&mut self, chain: &mut Chain) -> Result<Step, Error> {
        let left = self.len - self.offset;
        if left < LENGTH_BYTES as u64 {
            return if left == 0 { Ok(Step::End) } else { self.cut_short() };
        }
        let mut field = [0; LENGTH_BYTES];
        field.copy_from_slice(self.bytes(self.offset, LENGTH_BYTES)?);
        let field = u64::from_le_bytes(field);
        if field == 0 {
            return Ok(Step::End);
        }
        let (record_bytes, pad) = read_length_field(field);
        // Compat: like etcd, this takes foreign bytes for a torn record, because they read as a huge length.
        if record_bytes + pad > left - LENGTH_BYTES as u64 {
            return self.cut_short();
        }
        if record_bytes == 0 {
            let is_last_field = self.log_ends_by(self.offset + LENGTH_BYTES as u64)?;
            return if is_last_field { Ok(Step::Torn) } else { Err(self.corrupt(Damage::Length { field })) };
        }
        let start = self.offset + LENGTH_BYTES as u64;
        let frame_bytes = (record_bytes + pad) as usize; // fits: no longer than the file that was just read
        let record = Bytes::copy_from_slice(&self.bytes(start, frame_bytes)?[..record_bytes as usize]);

        let Ok(wire) = walpb::Record::decode(record) else {
            return self.torn_or(record_bytes, frame_bytes, Damage::Malformed);
        };
        let data = wire.data.unwrap_or_default();
        if wire.r#type == RecordKind::Crc as i64 {
            if let Some(computed) = chain.0.filter(|&computed| computed != wire.crc) {
                return Err(self.corrupt(Damage::Checksum { recorded: wire.crc, computed }));
            }
            chain.0 = Some(wire.crc);
        } else {
            let computed = crc32c_append(chain.crc(), &data);
            if computed != wire.crc {
                let damage = Damage::Checksum { recorded: wire.crc, computed };
                return self.torn_or(record_bytes, frame_bytes, damage);
            }
            chain.0 = Some(computed);
        }
        let kind = RecordKind::from_wire(wire.r#type).map_err(|damage| self.corrupt(damage))?;
        self.offset = start + frame_bytes as u64;
        Ok(Step::Record(Record { kind, data }))
    }

    /// Returns whether bytes other than zeros follow the last record read.
    pub(crate) fn has_remainder(&self) -> Result<bool, Error> {
        Ok(!is_zero_from(&*self.file, &self.path, self.offset)?)
    }

    /// Returns a corruption error at the current offset.
    pub(crate) fn corrupt(&self, damage: Damage) -> Error {
        Error::Corrupt { path: self.path.clone(), offset: self.offset, damage }
    }

    fn cut_short(&self) -> Result<Step, Error> {
        match self.position {
            Position::Last => Ok(Step::Torn),
            Position::Inner => Err(self.corrupt(Damage::Truncated)),
        }
    }

    fn torn_or(&mut self, record_bytes: u64, frame_bytes: usize, damage: Damage) -> Result<Step, Error> {
        let start = self.offset + LENGTH_BYTES as u64;
        let lost_a_sector = lost_a_sector(self.bytes(start, frame_bytes)?, start);
        let lost_its_end = self.log_ends_by((start + record_bytes).saturating_sub(END_BYTES))?;
        if self.position == Position::Last && (lost_a_sector || lost_its_end) {
            return Ok(Step::Torn);
        }
        Err(self.corrupt(damage))
    }

    /// Returns whether this is the last segment and holds only zeros from `end` on.
    fn log_ends_by(&self, end: u64) -> Result<bool, Error> {
        Ok(self.position == Position::Last && is_zero_from(&*self.file, &self.path, end)?)
    }

    /// Reads a range through the window. The range must lie within `self.len`.
    fn bytes(&mut self, offset: u64, len: usize) -> Result<&[u8], Error> {
        let end = offset + len as u64;
        let window_end = self.window_start + self.window.len() as u64;
        if offset < self.window_start || end > window_end {
            let wanted = (len as u64).max(WINDOW_BYTES).min(self.len - offset);
            self.window.resize(wanted as usize, 0);
            self.window_start = offset;
            let read = self.file.read_at(&mut self.window, offset).context("read", &self.path)?;
            self.window.truncate(read);
            if read < len {
                let source = std::io::ErrorKind::UnexpectedEof.into();
                return Err(Error::Io { action: "read", path: self.path.clone(), source });
            }
        }
        Ok(&self.window[(offset - self.window_start) as usize..][..len])
    }
}

pub(crate) fn is_zero_from(file: &dyn File, path: &Path, start: u64) -> Result<bool, Error> {
    Ok(end_of_data(file, path, start)? == start)
}
