//! What the write-ahead log still holds.

use std::path::Path;

use disk::Disk;
use prost::Message;
use proto::walpb;
use raft::{Entry, Index, Term};
use storage::Applied;
use wal::{Found, SegmentName, SnapshotRecord};

use crate::error::Result;

/// The term of the snapshot record with which a restored or recovered log begins. In any other log, this term holds
/// only the entries that add the initial members.
pub(crate) const RESTORED: Term = Term(1);

pub(crate) struct Hole {
    pub segment: SegmentName,
    pub offset: u64,
    /// Whether nothing readable follows, as after a torn write.
    pub is_tail: bool,
}

pub(crate) struct FlippedBit {
    pub segment: SegmentName,
    pub offset: u64,
    /// The right value of the byte.
    pub byte: u8,
}

#[derive(Default)]
pub(crate) struct Log {
    pub segments: Vec<SegmentName>,
    pub ids: Option<walpb::Metadata>,
    /// The verified entries that no later leader has replaced, in ascending order. Some may be missing.
    pub entries: Vec<Entry>,
    /// The entries that directly follow a hole. They only name keys.
    pub unverified: Vec<Entry>,
    pub snapshots: Vec<SnapshotRecord>,
    pub holes: Vec<Hole>,
    pub flipped_bits: Vec<FlippedBit>,
    /// The highest index that the log is known to have held.
    pub end: Index,
    /// The highest term.
    pub term: Term,
    commit: Index,
    /// Whether a hole may hide the snapshot record of a restore.
    may_be_restored: bool,
}

impl Log {
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Log> {
        let mut log = Log::default();
        wal::survey(disk, dir, &mut |found| log.note(found))?;
        log.end = log.end.max(log.commit);
        log.snapshots.retain(|record| record.index <= log.end);
        Ok(log)
    }

    fn note(&mut self, found: Found) {
        if let Some(hole) = self.holes.last_mut().filter(|_| !matches!(found, Found::Hole { .. })) {
            hole.is_tail = false;
        }
        match found {
            Found::Segment(name) => {
                self.segments.push(name);
                self.end = self.end.max(Index(name.first_index.0.saturating_sub(1)));
            }
            Found::Metadata(bytes) => self.ids = walpb::Metadata::decode(bytes).ok().or(self.ids),
            Found::Entry(entry) => {
                self.entries.truncate(self.position(entry.index));
                (self.end, self.term) = (entry.index, self.term.max(entry.term));
                self.entries.push(entry);
            }
            Found::State(state) => {
                (self.commit, self.term) = (self.commit.max(state.commit), self.term.max(state.term));
            }
            Found::Snapshot(record) => {
                if record.term == RESTORED {
                    // The entries before a restore do not lead to the restored state.
                    self.entries.drain(..self.position(Index(record.index.0.saturating_add(1))));
                } else if self.term_at(record.index).is_some_and(|term| term != record.term) {
                    // The leader's snapshot has replaced entries that were never committed.
                    self.entries.truncate(self.position(self.commit.next().min(record.index)));
                }
                self.snapshots.push(record);
            }
            Found::UnverifiedEntry(entry) => self.unverified.push(entry),
            Found::Hole { segment, offset } => {
                self.may_be_restored |= self.entries.last().is_some_and(|last| last.term == RESTORED);
                self.holes.push(Hole { segment, offset, is_tail: true });
            }
            Found::FlippedBit { segment, offset, byte } => {
                self.flipped_bits.push(FlippedBit { segment, offset, byte });
            }
        }
    }

    /// Returns the number of entries before `index`.
    fn position(&self, index: Index) -> usize {
        self.entries.partition_point(|entry| entry.index < index)
    }

    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.entries.get(self.position(index)).filter(|entry| entry.index == index).map(|entry| entry.term)
    }

    /// Returns the entries after `index`, with any gaps.
    pub fn after(&self, index: Index) -> &[Entry] {
        &self.entries[self.position(index.next())..]
    }

    /// Returns the entries up to `index`, with any gaps.
    pub fn up_to(&self, index: Index) -> &[Entry] {
        &self.entries[..self.position(index.next())]
    }

    /// Returns the entries that follow a state without a gap.
    pub fn continuation(&self, applied: Applied) -> &[Entry] {
        // Not `!=`, because a file last written by etcd 3.4 may carry a stale term.
        let is_overruled = self.term_at(applied.index).is_some_and(|term| term < applied.term);
        if is_overruled || (applied.index == Index::ZERO && self.may_be_restored) {
            return &[];
        }
        let later = self.after(applied.index);
        let is_next = |(entry, at): &(&Entry, u64)| entry.index == applied.index.plus(*at);
        &later[..later.iter().zip(1..).take_while(is_next).count()]
    }

    /// Returns the last index to which the log can bring a state.
    pub fn reach(&self, applied: Applied) -> Index {
        applied.index.plus(self.continuation(applied).len() as u64)
    }

    /// Returns the entries that lead to `index` without a gap, including its own.
    pub fn run_to(&self, index: Index) -> &[Entry] {
        let earlier = self.up_to(index);
        let is_next = |(entry, at): &(&Entry, u64)| entry.index.plus(*at) == index;
        &earlier[earlier.len() - earlier.iter().rev().zip(0..).take_while(is_next).count()..]
    }
}
