//! A read-only memory mapping with address space reserved for the file's growth.

use std::ffi::c_void;
use std::fs;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::ptr::NonNull;

use rustix::mm::{Advice, MapFlags, MlockFlags, ProtFlags, madvise, mlock_with, mmap, munmap};
use rustix::param::page_size;

use crate::{Mapping, unreadable_page};

/// Linux cuts a prefetch off at the device's read-ahead size, which is this by default.
const PREFETCH_BYTES_MAX: u64 = 128 << 10;

/// The address space of one file. Pages past the file's end become readable when the file grows, so the
/// mapping never moves and readers never wait for a remap.
pub(crate) struct Reservation {
    base: NonNull<u8>,
    reserve_bytes: usize,
}

// SAFETY: the mapping is shared, read-only memory that lives until drop; nothing in the struct is tied to
// the thread that made it.
unsafe impl Send for Reservation {}
// SAFETY: `bytes` only hands out shared slices of memory this process never writes through the mapping.
unsafe impl Sync for Reservation {}

impl Reservation {
    /// Maps `file`, which must stay open for an unreadable page to be reported with its name.
    pub(crate) fn new(file: &fs::File, reserve_bytes: u64) -> io::Result<Reservation> {
        let reserve_bytes = usize::try_from(reserve_bytes)
            .ok()
            .filter(|&bytes| bytes > 0 && bytes <= isize::MAX as usize)
            .ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))?;
        // SAFETY: a fresh mapping at an address the kernel chooses cannot alias anything that exists.
        let base =
            unsafe { mmap(std::ptr::null_mut(), reserve_bytes, ProtFlags::READ, MapFlags::SHARED, file, 0)? };
        // B+tree access is random, so read-ahead would only evict other pages. Failure is harmless.
        // SAFETY: the range is exactly the mapping made above.
        let _ = unsafe { madvise(base, reserve_bytes, Advice::Random) };
        let base = NonNull::new(base.cast::<u8>()).ok_or_else(|| io::Error::other("mapped at address 0"))?;
        unreadable_page::register(base.addr().get(), reserve_bytes, file.as_raw_fd());
        Ok(Reservation { base, reserve_bytes })
    }

    /// Implements [`Mapping::prefetch`] for a file on a disk.
    pub(crate) fn start_reading(&self, range: Range<u64>) {
        let range = self.whole_pages(range);
        for start in range.clone().step_by(PREFETCH_BYTES_MAX as usize) {
            self.advise(start..range.end.min(start + PREFETCH_BYTES_MAX), Advice::WillNeed);
        }
    }

    /// Removes a range from the page tables. It stays cached and readable.
    pub(crate) fn clear_page_tables(&self, range: Range<u64>) {
        self.advise(range, Advice::LinuxDontNeed);
    }

    /// Ignores errors, because the advice affects only speed.
    fn advise(&self, range: Range<u64>, advice: Advice) {
        let Range { start, end } = self.whole_pages(range);
        // SAFETY: the range lies in the mapping. No advice used here changes the content of a shared file mapping.
        let _ = unsafe { madvise(self.address(start), (end - start) as usize, advice) };
    }

    /// Limits `range` to the mapping and moves its start down to a page boundary. The kernel rounds the end up.
    fn whole_pages(&self, range: Range<u64>) -> Range<u64> {
        let end = range.end.min(self.reserve_bytes as u64);
        let start = range.start.min(end);
        start - start % page_size() as u64..end
    }

    fn address(&self, offset: u64) -> *mut c_void {
        self.base.as_ptr().wrapping_add(offset as usize).cast()
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        unreadable_page::unregister(self.base.addr().get());
        // SAFETY: the range is the one mmap returned, unmapped once; slices borrow `self`, so none is left.
        let unmapped = unsafe { munmap(self.base.as_ptr().cast(), self.reserve_bytes) };
        debug_assert!(unmapped.is_ok(), "munmap of our own range failed: {unmapped:?}");
    }
}

impl Mapping for Reservation {
    fn bytes(&self, offset: u64, len: usize) -> &[u8] {
        let end = offset.checked_add(len as u64);
        assert!(
            end.is_some_and(|end| end <= self.reserve_bytes as u64),
            "bytes {offset}+{len} lie outside the reserved {} bytes",
            self.reserve_bytes
        );
        // SAFETY: the range lies in the mapping, which lives as long as `self`. By the trait's contract it
        // lies within the file and is not written while the slice lives. (A read past the end raises SIGBUS,
        // which stops the process and is not undefined behaviour.)
        unsafe { std::slice::from_raw_parts(self.base.as_ptr().add(offset as usize), len) }
    }

    fn lock_memory(&self) -> io::Result<()> {
        // SAFETY: the range is exactly our own mapping. Pages past the file's end are locked only once they
        // exist.
        unsafe { mlock_with(self.base.as_ptr().cast(), self.reserve_bytes, MlockFlags::ONFAULT)? };
        Ok(())
    }
}
