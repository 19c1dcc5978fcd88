//! Counts the calls of a connection, for back-pressure, write batching and the ping policy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;

/// Maximum number of calls that were read but have not started. At the limit, reading pauses. Otherwise a
/// fast client could fill the memory with calls and delay those of other clients.
const PENDING_CALLS_MAX: usize = 256;

/// Counters shared by a connection and its calls.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// Number of calls in flight.
    calls: AtomicUsize,
    /// Whether headers or data were sent since the last ping, which resets the ping strikes.
    sent: AtomicBool,
    /// Number of calls that were read but have not started.
    pending_calls: AtomicUsize,
    /// Number of calls read since the last [`Activity::take_read`].
    read: AtomicUsize,
    /// Wakes the connection's task when reading may resume.
    reader: AtomicWaker,
    reader_waits: AtomicBool,
}

impl Activity {
    pub(crate) fn begin_call(&self) {
        self.calls.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn end_call(&self) {
        self.calls.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.calls.load(Ordering::Relaxed) == 0
    }

    /// Returns the number of calls read, and resets it.
    pub(crate) fn take_read(&self) -> usize {
        self.read.swap(0, Ordering::Relaxed)
    }

    pub(crate) fn has_several_calls(&self) -> bool {
        self.calls.load(Ordering::Relaxed) > 1
    }

    pub(super) fn mark_sent(&self) {
        self.sent.store(true, Ordering::Relaxed);
    }

    /// Returns whether headers or data were sent, and resets the flag.
    pub(super) fn take_sent(&self) -> bool {
        self.sent.swap(false, Ordering::Relaxed)
    }

    /// Counts a call that was just read. Drop the returned guard when the call starts.
    pub(crate) fn note_read(self: &Arc<Activity>) -> PendingCall {
        self.read.fetch_add(1, Ordering::Relaxed);
        self.pending_calls.fetch_add(1, Ordering::SeqCst);
        PendingCall(self.clone())
    }

    /// Polls until the connection may be read. Cannot deadlock, because calls start without further input.
    pub(super) fn poll_may_read(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.pending_calls.load(Ordering::Relaxed) < PENDING_CALLS_MAX {
            return Poll::Ready(());
        }
        self.reader.register(cx.waker());
        self.reader_waits.store(true, Ordering::SeqCst);
        // Check again: calls that started before the flag was set did not wake this task.
        if self.pending_calls.load(Ordering::SeqCst) < PENDING_CALLS_MAX {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

/// Counts a call as not yet started until it is dropped.
pub(crate) struct PendingCall(Arc<Activity>);

impl Drop for PendingCall {
    fn drop(&mut self) {
        let left = self.0.pending_calls.fetch_sub(1, Ordering::SeqCst) - 1;
        if left < PENDING_CALLS_MAX && self.0.reader_waits.load(Ordering::SeqCst) {
            self.0.reader_waits.store(false, Ordering::SeqCst);
            self.0.reader.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_read_while_too_many_calls_have_not_begun() {
        let activity = Arc::new(Activity::default());
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let mut pending_calls: Vec<_> = (0..PENDING_CALLS_MAX).map(|_| activity.note_read()).collect();
        assert!(activity.poll_may_read(&mut cx).is_pending());
        pending_calls.pop();
        assert!(!activity.reader_waits.load(Ordering::Relaxed), "the reader was woken");
        assert!(activity.poll_may_read(&mut cx).is_ready());
    }
}
