//! Helpers for the threads that write, read and watch in the background.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks `mutex` even after a panic, which [`join`] reports.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Waits for a thread and passes its panic on: a reader or watcher that died has stopped checking.
pub fn join(thread: std::thread::JoinHandle<()>) {
    if let Err(panic) = thread.join()
        && !std::thread::panicking()
    {
        std::panic::resume_unwind(panic);
    }
}
