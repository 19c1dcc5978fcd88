//! [`Disk`] and [`File`] on the operating system's file system.

use std::fs;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Advice, fadvise};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use crate::mapping::Reservation;
use crate::open_file::{self, OpenFile};
use crate::{Capacity, Disk, File, LockKind, Mapping, OpenMode, uncached};

/// The machine's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let mut options = fs::OpenOptions::new();
        options.read(true).mode(0o600);
        match mode {
            OpenMode::ReadOnly | OpenMode::Uncached => &mut options,
            OpenMode::ReadWrite => options.write(true),
            OpenMode::Create => options.write(true).create(true),
            OpenMode::CreateNew => options.write(true).create_new(true),
        };
        let file = options.open(path)?;
        let is_uncached = mode == OpenMode::Uncached && uncached::enable(&file);
        Ok(Arc::new(RealFile { file: Arc::new(OpenFile::new(file)), is_uncached }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut names = fs::read_dir(path)?
            .map(|entry| Ok(PathBuf::from(entry?.file_name())))
            .collect::<io::Result<Vec<_>>>()?;
        names.sort_unstable();
        Ok(names)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let replaced = open_to_free(to);
        fs::rename(from, to)?;
        drop(replaced);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let removed = open_to_free(path);
        fs::remove_file(path)?;
        drop(removed);
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        fs::File::open(path)?.sync_all()
    }

    fn capacity(&self, path: &Path) -> Option<Capacity> {
        rustix::fs::statvfs(path).ok().and_then(Capacity::of)
    }
}

/// Opens a file that is about to be unlinked, so that [`OpenFile`] frees it gradually. Returns `None` if it
/// cannot be opened; its space is then freed at once.
fn open_to_free(path: &Path) -> Option<OpenFile> {
    let is_file = fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_file());
    let opened = is_file.then(|| fs::File::options().write(true).open(path).ok()).flatten();
    opened.map(OpenFile::new)
}

struct RealFile {
    file: Arc<OpenFile>,
    is_uncached: bool,
}

