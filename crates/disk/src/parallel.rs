//! Threads for reading a large file in parallel. Core crates own no threads, so their callers supply these.

use std::thread::{self, Builder};

/// A second thread uses the core while the first waits for the disk.
const THREADS_PER_CORE: usize = 2;

/// Bounds the memory for the threads' buffers and read-ahead.
const THREADS_MAX: usize = 32;

/// Calls `work` once on each of at most `limit` threads, and waits for all calls. The calling thread is always
/// one of them, so `work` also runs if the system refuses new threads.
pub fn on_all_cores(name: &str, limit: usize, work: &(dyn Fn() + Sync)) {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let count = (cores * THREADS_PER_CORE).min(THREADS_MAX).min(limit);
    on_threads((1..count).map(|_| Builder::new().name(name.to_owned())), work);
}

fn on_threads(others: impl Iterator<Item = Builder>, work: &(dyn Fn() + Sync)) {
    thread::scope(|scope| {
        let started: Vec<_> = others.map_while(|other| other.spawn_scoped(scope, work).ok()).collect();
        work();
        // The scope alone does not wait for the threads to exit, so they could still count against a limit.
        for thread in started {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn a_refused_thread_leaves_the_work_to_the_others() {
        let calls = AtomicUsize::new(0);
        let others = [Builder::new(), Builder::new().stack_size(1 << 60)];
        on_threads(others.into_iter(), &|| _ = calls.fetch_add(1, Ordering::Relaxed));
        assert_eq!(calls.into_inner(), 2);
    }
}
