//! Low-priority threads. `api` and `peer` start them directly. Code that the simulator runs goes through
//! `Background` instead.

use std::env;
use std::io;
use std::sync::LazyLock;
use std::thread::{self, JoinHandle};

use disk::syscall_filter;
use tokio::sync::oneshot;

use super::allowance::Allowance;
use crate::error::Error;

/// At this niceness a thread gets about a third of the CPU time of a competing normal thread. A higher value
/// hurts: the thread may briefly hold a shared lock, and it also yields to all other programs. At 10,
/// `etcdctl snapshot save` takes three times as long as with etcd if four programs keep two CPUs busy.
const NICENESS: i32 = 5;

/// If this environment variable is `try`, [`is_available`] probes the system call filter even in a systemd
/// service.
const PROBE_VARIABLE: &str = "KELSON_LOW_PRIORITY";

/// Returns a check of whether the next TLS handshake may run at normal priority. A handshake takes up to a
/// few milliseconds of CPU time.
pub fn few_handshakes() -> Box<dyn Fn() -> bool + Send + Sync> {
    let few = Allowance::new(32);
    Box::new(move || few.try_acquire())
}

/// Runs `work` on a new low-priority thread.
pub fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    start(name, at_low_priority(work))
}

fn start<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    thread::Builder::new().name(name.to_owned()).spawn(work)
}

/// Runs `work` on a new low-priority thread and returns its result.
pub async fn run<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    run_at_normal_priority(name, at_low_priority(work)).await
}

fn at_low_priority<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    || {
        lower_priority();
        work()
    }
}

/// Runs `work` like [`run`], but at normal priority.
pub async fn run_at_normal_priority<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let (done, finished) = oneshot::channel();
    let work = move || {
        // The caller may have been cancelled.
        done.send(work()).ok();
    };
    if let Err(error) = start(name, work) {
        tracing::warn!(%error, name, "failed to start a thread");
        return Err(Error::TooManyRequests);
    }
    finished.await.map_err(|_| Error::Stopped)
}

/// Lowers the priority of the calling thread permanently, unless a system call filter may forbid that.
pub fn lower_priority() {
    if is_available()
        && let Err(error) = rustix::process::setpriority_process(None, NICENESS)
    {
        tracing::debug!(%error, "failed to lower a thread's priority");
    }
}

/// Returns whether it is safe to lower a thread's priority. etcd never calls `setpriority`, so a system call
/// filter written for etcd may kill the process for that call. The first call may fork, and should be made
/// while the process is small.
pub fn is_available() -> bool {
    static IS_AVAILABLE: LazyLock<bool> = LazyLock::new(|| {
        // By default a systemd filter kills the probing child process, which would leave an audit record at
        // every start. The filters of container runtimes only return an error.
        let is_service = env::var_os("INVOCATION_ID").is_some();
        let may_probe = !is_service || env::var_os(PROBE_VARIABLE).is_some_and(|value| value == "try");
        let is_available =
            !syscall_filter::is_present() || (may_probe && syscall_filter::allows_setpriority(NICENESS));
        if !is_available {
            let help = (!may_probe).then(|| format!("if the filter allows it, set {PROBE_VARIABLE}=try"));
            tracing::info!(
                help,
                "background work runs at normal priority, because a system call filter may forbid setpriority"
            );
        }
        is_available
    });
    *IS_AVAILABLE
}