impl File for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buf.len() {
            let (rest, at) = (&mut buf[filled..], offset + filled as u64);
            match if self.is_uncached {
                uncached::read_at(&self.file, rest, at)
            } else {
                self.file.read_at(rest, at)
            } {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(buf, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let present = self.len()?;
        if present >= len {
            return Ok(());
        }
        let reserve = || fallocate(&self.file, present, len - present);
        // A signal or a pause of the machine may interrupt the call, which is not a disk error.
        match rustix::io::retry_on_intr(reserve) {
            Ok(()) => Ok(()),
            // Some file systems cannot reserve; a longer, sparse file serves as well.
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => self.set_len(len),
            Err(error) => Err(error.into()),
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_and_drop_cache(&self, len: u64) -> io::Result<()> {
        self.file.sync_data()?;
        evict(&self.file, 0..len);
        Ok(())
    }

    fn drop_cache(&self, range: Range<u64>) {
        evict(&self.file, range);
    }

    fn try_lock(&self, kind: LockKind) -> io::Result<()> {
        let locked = match kind {
            LockKind::Shared => self.file.try_lock_shared(),
            LockKind::Exclusive => self.file.try_lock(),
        };
        locked.map_err(io::Error::from)
    }

    fn try_record_lock(&self, kind: LockKind) -> io::Result<()> {
        match set_record_lock(&self.file, kind) {
            // Linux before 3.15 and some network file systems have no such locks; etcd falls back likewise.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => self.try_lock(kind),
            other => other,
        }
    }

    fn map(&self, reserve_bytes: u64) -> io::Result<Arc<dyn Mapping>> {
        let reservation = Reservation::new(&self.file, reserve_bytes)?;
        Ok(Arc::new(RealMapping { reservation: Some(reservation), file: self.file.clone() }))
    }

    fn address_space_limit(&self) -> Option<u64> {
        getrlimit(Resource::As).current
    }
}

struct RealMapping {
    /// `None` only during the drop.
    reservation: Option<Reservation>,
    file: Arc<OpenFile>,
}

impl RealMapping {
    fn reservation(&self) -> &Reservation {
        self.reservation.as_ref().expect("the mapping is not dropped")
    }
}

impl Drop for RealMapping {
    fn drop(&mut self) {
        if let Some(reservation) = self.reservation.take() {
            open_file::unmap(reservation, &self.file);
        }
    }
}

impl Mapping for RealMapping {
    fn bytes(&self, offset: u64, len: usize) -> &[u8] {
        self.reservation().bytes(offset, len)
    }

    fn prefetch(&self, range: Range<u64>) {
        self.reservation().start_reading(range);
    }

    fn release(&self, range: Range<u64>) {
        self.reservation().clear_page_tables(range);
    }

    fn lock_memory(&self) -> io::Result<()> {
        self.reservation().lock_memory()
    }
}

/// Ignores errors: file systems that do not support this advice keep all data in memory anyway.
fn evict(file: &fs::File, range: Range<u64>) {
    if let Some(len) = NonZeroU64::new(range.end.saturating_sub(range.start)) {
        let _ = fadvise(file, range.start, Some(len), Advice::DontNeed);
    }
}

/// Reserves space through libc, like every other write. rustix makes the system call itself, which bypasses the
/// preloaded library that `testing/chaos` simulates a full disk with.
fn fallocate(file: &fs::File, offset: u64, len: u64) -> Result<(), Errno> {
    // SAFETY: the descriptor is open for the call, which takes no pointers.
    match unsafe { libc::fallocate64(file.as_raw_fd(), 0, offset.cast_signed(), len.cast_signed()) } {
        0 => Ok(()),
        _ => Err(Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO)),
    }
}

/// Locks the whole file with `F_OFD_SETLK`. rustix offers only per-process locks, which a second open of the
/// file in this process would share, and would release when closed.
fn set_record_lock(file: &fs::File, kind: LockKind) -> io::Result<()> {
    let lock_type = match kind {
        LockKind::Shared => libc::F_RDLCK,
        LockKind::Exclusive => libc::F_WRLCK,
    };
    let lock = libc::flock {
        l_type: lock_type as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: 0,
        l_len: 0, // to the end, wherever that is
        l_pid: 0, // must be 0 for this kind
    };
    // SAFETY: the descriptor is open for the call, and `lock` is a whole, initialised struct that outlives it.
    let answer = unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &raw const lock) };
    if answer == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        Some(libc::EACCES | libc::EAGAIN) => Err(io::ErrorKind::WouldBlock.into()),
        _ => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_lock_keeps_others_out_until_the_file_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.wal");
        let first = RealDisk.open(&path, OpenMode::Create).unwrap();
        let second = RealDisk.open(&path, OpenMode::ReadWrite).unwrap();
        first.try_record_lock(LockKind::Exclusive).unwrap();
        let refused = second.try_record_lock(LockKind::Exclusive).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::WouldBlock);
        drop(first);
        second.try_record_lock(LockKind::Exclusive).unwrap();
    }

    #[test]
    fn a_whole_file_lock_is_shared_or_exclusive() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let first = RealDisk.open(&path, OpenMode::Create).unwrap();
        let second = RealDisk.open(&path, OpenMode::ReadOnly).unwrap();
        first.try_lock(LockKind::Shared).unwrap();
        second.try_lock(LockKind::Shared).unwrap();
        assert_eq!(first.try_lock(LockKind::Exclusive).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }

    #[test]
    fn a_mapping_sees_later_writes_and_growth() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.open(&dir.path().join("db"), OpenMode::CreateNew).unwrap();
        file.write_at(b"one", 0).unwrap();
        let mapping = file.map(1 << 30).unwrap();
        assert_eq!(mapping.bytes(0, 3), b"one");
        file.allocate(10_000).unwrap();
        file.write_at(b"two", 9_000).unwrap();
        assert_eq!(mapping.bytes(9_000, 3), b"two");
        assert_eq!(file.len().unwrap(), 10_000);
    }

    #[test]
    fn advice_changes_no_content_and_accepts_any_range() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.open(&dir.path().join("db"), OpenMode::CreateNew).unwrap();
        file.write_at(b"one", 0).unwrap();
        file.set_len(16 << 20).unwrap();
        let mapping = file.map(32 << 20).unwrap();
        for range in [0..0, 1..2, 5..u64::MAX, 1 << 40..1 << 41] {
            mapping.prefetch(range);
        }
        assert_eq!(mapping.bytes(0, 3), b"one");
    }

    #[test]
    fn names_are_listed_alone_and_sorted_and_renames_replace() {
        let dir = tempfile::tempdir().unwrap();
        let inner = dir.path().join("x/y");
        RealDisk.create_dir_all(&inner).unwrap();
        for name in ["b", "a", "c"] {
            RealDisk
                .open(&inner.join(name), OpenMode::CreateNew)
                .unwrap()
                .write_at(name.as_bytes(), 0)
                .unwrap();
        }
        RealDisk.rename(&inner.join("c"), &inner.join("a")).unwrap();
        RealDisk.sync_dir(&inner).unwrap();
        assert_eq!(RealDisk.list(&inner).unwrap(), ["a", "b"].map(PathBuf::from));
        let mut byte = [0; 4];
        let file = RealDisk.open(&inner.join("a"), OpenMode::ReadOnly).unwrap();
        assert_eq!(file.read_at(&mut byte, 0).unwrap(), 1);
        assert_eq!(byte[0], b'c');
    }
}
