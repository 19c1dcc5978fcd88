//! Reserves disk space ahead of the log's end, and prepares the next segment before the current one is full.

use std::path::PathBuf;
use std::sync::Arc;

use disk::{Disk, File, OpenMode};

use crate::directory::unfinished_path;
use crate::error::{Context, Error};
use crate::wal::{Options, Wal};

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
    /// Between a half and one [`Options::step_bytes`] of the current segment.
    Steps,
    /// A segment takes space as it is written.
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
    /// Reserves space in the current segment, if [`Reserving`] asks for more than is left. Call this between syncs. The
    /// log stays usable after an error.
    pub fn reserve(&mut self) -> Result<(), Error> {
        let (segment_bytes, step_bytes) = (self.options.segment_bytes, self.options.step_bytes());
        let wanted = match self.reserving {
            Reserving::Segments => segment_bytes,
            Reserving::Steps if self.tail_room_bytes() < step_bytes / 2 => {
                segment_bytes.min(self.offset + step_bytes)
            }
            Reserving::Steps | Reserving::Nothing => 0,
        };
        if wanted <= self.reserved_to {
            return Ok(());
        }
        let (name, file) = self.tail_segment();
        if let Err(error) = file.allocate(wanted) {
            // Release a partial reservation.
            file.set_len(self.reserved_to).ok();
            return Err(error).context("allocate", &name.path_in(&self.dir));
        }
        self.reserved_to = wanted;
        Ok(())
    }

    /// Starts preparing the next segment. Returns `None` if one is ready or in progress, or if the log does not reserve
    /// whole segments. Preparation is optional: without it, the log zeroes its space while appending.
    pub fn start_preparation(&mut self) -> Result<Option<Preparation>, Error> {
        if self.reserving != Reserving::Segments || !matches!(self.next, Next::None) {
            return Ok(None);
        }
        let preparation = self.create_next_file()?;
        if let Err(error) = preparation.file.allocate(self.options.segment_bytes) {
            // Release a partial reservation.
            self.disk.remove_file(&preparation.path).ok();
            return Err(error).context("allocate", &preparation.path);
        }
        self.next = Next::UnderWay;
        Ok(Some(preparation))
    }

    /// Sets how much space is reserved from now on. Only [`Reserving::Segments`] keeps a spare segment that is ready.
    pub fn set_reserving(&mut self, reserving: Reserving) -> Result<(), Error> {
        if std::mem::replace(&mut self.reserving, reserving) == Reserving::Segments {
            self.uncache_zeros_when_quiet();
        }
        match std::mem::take(&mut self.next) {
            Next::Ready(spare) if reserving != Reserving::Segments => return spare.discard(&*self.disk),
            other => self.next = other,
        }
        Ok(())
    }

    pub fn options(&self) -> Options {
        self.options
    }

    /// Returns the disk space that the spare segment holds.
    pub fn spare_bytes(&self) -> u64 {
        if matches!(self.next, Next::None) { 0 } else { self.options.segment_bytes }
    }

    /// Returns the reserved space that is left in the current segment.
    pub fn tail_room_bytes(&self) -> u64 {
        self.reserved_to - self.offset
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

    /// Creates an empty file for the next segment.
    pub(crate) fn create_next_file(&self) -> Result<Preparation, Error> {
        // Try several names: a preparation may be in progress while `cut` needs a file at once.
        for number in 0..3 {
            let path = unfinished_path(&self.dir, number);
            match self.disk.open(&path, OpenMode::CreateNew) {
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                opened => {
                    let file = opened.context("create", &path)?;
                    let segment_bytes = self.options.segment_bytes;
                    return Ok(Preparation { file, path, zeroed_to: 0, segment_bytes });
                }
            }
        }
        let source = std::io::ErrorKind::AlreadyExists.into();
        Err(Error::Io { action: "create", path: unfinished_path(&self.dir, 2), source })
    }
}
