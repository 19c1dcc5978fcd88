//! Checks every record of the log, in steps. The log may be in use meanwhile.
//!
//! Damage ends the check of its segment. The check then continues with the next segment.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use disk::{Disk, File, OpenMode};
use raft::{HardState, Index, codec};

use crate::error::{Context, Damage, Error, Evidence};
use crate::name::{SegmentName, check_sequence, segments};
use crate::open::Repair;
use crate::read::{decode_snapshot, decode_state};
use crate::record::{Record, RecordKind};
use crate::remainder;
use crate::segment_reader::{Chain, Position, SegmentReader, Step};

/// The end of the synced records of a log that is open for appending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncedEnd {
    pub segment: SegmentName,
    pub offset: u64,
}

/// A segment from which no start can read on.
#[derive(Debug)]
pub struct BadSegment {
    pub name: SegmentName,
    pub error: Error,
}

/// What the readable records say about their member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSummary {
    pub metadata: Option<Bytes>,
    pub hard_state: HardState,
    /// The index of the last entry or snapshot.
    pub last_index: Index,
    /// The bytes after the last readable record, which a start would cut off.
    pub cut: Option<Repair>,
}

/// A check in progress. It keeps no file open between its steps, and bypasses the page cache.
pub struct LogCheck {
    dir: PathBuf,
    /// The segments that are not finished, oldest first.
    left: VecDeque<SegmentName>,
    /// The offset of the next record in the first segment of `left`.
    offset: u64,
    chain: Chain,
    end: Option<SyncedEnd>,
    checked_bytes: u64,
    summary: LogSummary,
}

impl LogCheck {
    /// Begins to check the log up to `end`, so that a write in progress is not taken for damage. Without an `end`,
    /// the log must not be in use, and its last record may be torn.
    pub fn begin(disk: &dyn Disk, dir: &Path, end: Option<SyncedEnd>) -> Result<LogCheck, Error> {
        let mut left = VecDeque::from(segments(disk, dir)?);
        left.retain(|name| end.is_none_or(|end| *name <= end.segment));
        if left.is_empty() && end.is_none() {
            return Err(Error::NotFound { dir: dir.to_path_buf() });
        }
        let (chain, summary) = Default::default();
        Ok(LogCheck { dir: dir.to_path_buf(), left, offset: 0, chain, end, checked_bytes: 0, summary })
    }

    pub fn is_finished(&self) -> bool {
        self.left.is_empty()
    }

    pub fn checked_bytes(&self) -> u64 {
        self.checked_bytes
    }

    pub fn summary(&self) -> &LogSummary {
        &self.summary
    }

    /// Checks about `step_bytes` of one segment, and returns the segment if it is damaged or cannot be read. Fails
    /// if the segment cannot be opened; the step may then be repeated.
    pub fn step(&mut self, disk: &dyn Disk, step_bytes: u64) -> Result<Option<BadSegment>, Error> {
        let Some(&name) = self.left.front() else { return Ok(None) };
        let path = name.path_in(&self.dir);
        let read = match disk.open(&path, OpenMode::Uncached) {
            // The segment has been purged.
            Err(error) if error.kind() == ErrorKind::NotFound && self.end.is_some() => {
                self.chain = Chain::default();
                Ok(true)
            }
            opened => self.read_records(name, opened.context("open", &path)?, step_bytes),
        };
        if matches!(read, Ok(false)) {
            return Ok(None);
        }
        self.left.pop_front();
        self.offset = 0;
        let follows = |next: &SegmentName| check_sequence(&self.dir, &[name, *next]);
        let error = read.and_then(|_| self.left.front().map_or(Ok(()), follows)).err();
        if error.is_some() {
            self.chain = Chain::default();
        }
        Ok(error.map(|error| BadSegment { name, error }))
    }

    /// Returns whether the end of the segment was reached.
    fn read_records(
        &mut self,
        name: SegmentName,
        file: Arc<dyn File>,
        step_bytes: u64,
    ) -> Result<bool, Error> {
        let may_be_torn = self.end.is_none() && self.left.len() == 1;
        let position = if may_be_torn { Position::Last } else { Position::Inner };
        let synced = self.end.filter(|end| end.segment == name).map(|end| end.offset);
        let mut reader = SegmentReader::new(file.clone(), name.path_in(&self.dir), position)?;
        reader.restrict_to(self.offset..synced.unwrap_or(u64::MAX))?;
        let stop = self.offset.saturating_add(step_bytes);
        while let Step::Record(record) = reader.next(&mut self.chain)? {
            self.summarise(&reader, record)?;
            self.checked_bytes += reader.offset() - self.offset;
            self.offset = reader.offset();
            if self.offset >= stop {
                return Ok(false);
            }
        }
        match synced {
            Some(end) if self.offset < end => Err(reader.corrupt(Damage::Hole(Evidence::Synced))),
            Some(_) => Ok(true),
            None if may_be_torn => self.note_cut(&*file, reader.path()).map(|()| true),
            None if reader.has_remainder()? => Err(reader.corrupt(Damage::Hole(Evidence::LaterSegment))),
            None if self.offset == 0 => Err(Error::NoHeader { path: reader.path().clone() }),
            None => Ok(true),
        }
    }

    fn summarise(&mut self, reader: &SegmentReader, Record { kind, data }: Record) -> Result<(), Error> {
        let summary = &mut self.summary;
        match kind {
            RecordKind::Metadata => {
                if *summary.metadata.get_or_insert_with(|| data.clone()) != data {
                    return Err(Error::MetadataConflict { path: reader.path().clone() });
                }
            }
            RecordKind::Entry => {
                let entry =
                    codec::decode_entry(data).map_err(|_| reader.corrupt(Damage::Content("entry")))?;
                summary.last_index = entry.index;
            }
            RecordKind::State => summary.hard_state = decode_state(reader, data)?,
            RecordKind::Snapshot => {
                summary.last_index = summary.last_index.max(decode_snapshot(reader, data)?.index);
            }
            RecordKind::Crc => {}
        }
        Ok(())
    }

    fn note_cut(&mut self, file: &dyn File, path: &Path) -> Result<(), Error> {
        let (remainder, summary) = (remainder::read(file, path, self.offset)?, &mut self.summary);
        summary.cut = (!remainder.is_empty()).then(|| Repair {
            segment: path.to_path_buf(),
            offset: self.offset,
            size_bytes: remainder.len() as u64,
            later: remainder::later_records(&remainder, summary.hard_state.commit, summary.last_index),
        });
        Ok(())
    }
}
