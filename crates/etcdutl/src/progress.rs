//! Progress of long work, shown on a terminal. Each report is a line of its own, because the output may go through
//! the terminal into a file.

use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::log::{self, Level, Value};

/// Work that is shorter than this is not reported.
const INTERVAL: Duration = Duration::from_secs(5);

/// Reports progress until it is dropped.
pub struct Progress {
    done_bytes: Arc<AtomicU64>,
    _ticker: Option<Ticker>,
}

impl Progress {
    /// Starts to report if stderr is a terminal. `total_bytes` is 0 if the total is unknown.
    pub fn of(task: &'static str, total_bytes: u64) -> Progress {
        let done_bytes = Arc::new(AtomicU64::new(0));
        let (done, started) = (done_bytes.clone(), Instant::now());
        let tick = move || report(task, started.elapsed(), done.load(Ordering::Relaxed), total_bytes);
        Progress {
            done_bytes,
            _ticker: std::io::stderr().is_terminal().then(|| Ticker::start(INTERVAL, tick)),
        }
    }

    pub fn set(&self, done_bytes: u64) {
        self.done_bytes.store(done_bytes, Ordering::Relaxed);
    }
}

fn report(task: &str, elapsed: Duration, done_bytes: u64, total_bytes: u64) {
    let mut fields = vec![("elapsed", Value::text(format!("{}s", elapsed.as_secs())))];
    if done_bytes > 0 || total_bytes > 0 {
        fields.push(("done", Value::text(mebibytes(done_bytes))));
    }
    if total_bytes > 0 {
        fields.push(("total", Value::text(mebibytes(total_bytes))));
    }
    log::line(Level::Info, "progress.rs", task, &fields);
}

/// Formats a size in one fixed unit, so that successive reports can be compared.
fn mebibytes(bytes: u64) -> String {
    format!("{} MiB", bytes >> 20)
}

/// A thread that calls a function periodically until this is dropped.
struct Ticker {
    /// A channel keeps the stop signal even if the thread has not begun to wait.
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Ticker {
    fn start(interval: Duration, tick: impl Fn() + Send + 'static) -> Ticker {
        let (stop, stopped) = channel();
        let thread = std::thread::spawn(move || {
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                tick();
            }
        });
        Ticker { stop, thread: Some(thread) }
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.stop.send(()).ok();
        if let Some(thread) = self.thread.take() {
            thread.join().ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    #[test]
    fn a_ticker_that_is_dropped_at_once_does_not_wait_for_its_interval() {
        let (finish, finished) = channel();
        std::thread::spawn(move || {
            (0..100).for_each(|_| drop(Ticker::start(100 * PATIENCE, || {})));
            finish.send(())
        });
        finished.recv_timeout(PATIENCE).expect("a stop signal was lost");
    }

    #[test]
    fn a_ticker_repeats() {
        let (tick, ticks) = channel();
        let _ticker = Ticker::start(Duration::from_millis(1), move || tick.send(()).unwrap());
        (0..3).for_each(|_| ticks.recv_timeout(PATIENCE).unwrap());
    }
}
