//! The writer of the log.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use disk::{Disk, File, LockKind, OpenMode};
use raft::{Entry, HardState, Index};

use crate::check::SyncedEnd;
use crate::directory::{check_vacant, remove_unfinished, sync_names, unfinished_path};
use crate::error::{Context, Error};
use crate::name::SegmentName;
use crate::prepare::{Next, Reserving};
use crate::read::OpenSegment;
use crate::record::{Encoder, SnapshotRecord};

/// The usual unit of the page cache.
const PAGE_BYTES: u64 = 4096;

/// Sizes that tests make small; members use the default.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The sync that brings a segment to this size starts the next one. Must be a multiple of 8, because a
    /// shorter remainder at the end of a segment would look like a torn record.
    pub segment_bytes: u64,
    /// Zeros appended to a write that reaches reserved but unwritten space. Later syncs in that range need
    /// not update the file's extent map, and syncing 64 KiB costs little more than syncing 4 KiB.
    pub zero_ahead_bytes: u64,
}

impl Options {
    /// Returns how much space a quiet log reserves at a time.
    pub fn step_bytes(&self) -> u64 {
        (self.segment_bytes / 8).next_multiple_of(8)
    }
}

impl Default for Options {
    fn default() -> Options {
        Options { segment_bytes: 64_000_000, zero_ahead_bytes: 64 << 10 }
    }
}

/// A log open for appending. Dropping it unlocks its segments and loses unsynced records, as a crash would.
/// [`Wal::close`] syncs first.
pub struct Wal {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) options: Options,
    /// Written at the head of every segment, the same bytes in all.
    metadata: Bytes,
    /// The last hard state appended or recovered. Repeated in the next segment's header.
    hard_state: HardState,
    /// Index of the last entry or snapshot. Determines the next segment's name.
    last_index: Index,
    /// The segments kept locked, oldest first. Never empty: the last is the one written to.
    pub(crate) held: VecDeque<OpenSegment>,
    /// Where the next write goes. Multiple of 8.
    pub(crate) offset: u64,
    /// The last segment is known to be written, not just reserved, up to this offset.
    zeroed_to: u64,
    /// Records appended since the last sync.
    encoder: Encoder,
    must_sync: bool,
    pub(crate) next: Next,
    /// The length of the last segment's file. Its space is reserved, which is assumed of a segment that was found at
    /// the start.
    pub(crate) reserved_to: u64,
    pub(crate) reserving: Reserving,
    /// A write or sync failed, so the content of the last segment is unknown.
    failed: bool,
}

/// The initial state of a [`Wal`], after creation or recovery.
pub(crate) struct Opened {
    pub(crate) metadata: Bytes,
    pub(crate) hard_state: HardState,
    pub(crate) last_index: Index,
    pub(crate) held: VecDeque<OpenSegment>,
    pub(crate) offset: u64,
    pub(crate) crc: u32,
}

