//! Preallocates the next segment before the current one is full.

use std::path::PathBuf;
use std::sync::Arc;

use disk::{Disk, File, OpenMode};

use crate::directory::unfinished_path;
use crate::error::{Context, Error};
use crate::wal::Wal;

/// Bytes written and synced per step. Small, so that a concurrent WAL sync is barely delayed.
const STEP_BYTES: u64 = 1 << 20;

/// The file that will be the next segment.
#[derive(Default)]
pub(crate) enum Next {
    #[default]
    None,
    /// Handed out by [`Wal::start_preparation`].
    UnderWay,
    Ready(Preparation),
}

/// Whether the log takes disk space before it needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reserving {
    /// The whole current segment, and from its middle on a spare one.
    Segments,
    /// A new segment is a sparse file, which takes space as it is written.
    Nothing,
}

/// A file being filled with zeros to become the next segment. Call [`Preparation::step`] on any thread until
/// it is done, then pass it to [`Wal::finish_preparation`].
///
/// The file is called `next-<n>.tmp`; etcd leaves such names alone (it reuses `0.tmp` and `1.tmp` as they are).
#[must_use = "a preparation that is not stepped and handed back only wastes a file"]
pub struct Preparation {
    pub(crate) file: Arc<dyn File>,
    pub(crate) path: PathBuf,
    zeroed_to: u64,
    segment_bytes: u64,
}

impl Preparation {
    /// Writes and syncs the next 1 MiB of zeros. Returns true once the file is complete.
    pub fn step(&mut self) -> Result<bool, Error> {
        if !self.is_done() {
            let len = STEP_BYTES.min(self.segment_bytes - self.zeroed_to);
            let zeros = vec![0; len as usize];
            self.file.write_at(&zeros, self.zeroed_to).context("write", &self.path)?;
            self.file.sync_data().context("sync", &self.path)?;
            self.zeroed_to += len;
        }
        Ok(self.is_done())
    }

    pub fn is_done(&self) -> bool {
        self.zeroed_to >= self.segment_bytes
    }

    pub(crate) fn discard(self, disk: &dyn Disk) -> Result<(), Error> {
        // A large file that is only removed returns its space slowly.
        self.file.set_len(0).context("shorten", &self.path)?;
        disk.remove_file(&self.path).context("remove", &self.path)
    }

    pub(crate) fn into_file(self) -> (Arc<dyn File>, PathBuf, u64) {
        (self.file, self.path, self.zeroed_to)
    }
}

impl Wal {
    /// Starts preparing the next segment. Returns `None` if one is ready or in progress, or if the log
    /// reserves nothing. Preparation is optional: without it, the log reserves the space and zeroes it while appending.
    pub fn start_preparation(&mut self) -> Result<Option<Preparation>, Error> {
        match self.next {
            Next::UnderWay | Next::Ready(_) => Ok(None),
            Next::None if self.reserving == Reserving::Nothing => Ok(None),
            Next::None => {
                let preparation = self.begin_next_file(Reserving::Segments)?;
                self.next = Next::UnderWay;
                Ok(Some(preparation))
            }
        }
    }

    /// Sets whether space is reserved from now on. [`Reserving::Nothing`] removes a spare segment that is ready.
    pub fn set_reserving(&mut self, reserving: Reserving) -> Result<(), Error> {
        self.reserving = reserving;
        match std::mem::take(&mut self.next) {
            Next::Ready(spare) if reserving == Reserving::Nothing => return spare.discard(&*self.disk),
            other => self.next = other,
        }
        Ok(())
    }

    pub fn segment_bytes(&self) -> u64 {
        self.options.segment_bytes
    }

    /// Returns the disk space that the spare segment holds.
    pub fn spare_bytes(&self) -> u64 {
        if matches!(self.next, Next::None) { 0 } else { self.options.segment_bytes }
    }

    /// Returns the reserved space that is left in the current segment.
    pub fn tail_room_bytes(&self) -> u64 {
        if self.is_tail_reserved { self.options.segment_bytes.saturating_sub(self.offset) } else { 0 }
    }

    /// Returns whether it is time to prepare the next segment. Doing so earlier would waste work in
    /// short-lived members, which rarely fill one.
    pub fn is_half_full(&self) -> bool {
        self.offset >= self.options.segment_bytes / 2
    }

    /// Keeps a completed file as the next segment. Removes it if it is incomplete or another is ready.
    pub fn finish_preparation(&mut self, preparation: Preparation) -> Result<(), Error> {
        if preparation.is_done() && !matches!(self.next, Next::Ready(_)) {
            self.next = Next::Ready(preparation);
            return Ok(());
        }
        if matches!(self.next, Next::UnderWay) {
            self.next = Next::None;
        }
        preparation.discard(&*self.disk)
    }

    /// Creates a file of a segment's length. Removes it if that fails, to release any partial reservation.
    pub(crate) fn begin_next_file(&self, reserving: Reserving) -> Result<Preparation, Error> {
        // Try several names: a preparation may be in progress while `cut` needs a file at once.
        for number in 0..3 {
            let path = unfinished_path(&self.dir, number);
            match self.disk.open(&path, OpenMode::CreateNew) {
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                opened => {
                    let file = opened.context("create", &path)?;
                    let segment_bytes = self.options.segment_bytes;
                    let sized = match reserving {
                        Reserving::Segments => file.allocate(segment_bytes),
                        Reserving::Nothing => file.set_len(segment_bytes),
                    };
                    if let Err(error) = sized {
                        self.disk.remove_file(&path).ok();
                        return Err(error).context("allocate", &path);
                    }
                    return Ok(Preparation { file, path, zeroed_to: 0, segment_bytes });
                }
            }
        }
        let source = std::io::ErrorKind::AlreadyExists.into();
        Err(Error::Io { action: "create", path: unfinished_path(&self.dir, 2), source })
    }
}
