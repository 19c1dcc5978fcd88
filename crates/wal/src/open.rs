//! Opens an existing log: replays it, repairs a torn tail and prepares it for appending.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use disk::{Disk, File, OpenMode};
use raft::{Entry, EntryId, HardState};

use crate::directory::remove_unfinished;
use crate::error::{Context, Error};
use crate::name::{SegmentName, segments_from};
use crate::read::{OpenSegment, Replay};
use crate::record::{Encoder, SnapshotRecord};
use crate::remainder::{self, LaterRecords};
use crate::wal::{Opened, Options, Wal, lock};

/// So many copies of cut bytes are kept in the log's directory. The oldest are removed.
const COPIES_MAX: usize = 5;

/// The content of the log after the snapshot it was opened from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    pub metadata: Bytes,
    /// The last hard state written; empty if there is none.
    pub hard_state: HardState,
    /// The record that reading started from.
    pub snapshot: SnapshotRecord,
    /// The contiguous entries after the snapshot. Those above `hard_state.commit` may still be replaced.
    pub entries: Vec<Entry>,
    pub repair: Option<Repair>,
}

/// The bytes after the last readable record, which recovery cuts off the last segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repair {
    pub segment: PathBuf,
    /// The end of the last readable record.
    pub offset: u64,
    pub size_bytes: u64,
    pub later: LaterRecords,
}

/// A log that has been read and locked, but not changed.
pub struct Recovery {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: Options,
    opened: Opened,
    has_header: bool,
    /// The bytes to cut off, without the zeros that follow them.
    remainder: Bytes,
}

impl Wal {
    /// Runs both steps of a [`Recovery`], whatever it cuts off.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        from: EntryId,
        options: Options,
    ) -> Result<(Wal, Recovered), Error> {
        let (recovery, recovered) = Recovery::begin(disk, dir, from, options)?;
        Ok((recovery.finish()?.0, recovered))
    }
}

impl Recovery {
    /// Replays the log from the snapshot `from`; (0, 0) replays all of it. Locks every segment read.
    pub fn begin(
        disk: Arc<dyn Disk>,
        dir: &Path,
        from: EntryId,
        options: Options,
    ) -> Result<(Recovery, Recovered), Error> {
        let mut held = VecDeque::new();
        for name in segments_from(&*disk, dir, from.index)? {
            let path = name.path_in(dir);
            let file = disk.open(&path, OpenMode::ReadWrite).context("open", &path)?;
            lock(&*file, &path)?;
            held.push_back((name, file));
        }
        // Sync after locking, when no other process can write any more.
        let (last, file) = last_of(&held);
        let segment = last.path_in(dir);
        file.len().and_then(|len| file.sync_and_drop_cache(len)).context("sync", &segment)?;
        let first = held[0].0;
        let replay = Replay::run(dir, held.make_contiguous(), from)?;
        let tail = replay.tail;
        let (metadata, hard_state, snapshot, entries) = replay.finish(dir, first)?;

        let last_index = snapshot.index.plus(entries.len() as u64);
        let remainder = remainder::read(&*file, &segment, tail.offset)?;
        let repair = (!remainder.is_empty()).then(|| Repair {
            segment,
            offset: tail.offset,
            size_bytes: remainder.len() as u64,
            later: remainder::later_records(&remainder, hard_state.commit, last_index),
        });
        let (offset, crc, has_header) = (tail.offset, tail.crc, tail.has_header);
        let opened = Opened { metadata: metadata.clone(), hard_state, last_index, held, offset, crc };
        let recovery = Recovery { disk, dir: dir.to_path_buf(), options, opened, has_header, remainder };
        Ok((recovery, Recovered { metadata, hard_state, snapshot, entries, repair }))
    }