impl Wal {
    /// Creates a log in `dir`, which must pass [`check_vacant`]. The log is durable when this returns. The first
    /// segment is renamed into place after its header is synced, so an interrupted attempt leaves no segment.
    ///
    /// `metadata` is etcd's `walpb.Metadata{NodeID, ClusterID}`, encoded; it never changes afterwards.
    pub fn create(disk: Arc<dyn Disk>, dir: &Path, metadata: Bytes, options: Options) -> Result<Wal, Error> {
        check_vacant(&*disk, dir)?;
        disk::make_dirs(&*disk, dir).context("create", dir)?;
        let path = unfinished_path(dir, 0);
        let file = disk.open(&path, OpenMode::Create).context("create", &path)?;
        lock(&*file, &path)?;
        // Another process may have created the log before this one took the lock.
        check_vacant(&*disk, dir)?;
        file.set_len(0).context("shorten", &path)?;
        let mut wal = Wal::new(
            disk,
            dir,
            options,
            Opened {
                metadata,
                hard_state: HardState::default(),
                last_index: Index::ZERO,
                held: VecDeque::from([(SegmentName::FIRST, file)]),
                offset: 0,
                crc: 0,
            },
        );
        wal.reserve()?;
        wal.encoder.crc_record();
        wal.encoder.metadata(&wal.metadata);
        wal.encoder.snapshot(&SnapshotRecord::ZERO);
        wal.write_out()?;

        let first = SegmentName::FIRST.path_in(dir);
        wal.disk.rename(&path, &first).context("rename to", &first)?;
        remove_unfinished(&*wal.disk, dir)?;
        sync_names(&*wal.disk, dir)?;
        Ok(wal)
    }

    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path, options: Options, opened: Opened) -> Wal {
        assert!(!opened.held.is_empty(), "a log has a segment to write to");
        assert!(options.segment_bytes.is_multiple_of(8), "{} bytes a segment", options.segment_bytes);
        assert!(opened.offset.is_multiple_of(8), "records end at multiples of 8, not at {}", opened.offset);
        Wal {
            disk,
            dir: dir.to_path_buf(),
            options,
            metadata: opened.metadata,
            hard_state: opened.hard_state,
            last_index: opened.last_index,
            held: opened.held,
            offset: opened.offset,
            zeroed_to: opened.offset,
            encoder: Encoder::new(opened.crc),
            must_sync: false,
            next: Next::None,
            reserved_to: opened.offset,
            reserving: Reserving::Steps,
            failed: false,
        }
    }

    /// Buffers the entries, then the hard state. Nothing is written until [`Wal::sync`].
    ///
    /// The entries must be contiguous. The first must replace an existing entry or directly follow the last.
    pub fn append(&mut self, hard_state: Option<&HardState>, entries: &[Entry]) -> Result<(), Error> {
        if self.failed {
            return Err(Error::Failed);
        }
        for entry in entries {
            assert!(
                entry.index <= self.last_index.next(),
                "entry {} leaves a gap after {}: the log could not be read again",
                entry.index,
                self.last_index
            );
            self.encoder.entry(entry);
            self.last_index = entry.index;
        }
        self.must_sync |= !entries.is_empty();
        if let Some(state) = hard_state.filter(|state| !state.is_empty()) {
            self.must_sync |= state.term != self.hard_state.term || state.vote != self.hard_state.vote;
            self.encoder.state(state);
            self.hard_state = *state;
        }
        Ok(())
    }

    /// Returns whether an entry, a new term or a new vote is buffered. A commit index alone can wait for the
    /// next batch.
    pub fn must_sync(&self) -> bool {
        self.must_sync
    }

    /// Returns the size of the buffered records.
    pub fn waiting_bytes(&self) -> usize {
        self.encoder.bytes().len()
    }

    /// Makes everything appended so far durable, with one write and one flush; begins the next segment when
    /// this one is full. After an error the log refuses further use.
    pub fn sync(&mut self) -> Result<(), Error> {
        if self.failed {
            return Err(Error::Failed);
        }
        if self.encoder.bytes().is_empty() {
            return Ok(());
        }
        let mut result = self.write_out();
        if result.is_ok() && self.offset >= self.options.segment_bytes {
            result = self.cut();
        }
        self.failed = result.is_err();
        result
    }

    /// Writes the buffered records without waiting for the disk, so that they outlive the process, but maybe not a power
    /// cut. They stay buffered for the next [`Wal::sync`]. Syncs at once if they reach space that was never written.
    pub fn write_unsynced(&mut self) -> Result<(), Error> {
        if self.failed || self.offset + self.waiting_bytes() as u64 > self.zeroed_to {
            return self.sync();
        }
        if self.waiting_bytes() == 0 {
            return Ok(());
        }
        self.write_buffer().inspect_err(|_| self.failed = true)
    }

    /// Appends a snapshot record and syncs. The caller must first sync the database file at that consistent
    /// index or, for a received snapshot, the received file.
    pub fn save_snapshot(&mut self, snapshot: &SnapshotRecord) -> Result<(), Error> {
        if self.failed {
            return Err(Error::Failed);
        }
        assert!(
            snapshot.index == Index::ZERO || snapshot.conf_state.is_some(),
            "the snapshot record at {} needs its conf state: etcd rejects it otherwise",
            snapshot.index
        );
        self.encoder.snapshot(snapshot);
        // A received snapshot replaces the log, and entries continue after it.
        self.last_index = self.last_index.max(snapshot.index);
        self.sync()
    }

    /// Syncs, and begins the next segment if `segment` is the one being written. After an error the log refuses
    /// further use.
    pub fn leave_segment(&mut self, segment: SegmentName) -> Result<(), Error> {
        if self.tail() == segment {
            self.sync()?;
        }
        // The sync may have filled the segment, and begun the next one.
        if self.tail() != segment {
            return Ok(());
        }
        self.cut().inspect_err(|_| self.failed = true)
    }

    /// Unlocks the segments that hold only entries before `index`, so that [`Wal::purge`] can remove them.
    /// Keeps one more than necessary, as etcd does.
    pub fn release_to(&mut self, index: Index) {
        let reaching = self.held.iter().position(|(name, _)| name.first_index >= index);
        // Keep the last segment that starts before `index`, and all later ones.
        let release = reaching.map_or(self.held.len() - 1, |at| at.saturating_sub(1));
        self.held.drain(..release);
        assert!(!self.held.is_empty(), "the tail is never released");
    }

    /// Syncs the buffered records, removes the prepared segment and releases the locks.
    pub fn close(mut self) -> Result<(), Error> {
        self.sync()?;
        if let Next::Ready(ready) = std::mem::replace(&mut self.next, Next::None) {
            ready.discard(&*self.disk)?;
        }
        Ok(())
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn metadata(&self) -> &Bytes {
        &self.metadata
    }

    /// Returns the last hard state appended or recovered.
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Returns the index of the last entry or snapshot.
    pub fn last_index(&self) -> Index {
        self.last_index
    }

    /// Returns the name of the segment being written.
    pub fn tail(&self) -> SegmentName {
        self.tail_segment().0
    }

    pub fn synced_end(&self) -> SyncedEnd {
        SyncedEnd { segment: self.tail(), offset: self.offset }
    }

    pub(crate) fn tail_segment(&self) -> &OpenSegment {
        self.held.back().expect("a log always holds its tail")
    }

    /// Returns how far to pad a write with zeros, if its records reach up to `end`.
    fn end_with_zeros(&self, end: u64) -> u64 {
        if end > self.zeroed_to {
            // A file that ends within a length field would look torn.
            (end + self.options.zero_ahead_bytes).next_multiple_of(8).min(self.options.segment_bytes).max(end)
        } else if end > self.offset.next_multiple_of(PAGE_BYTES) {
            // The zeros of a new page may have left the page cache. A partial write would wait for them to be read.
            end.next_multiple_of(PAGE_BYTES).min(self.zeroed_to)
        } else {
            end
        }
    }

    fn write_out(&mut self) -> Result<(), Error> {
        let end = self.offset + self.encoder.bytes().len() as u64;
        let written_to = self.end_with_zeros(end);
        self.encoder.bytes_mut().resize((written_to - self.offset) as usize, 0);
        self.write_buffer()?;
        let (name, file) = self.tail_segment();
        file.sync_data().or_else(|error| Err(error).context("sync", &name.path_in(&self.dir)))?;
        self.encoder.clear();
        self.offset = end;
        if written_to > self.zeroed_to {
            self.zeroed_to = written_to;
            self.uncache_zeros_when_quiet();
        }
        self.reserved_to = self.reserved_to.max(written_to);
        self.must_sync = false;
        Ok(())
    }

    /// Drops the zeros after the last record from the page cache. Linux caches a large write in large pieces. A small
    /// write then dirties a whole piece, which some file systems write out whole.
    pub(crate) fn uncache_zeros_when_quiet(&self) {
        if self.reserving != Reserving::Segments {
            self.tail_segment().1.drop_cache(
                self.offset.next_multiple_of(PAGE_BYTES)..self.zeroed_to.next_multiple_of(PAGE_BYTES),
            );
        }
    }

    fn write_buffer(&self) -> Result<(), Error> {
        let (name, file) = self.tail_segment();
        let Err(error) = file.write_at(self.encoder.bytes(), self.offset) else { return Ok(()) };
        // A full disk may have stored half a record, which the next start would report as corruption. Try
        // to overwrite it with zeros, so that the log ends before it.
        file.write_at(&vec![0; self.encoder.bytes().len()], self.offset).ok();
        Err(error).context("write", &name.path_in(&self.dir))
    }

    /// Starts the next segment: syncs its header, renames it into place and syncs the directory. After a
    /// crash the new segment is either absent or has a complete header.
    fn cut(&mut self) -> Result<(), Error> {
        assert!(self.encoder.bytes().is_empty(), "a segment is finished only when all of it is written");
        let (old, old_file) = self.tail_segment();
        let (old, old_path) = (*old, old.path_in(&self.dir));
        // No sync is needed: if the truncation is lost, the zeros after the last record end the segment.
        old_file.set_len(self.offset).context("shorten", &old_path)?;

        let name = SegmentName { sequence: old.sequence + 1, first_index: self.last_index.next() };
        let (file, made_as, zeroed_to) = self.take_next_file()?;
        lock(&*file, &made_as)?;
        self.encoder.crc_record();
        self.encoder.metadata(&self.metadata);
        if !self.hard_state.is_empty() {
            self.encoder.state(&self.hard_state);
        }
        file.write_at(self.encoder.bytes(), 0).context("write", &made_as)?;
        file.sync_data().context("sync", &made_as)?;
        let path = name.path_in(&self.dir);
        self.disk.rename(&made_as, &path).context("rename to", &path)?;
        self.disk.sync_dir(&self.dir).context("sync", &self.dir)?;

        self.offset = self.encoder.bytes().len() as u64;
        self.zeroed_to = zeroed_to.max(self.offset);
        self.reserved_to = self.zeroed_to;
        self.encoder.clear();
        self.held.push_back((name, file));
        Ok(())
    }

    fn take_next_file(&mut self) -> Result<(Arc<dyn File>, PathBuf, u64), Error> {
        match std::mem::replace(&mut self.next, Next::None) {
            Next::Ready(ready) => return Ok(ready.into_file()),
            other => self.next = other,
        }
        Ok(self.create_next_file()?.into_file())
    }
}

/// Takes etcd's lock on a segment. Returns [`Error::Locked`] if it is already held.
pub(crate) fn lock(file: &dyn File, path: &Path) -> Result<(), Error> {
    match file.try_record_lock(LockKind::Exclusive) {
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
            Err(Error::Locked { path: path.to_path_buf() })
        }
        other => other.context("lock", path),
    }
}
