//! Wakes a worker before its next turn is due.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Thread};

/// Serves one worker.
#[derive(Default)]
pub struct Bell {
    has_rung: AtomicBool,
    thread: OnceLock<Thread>,
}

impl Bell {
    pub fn ring(&self) {
        self.has_rung.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    /// Makes later rings wake the calling thread.
    pub(super) fn listen(&self) {
        self.thread.get_or_init(thread::current);
    }

    /// Returns whether the bell has rung since the last call.
    pub(super) fn take(&self) -> bool {
        self.has_rung.swap(false, Ordering::SeqCst)
    }
}
