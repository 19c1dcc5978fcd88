//! The file system interface of the WAL (`wal`) and the database file (`bolt`).
//!
//! Both use [`Disk`] and [`File`] instead of `std::fs`. The server passes [`RealDisk`]. Tests and the
//! simulator pass [`MemDisk`], which can inject errors and lose unsynced writes.

mod capacity;
mod mapping;
pub mod mem;
mod open_file;
mod parallel;
mod prefetch;
mod real;
pub mod syscall_filter;
mod tcp_counters;
mod uncached;
mod unreadable_page;

pub use capacity::Capacity;
pub use mem::MemDisk;
pub use parallel::on_all_cores;
pub use prefetch::prefetch_cache_lines;
pub use real::RealDisk;
pub use tcp_counters::{TcpCounters, tcp_counters};
pub use unreadable_page::{UnreadablePage, on_unreadable_page};

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The access and creation mode of [`Disk::open`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Must exist; writes are refused.
    ReadOnly,
    /// Like `ReadOnly`, but reads bypass the page cache, and so return what the device holds. On a file system that
    /// cannot do that, they are ordinary reads.
    Uncached,
    /// Must exist.
    ReadWrite,
    /// Created if absent (mode 0600), never truncated.
    Create,
    /// Created; fails if it exists.
    CreateNew,
}

/// A tree of directories. Renames and new names are durable only after [`Disk::sync_dir`].
pub trait Disk: Send + Sync + 'static {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>>;
    /// Creates the directory and its missing parents, mode 0700.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Returns the names directly inside `path`, sorted.
    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>>;
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Atomically replaces `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes an empty directory.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Returns the size of the file system that holds `path`, or `None` if it reports none.
    fn capacity(&self, _path: &Path) -> Option<Capacity> {
        None
    }
}

/// Creates a directory and its missing parents, and syncs each into its parent. Without that, a power cut
/// could lose the directory and all acknowledged writes in it.
pub fn make_dirs(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    let missing = missing_dirs(disk, path)?;
    disk.create_dir_all(path)?;
    missing.iter().try_for_each(|dir| disk.sync_dir(parent_of(dir)))
}

/// Returns the directories that [`make_dirs`] would create, deepest first.
pub fn missing_dirs(disk: &dyn Disk, path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut missing = Vec::new();
    for ancestor in path.ancestors().filter(|ancestor| !ancestor.as_os_str().is_empty()) {
        if disk.exists(ancestor)? {
            break;
        }
        missing.push(ancestor.to_path_buf());
    }
    Ok(missing)
}

/// Returns whether the error means a full disk or an exhausted disk quota.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns the parent directory, or `.` for a bare name.
pub fn parent_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// One open file. All positions are byte offsets; no method moves a cursor.
pub trait File: Send + Sync + 'static {
    fn len(&self) -> io::Result<u64>;
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Reads up to `buf.len()` bytes; fewer only at the end of the file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all of `buf`, extending the file if needed.
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()>;
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Reserves space and extends the file with zeros to `len` bytes; never shortens it. Syncing a write to
    /// reserved space is slower than syncing an overwrite.
    fn allocate(&self, len: u64) -> io::Result<()> {
        if self.len()? < len { self.set_len(len) } else { Ok(()) }
    }
    /// Flushes the data and the metadata needed to read it (`fdatasync`). After an error, any write since the
    /// last successful sync may be lost: the caller must stop, not retry.
    ///
    /// The WAL calls this instead of writing with `O_DIRECT | O_DSYNC`. Those flags halve the CPU time of a
    /// small synced write but gain only a few percent of throughput. Many layers between a program and its
    /// disk, such as FUSE file systems and power-cut simulators, honour only explicit syncs.
    fn sync_data(&self) -> io::Result<()>;
    /// Syncs the file and drops its first `len` bytes from the page cache, so that reads return the disk's
    /// content. The file must not be mapped yet.
    ///
    /// Recovery needs both steps. The previous process may have exited with unsynced writes. Or its sync may
    /// have failed, after which Linux keeps the unwritten pages cached and marks them clean.
    fn sync_and_drop_cache(&self, len: u64) -> io::Result<()>;
    /// Drops a range from the page cache, as far as the kernel agrees. It keeps pages that are unsynced, locked or in
    /// a page table: see [`Mapping::release`].
    fn drop_cache(&self, _range: Range<u64>) {}
    /// Takes the whole-file lock (`flock`) that bbolt takes on the database, or fails at once with
    /// `WouldBlock`. It is held until the last reference to this open file goes.
    fn try_lock(&self, kind: LockKind) -> io::Result<()>;
    /// Takes the open-file-description record lock that etcd takes on log segments, or fails at once with
    /// `WouldBlock`; `flock` where the system has no such locks, as etcd does. Held like [`File::try_lock`].
    fn try_record_lock(&self, kind: LockKind) -> io::Result<()> {
        self.try_lock(kind)
    }
    /// Maps the file once, for reading, into `reserve_bytes` of address space. The mapping sees later
    /// writes and growth; it is never moved.
    fn map(&self, reserve_bytes: u64) -> io::Result<Arc<dyn Mapping>>;
    /// Returns the limit in bytes that all mappings and the heap share (`RLIMIT_AS`), if there is one.
    fn address_space_limit(&self) -> Option<u64> {
        None
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockKind {
    Shared,
    Exclusive,
}

/// A view of a whole file that stays at one address for its life.
pub trait Mapping: Send + Sync + 'static {
    /// Returns the bytes at `offset..offset + len`. The range must lie within the file and must not be
    /// written while the slice lives. The B+tree's copy-on-write guarantees that.
    fn bytes(&self, offset: u64, len: usize) -> &[u8];

    /// Starts reading a range of bytes into the page cache, without waiting for it. This affects only speed,
    /// and the default suits in-memory files.
    fn prefetch(&self, _range: Range<u64>) {}

    /// Removes a range from the page tables, so that [`File::drop_cache`] can drop it. The range stays readable.
    fn release(&self, _range: Range<u64>) {}

    /// Locks each page in RAM once it is read. The default does nothing, which suits in-memory files.
    ///
    /// # Errors
    /// Fails if `RLIMIT_MEMLOCK` is smaller than the reservation.
    fn lock_memory(&self) -> io::Result<()> {
        Ok(())
    }
}
