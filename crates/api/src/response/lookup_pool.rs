//! Low-priority threads, at most one per core, that look up the records of long lists.
//!
//! The threads stay, because starting one per list would be a measurable part of its cost. The budget bounds the
//! queued lookups, since each holds room. Counts of keys at a past revision queue here too, and need no room.
//!
//! The budget does not bound the compares of a txn, which can take many seconds. Each such txn gets a thread of its
//! own, so that no list queues after it: see [`CompareThread`].

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock, Weak};

use parking_lot::{Condvar, Mutex, MutexGuard};
use server::{Error, low_priority};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};

type Job = Mutex<Option<Box<dyn FnOnce() + Send>>>;

struct Pool {
    /// The callers own the jobs, so that a cancelled call frees its room at once.
    jobs: VecDeque<Weak<Job>>,
    threads: usize,
    idle_threads: usize,
}

static POOL: Mutex<Pool> = Mutex::new(Pool { jobs: VecDeque::new(), threads: 0, idle_threads: 0 });
static HAS_JOBS: Condvar = Condvar::new();
static THREADS_MAX: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));

/// More threads than cores, so that a few slow txns do not block all others.
static COMPARE_THREADS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(4 * *THREADS_MAX));

/// The right to run one txn's long compares. Clones share it.
#[derive(Clone)]
pub(super) struct CompareThread(
    #[expect(dead_code, reason = "held until dropped")] Arc<SemaphorePermit<'static>>,
);

impl CompareThread {
    pub(super) async fn acquire() -> CompareThread {
        CompareThread(Arc::new(COMPARE_THREADS.acquire().await.expect("it is never closed")))
    }

    /// Runs `work` at low priority, in the context of the caller's runtime. The thread counts until it ends, even
    /// if the call is cancelled.
    pub(super) async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let runtime = Handle::current();
        let work = move || {
            let (_thread, _context) = (self, runtime.enter());
            work()
        };
        low_priority::run("compare", work).await
    }
}

/// Runs `work` in the context of the caller's runtime. Once queued, it runs even if this future is not polled.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    let (done, finished) = oneshot::channel();
    let runtime = Handle::current();
    let job: Arc<Job> = Arc::new(Mutex::new(Some(Box::new(move || {
        let _context = runtime.enter();
        // The caller may have been cancelled.
        done.send(work()).ok();
    }))));
    submit(Arc::downgrade(&job));
    finished.await.map_err(|_| Error::Stopped)
}

fn submit(job: Weak<Job>) {
    let mut pool = POOL.lock();
    if pool.jobs.len() >= pool.idle_threads && pool.threads < *THREADS_MAX {
        match low_priority::spawn("list", serve) {
            Ok(_) => pool.threads += 1,
            Err(error) => tracing::warn!(%error, "failed to start a thread for lists"),
        }
    }
    if pool.threads == 0 {
        // The runtime always has a blocking thread.
        return drop(tokio::task::spawn_blocking(move || take(&job).map(|work| work())));
    }
    pool.jobs.push_back(job);
    HAS_JOBS.notify_one();
}

/// Returns `None` if the caller has been cancelled.
fn take(job: &Weak<Job>) -> Option<Box<dyn FnOnce() + Send>> {
    job.upgrade().and_then(|job| job.lock().take())
}

fn serve() {
    let mut pool = POOL.lock();
    loop {
        while let Some(job) = pool.jobs.pop_front() {
            if let Some(work) = take(&job) {
                MutexGuard::unlocked(&mut pool, work);
            }
        }
        pool.idle_threads += 1;
        HAS_JOBS.wait(&mut pool);
        pool.idle_threads -= 1;
    }
}
