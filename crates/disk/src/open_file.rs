//! Unmaps and frees large deleted files gradually.

use std::fs;
use std::io;
use std::ops::Deref;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crate::mapping::Reservation;

/// Files up to this size are freed at once.
const SMALL_BYTES: u64 = 16 << 20;

/// Bytes truncated per step, and the pause between steps. A sync of the WAL may queue after the discard of a step.
const STEP_BYTES: u64 = 2 << 20;
const PAUSE: Duration = Duration::from_millis(5);

/// The pause between two steps of unmapping.
const UNMAP_PAUSE: Duration = Duration::from_millis(1);

/// Delay before the first step. A replaced file must not be truncated until the rename is durable.
const INITIAL_DELAY: Duration = Duration::from_secs(1);

/// An open file that is truncated in steps when dropped, if it is large, deleted and not open elsewhere.
/// Freeing hundreds of MiB at once delays the next sync of every file on the file system, including the WAL,
/// by tens of milliseconds.
pub(crate) struct OpenFile(fs::File);

impl OpenFile {
    pub(crate) fn new(file: fs::File) -> OpenFile {
        OpenFile(file)
    }
}

impl Deref for OpenFile {
    type Target = fs::File;

    fn deref(&self) -> &fs::File {
        &self.0
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let Ok(Some(len)) = len_if_reclaimable(&self.0) else { return };
        let Ok(file) = self.0.try_clone() else { return };
        // If no thread can be started, closing the file frees the space at once.
        thread::Builder::new().name("free".to_owned()).spawn(move || free(&file, len)).ok();
    }
}

/// Unmaps `file`; in steps and on another thread if it is large and deleted. Unmapping takes about 0.1 s per GiB,
/// and any request may hold the last reference to a replaced database file.
pub(crate) fn unmap(reservation: Reservation, file: &Arc<OpenFile>) {
    let len = match file.metadata() {
        Ok(metadata) if metadata.nlink() == 0 && metadata.len() > SMALL_BYTES => metadata.len(),
        _ => return,
    };
    let file = file.clone();
    let in_steps = move || {
        for start in (0..len).step_by(STEP_BYTES as usize) {
            reservation.clear_page_tables(start..start + STEP_BYTES);
            thread::sleep(UNMAP_PAUSE);
        }
        // A mapped file must not be truncated.
        drop(reservation);
        drop(file);
    };
    // If no thread can be started, dropping the closure unmaps the file at once.
    thread::Builder::new().name("unmap".to_owned()).spawn(in_steps).ok();
}

/// Returns the file's length if it is large, deleted and not open elsewhere.
fn len_if_reclaimable(file: &fs::File) -> io::Result<Option<u64>> {
    let metadata = file.metadata()?;
    let is_large = metadata.is_file() && metadata.len() > SMALL_BYTES;
    let is_reclaimable = is_large && metadata.nlink() == 0 && is_open_nowhere_else(file);
    Ok(is_reclaimable.then_some(metadata.len()))
}

fn free(file: &fs::File, mut len: u64) {
    thread::sleep(INITIAL_DELAY);
    while len > 0 {
        len = len.saturating_sub(STEP_BYTES);
        // If truncation fails, closing the file frees the remainder.
        if file.set_len(len).is_err() {
            return;
        }
        thread::sleep(PAUSE);
    }
}

/// Probes with a write lease, which the kernel grants only if the file is not open elsewhere. Always returns
/// false on file systems without leases.
fn is_open_nowhere_else(file: &fs::File) -> bool {
    let set_lease = |kind: libc::c_int| {
        // SAFETY: the descriptor is open for the call, which takes its argument by value.
        unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETLEASE, kind) == 0 }
    };
    // Release the lease at once, because the kernel breaks a held lease with a signal.
    set_lease(libc::F_WRLCK) && set_lease(libc::F_UNLCK)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unnamed(len: u64) -> (tempfile::TempDir, fs::File, fs::File) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let file = fs::File::options().read(true).write(true).create_new(true).open(&path).unwrap();
        file.set_len(len).unwrap();
        let other = fs::File::open(&path).unwrap();
        fs::remove_file(&path).unwrap();
        (dir, file, other)
    }

    #[test]
    fn a_deleted_file_is_truncated_after_its_last_close() {
        let (_dir, file, other) = unnamed(3 * SMALL_BYTES);
        drop(other);
        // A duplicated descriptor does not count as a second open.
        let same = file.try_clone().unwrap();
        drop(OpenFile::new(file));
        while same.metadata().unwrap().len() > 0 {
            thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn a_deleted_file_is_truncated_after_it_is_unmapped() {
        let (_dir, file, other) = unnamed(3 * SMALL_BYTES);
        drop(other);
        let same = file.try_clone().unwrap();
        unmap(Reservation::new(&file, 4 * SMALL_BYTES).unwrap(), &Arc::new(OpenFile::new(file)));
        while same.metadata().unwrap().len() > 0 {
            thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn a_file_open_elsewhere_is_not_truncated() {
        let (_dir, file, other) = unnamed(3 * SMALL_BYTES);
        assert_eq!(len_if_reclaimable(&file).unwrap(), None);
        drop(other);
        assert_eq!(len_if_reclaimable(&file).unwrap(), Some(3 * SMALL_BYTES));
    }

    #[test]
    fn named_and_small_files_are_left_alone() {
        let (_dir, small, other) = unnamed(SMALL_BYTES);
        drop(other);
        assert_eq!(len_if_reclaimable(&small).unwrap(), None);
        let dir = tempfile::tempdir().unwrap();
        let named = fs::File::create_new(dir.path().join("db")).unwrap();
        named.set_len(3 * SMALL_BYTES).unwrap();
        assert_eq!(len_if_reclaimable(&named).unwrap(), None);
    }
}