    /// Cuts off the bytes after the last record and removes unfinished segments. The recovered log is durable when
    /// this returns.
    ///
    /// Also returns the path of the copy of the cut bytes: `None` if there were none, or if the disk is full.
    pub fn finish(self) -> Result<(Wal, Option<PathBuf>), Error> {
        remove_unfinished(&*self.disk, &self.dir)?;
        let (name, file) = last_of(&self.opened.held);
        let path = name.path_in(&self.dir);
        let mut copy = None;
        if !self.remainder.is_empty() {
            copy = self.keep_copy(name)?;
            if copy.is_none() {
                // Release the segment's unused space, and try again.
                file.set_len(self.opened.offset + self.remainder.len() as u64).context("shorten", &path)?;
                copy = self.keep_copy(name)?;
            }
            // Stale bytes must not end up following a new record.
            file.set_len(self.opened.offset).context("shorten", &path)?;
        }
        file.sync_data().context("sync", &path)?;

        let mut opened = self.opened;
        if !self.has_header {
            (opened.offset, opened.crc) =
                write_header(&path, &*file, opened.crc, &opened.metadata, &opened.hard_state)?;
        }
        let mut wal = Wal::new(self.disk, &self.dir, self.options, opened);
        wal.reserved_to = wal.offset.max(file.len().context("measure", &path)?);
        match wal.reserve() {
            // The segment can also grow write by write.
            Err(error) if !error.is_storage_full() => Err(error),
            _ => Ok((wal, copy)),
        }
    }

    /// Durably saves the remainder as `<segment>.<offset>.<number>.broken`, a name that etcd ignores. Returns `None`
    /// if the disk is full, which must not prevent a start.
    fn keep_copy(&self, segment: SegmentName) -> Result<Option<PathBuf>, Error> {
        let (disk, dir) = (&*self.disk, &self.dir);
        let names = disk.list(dir).context("list", dir)?;
        let mut older: Vec<_> = names.iter().filter_map(|name| Some((copy_number(name)?, name))).collect();
        older.sort_unstable();
        let number = older.last().map_or(1, |(number, _)| number.saturating_add(1));
        let path = dir.join(format!("{segment}.{}.{number}.broken", self.opened.offset));
        let saved = disk.open(&path, OpenMode::Create).and_then(|copy| {
            copy.write_at(&self.remainder, 0)?;
            copy.sync_data()?;
            disk.sync_dir(dir)
        });
        if saved.as_ref().is_err_and(disk::is_full) {
            // The file may not have been created.
            disk.remove_file(&path).ok();
            return Ok(None);
        }
        saved.context("write", &path)?;
        for (_, name) in older.iter().rev().skip(COPIES_MAX - 1) {
            let path = dir.join(name);
            disk.remove_file(&path).context("remove", &path)?;
        }
        Ok(Some(path))
    }
}

fn last_of(segments: &VecDeque<OpenSegment>) -> OpenSegment {
    segments.back().expect("at least one segment was selected").clone()
}

/// Returns the number in the name of one of our copies. etcd's `<segment>.broken` has none.
fn copy_number(name: &Path) -> Option<u64> {
    let (rest, number) = name.to_str()?.strip_suffix(".broken")?.rsplit_once('.')?;
    let (segment, offset) = rest.rsplit_once('.')?;
    SegmentName::parse(Path::new(segment)).and(offset.parse::<u64>().ok()).and(number.parse().ok())
}

/// Writes the header of a last segment that lacks one. Our own writer never leaves such a segment.
fn write_header(
    path: &Path,
    file: &dyn File,
    crc: u32,
    metadata: &[u8],
    hard_state: &HardState,
) -> Result<(u64, u32), Error> {
    let mut encoder = Encoder::new(crc);
    encoder.crc_record();
    encoder.metadata(metadata);
    if !hard_state.is_empty() {
        encoder.state(hard_state);
    }
    file.write_at(encoder.bytes(), 0).context("write", path)?;
    file.sync_data().context("sync", path)?;
    Ok((encoder.bytes().len() as u64, encoder.crc()))
}
