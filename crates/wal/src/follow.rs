//! Reads the committed entries of a log that is being written, a few at a time.
//!
//! A newer leader may overwrite an entry by a later record, so an entry is handed out only once it is known to be
//! committed. Either a later state record says so, or the caller names a committed entry of the same term.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use disk::{Disk, OpenMode};
use raft::{Entry, EntryId, Index, codec};

use crate::check::SyncedEnd;
use crate::error::{Context, Damage, Error, Evidence};
use crate::name::{SegmentName, segments};
use crate::read::{decode_snapshot, decode_state};
use crate::record::{Record, RecordKind};
use crate::segment_reader::{Chain, Position, SegmentReader, Step};

/// A position in the log. It keeps no file open, so it does not keep a purged segment on the disk.
pub struct LogFollower {
    dir: PathBuf,
    from: Index,
    segment: SegmentName,
    offset: u64,
    chain: Chain,
    /// The highest commit index in a state record so far.
    commit: Index,
    /// Consecutive entries that may still be overwritten.
    unsettled: VecDeque<Entry>,
    /// A leader's snapshot, which replaces `unsettled` once the commit index reaches it.
    received: Option<EntryId>,
}

/// The result of [`LogFollower::read`].
#[derive(Debug, Default)]
pub struct Followed {
    /// Committed entries in order. Indexes are skipped where the log begins, and where a snapshot has replaced entries.
    pub entries: Vec<Entry>,
    pub is_at_end: bool,
}

impl LogFollower {
    /// Begins at the entry `from`, or at the oldest one if the log does not reach back that far.
    pub fn begin(disk: &dyn Disk, dir: &Path, from: Index) -> Result<LogFollower, Error> {
        let all = segments(disk, dir)?;
        let segment = all.iter().rfind(|segment| segment.first_index <= from).or(all.first());
        let segment = *segment.ok_or_else(|| Error::NotFound { dir: dir.to_path_buf() })?;
        let (chain, commit, unsettled) = Default::default();
        Ok(LogFollower {
            dir: dir.to_path_buf(),
            from,
            segment,
            offset: 0,
            chain,
            commit,
            unsettled,
            received: None,
        })
    }

    /// Reads about `step_bytes` of one segment, up to `end`. `committed` is any committed entry. After an error, such as
    /// a purged or damaged segment, the follower must not be used again.
    pub fn read(
        &mut self,
        disk: &dyn Disk,
        end: SyncedEnd,
        committed: EntryId,
        step_bytes: u64,
    ) -> Result<Followed, Error> {
        let mut entries = Vec::new();
        let is_at_end =
            self.segment > end.segment || self.read_records(disk, end, step_bytes, &mut entries)?;
        // The leader of a term has all committed entries, so its own entries up to a committed index are committed.
        let proves = |entry: &&Entry| entry.term == committed.term && entry.index <= committed.index;
        if let Some(index) = self.unsettled.iter().rfind(proves).map(|entry| entry.index) {
            self.settle(index, &mut entries);
        }
        Ok(Followed { entries, is_at_end })
    }

    /// Returns whether `end` was reached.
    fn read_records(
        &mut self,
        disk: &dyn Disk,
        end: SyncedEnd,
        step_bytes: u64,
        settled: &mut Vec<Entry>,
    ) -> Result<bool, Error> {
        let path = self.segment.path_in(&self.dir);
        let file = disk.open(&path, OpenMode::ReadOnly).context("open", &path)?;
        let mut reader = SegmentReader::new(file, path, Position::Inner)?;
        let is_last = self.segment == end.segment;
        reader.restrict_to(self.offset..if is_last { end.offset } else { u64::MAX })?;
        let stop = self.offset.saturating_add(step_bytes);
        while let Step::Record(record) = reader.next(&mut self.chain)? {
            self.play(&reader, record, settled)?;
            self.offset = reader.offset();
            if self.offset >= stop {
                return Ok(false);
            }
        }
        if is_last {
            let is_short = self.offset < end.offset;
            return if is_short { Err(reader.corrupt(Damage::Hole(Evidence::Synced))) } else { Ok(true) };
        }
        let next =
            segments(disk, &self.dir)?.into_iter().find(|next| next.sequence == self.segment.sequence + 1);
        self.segment = next.ok_or(Error::NoSegmentFor { index: self.commit.next() })?;
        self.offset = 0;
        Ok(false)
    }

    fn play(
        &mut self,
        reader: &SegmentReader,
        record: Record,
        settled: &mut Vec<Entry>,
    ) -> Result<(), Error> {
        match record.kind {
            RecordKind::Entry => {
                let entry =
                    codec::decode_entry(record.data).map_err(|_| reader.corrupt(Damage::Content("entry")))?;
                // A crash came between the snapshot's record and its commit index.
                self.received.take_if(|snapshot| entry.index <= snapshot.index);
                while self.unsettled.pop_back_if(|last| last.index.next() != entry.index).is_some() {}
                self.unsettled.push_back(entry);
            }
            RecordKind::State => {
                self.commit = self.commit.max(decode_state(reader, record.data)?.commit);
                if let Some(snapshot) = self.received.take_if(|snapshot| snapshot.index <= self.commit)
                    && self.unsettled.iter().all(|entry| entry.id() != snapshot)
                {
                    self.unsettled.clear();
                }
                self.settle(self.commit, settled);
            }
            RecordKind::Snapshot => {
                let snapshot = decode_snapshot(reader, record.data)?.id();
                if snapshot.index > self.commit {
                    self.received = Some(snapshot);
                }
            }
            RecordKind::Metadata | RecordKind::Crc => {}
        }
        Ok(())
    }

    fn settle(&mut self, committed: Index, settled: &mut Vec<Entry>) {
        while let Some(entry) = self.unsettled.pop_front_if(|entry| entry.index <= committed) {
            settled.extend((entry.index >= self.from).then_some(entry));
        }
    }
}
