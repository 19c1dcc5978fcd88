//! Reports a mapped page that cannot be read. The kernel raises SIGBUS for it, which by default ends the process
//! without a message.

use std::collections::BTreeMap;
use std::ffi::{c_int, c_void};
use std::os::fd::RawFd;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, Once, OnceLock, PoisonError};
use std::time::Duration;
use std::{fmt, fs, mem, ptr, thread};

/// The message for a fault outside the mapped files. It may have interrupted the allocator or the logger.
const OTHER_FAULT: &[u8] = b"fatal error: SIGBUS: a page of the program or of its memory cannot be read; \
                             see dmesg for errors of the disk or the RAM\n";

/// The handler tries this often to lock `MAPPED`, a millisecond apart.
const LOCK_ATTEMPTS: u32 = 1000;

/// The length and the descriptor of each mapping, by its address.
static MAPPED: Mutex<BTreeMap<usize, (usize, RawFd)>> = Mutex::new(BTreeMap::new());
static REPORT: OnceLock<Report> = OnceLock::new();

type Report = Box<dyn Fn(&UnreadablePage) + Send + Sync>;

/// A page of a mapped file that the kernel could not deliver.
#[derive(Debug)]
pub struct UnreadablePage {
    /// The present name of the file, or "the database file" if `/proc` is not mounted.
    pub path: PathBuf,
    /// The page's number, in the machine's page size. A new database file has pages of that size.
    pub page: u64,
    /// The position of the page's first byte in the file.
    pub offset: u64,
    /// The length of the file, if it ends before the page.
    pub cut_to_bytes: Option<u64>,
}

impl fmt::Display for UnreadablePage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UnreadablePage { path, page, offset, cut_to_bytes } = self;
        write!(f, "cannot read page {page} of {}, at offset {offset} (SIGBUS): ", path.display())?;
        match cut_to_bytes {
            Some(len) => write!(f, "the file has only {len} bytes"),
            None => f.write_str("input/output error"),
        }
    }
}

impl UnreadablePage {
    /// Returns the first step in finding the cause.
    pub fn advice(&self) -> &'static str {
        match self.cut_to_bytes {
            Some(_) => "the file was cut or overwritten while in use: find the program that writes to it",
            None => "the disk or its file system has failed: see dmesg",
        }
    }
}

/// Calls `report` when a page of a mapped file cannot be read, and then exits with code 1. Only the first call of
/// this function has an effect.
///
/// `report` runs in the signal handler of the reading thread. It may allocate and log, because the fault can
/// interrupt only code that reads mapped bytes, which the allocator never does. It must not read a mapping, or take
/// a lock that is held while one is read.
pub fn on_unreadable_page(report: impl Fn(&UnreadablePage) + Send + Sync + 'static) {
    if REPORT.set(Box::new(report)).is_err() {
        return;
    }
    // SAFETY: all zeros are a valid `sigaction`, and `handle` has the signature that `SA_SIGINFO` requires. Without
    // `SA_ONSTACK`, the handler has the thread's whole stack.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        action.sa_sigaction = handle as *const () as usize;
        action.sa_flags = libc::SA_SIGINFO;
        libc::sigaction(libc::SIGBUS, &raw const action, ptr::null_mut());
    }
}

/// Records a mapping of `file` until [`unregister`] is called.
pub(crate) fn register(address: usize, len: usize, file: RawFd) {
    mapped().insert(address, (len, file));
}

pub(crate) fn unregister(address: usize) {
    mapped().remove(&address);
}

fn mapped() -> MutexGuard<'static, BTreeMap<usize, (usize, RawFd)>> {
    MAPPED.lock().unwrap_or_else(PoisonError::into_inner)
}

extern "C" fn handle(_signal: c_int, info: *mut libc::siginfo_t, _context: *mut c_void) {
    // SAFETY: the kernel passes a valid `info`. It holds an address if the code is positive, which means a fault.
    let address = unsafe { ((*info).si_code > 0).then(|| (*info).si_addr() as usize) };
    if let Some((file, offset)) = address.and_then(find)
        && let Some(report) = REPORT.get()
    {
        // Other threads that fault wait here until the report is written.
        static FIRST: Once = Once::new();
        FIRST.call_once(|| report(&describe(file, offset)));
        // SAFETY: `_exit` has no preconditions.
        unsafe { libc::_exit(1) }
    }
    // SAFETY: these calls are async-signal-safe, and the text is static. The raised signal ends the process as soon
    // as the handler returns.
    unsafe {
        if address.is_some() {
            libc::write(libc::STDERR_FILENO, OTHER_FAULT.as_ptr().cast(), OTHER_FAULT.len());
        }
        libc::signal(libc::SIGBUS, libc::SIG_DFL);
        libc::raise(libc::SIGBUS);
    }
}

/// Returns the file that is mapped at `address`, and the offset in it. Neither allocates nor waits without a limit,
/// because the fault may have interrupted any code, even the holder of the lock.
fn find(address: usize) -> Option<(RawFd, u64)> {
    let try_lock = |_| MAPPED.try_lock().inspect_err(|_| thread::sleep(Duration::from_millis(1))).ok();
    let mapped = (0..LOCK_ATTEMPTS).find_map(try_lock)?;
    let (start, (len, file)) = mapped.range(..=address).next_back()?;
    (address - start < *len).then_some((*file, (address - start) as u64))
}

fn describe(file: RawFd, offset: u64) -> UnreadablePage {
    let link = format!("/proc/self/fd/{file}");
    let page_bytes = rustix::param::page_size() as u64;
    UnreadablePage {
        path: fs::read_link(&link).unwrap_or_else(|_| "the database file".into()),
        page: offset / page_bytes,
        offset: offset - offset % page_bytes,
        cut_to_bytes: fs::metadata(&link).ok().map(|metadata| metadata.len()).filter(|len| *len <= offset),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk, OpenMode, RealDisk};

    #[test]
    fn an_address_leads_to_the_present_name_of_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let [old, new] = ["db.tmp", "db"].map(|name| dir.path().canonicalize().unwrap().join(name));
        let file = RealDisk.open(&old, OpenMode::CreateNew).unwrap();
        file.set_len(1 << 20).unwrap();
        let mapping = file.map(2 << 20).unwrap();
        RealDisk.rename(&old, &new).unwrap();
        let (file, offset) = find(mapping.bytes((1 << 16) + 7, 1).as_ptr() as usize).unwrap();
        let page = describe(file, offset);
        assert_eq!((page.path, page.offset, page.cut_to_bytes), (new, 1 << 16, None));
        assert_eq!(describe(file, 1 << 20).cut_to_bytes, Some(1 << 20));
        assert_eq!(find(OTHER_FAULT.as_ptr() as usize), None);
    }
}
