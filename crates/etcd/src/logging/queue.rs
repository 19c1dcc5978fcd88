//! The lines that wait for one log output, and the thread that writes them.
//!
//! An output can block for any time: a full pipe, a stuck journald, a hung disk. Only its own thread then waits.
//! A caller waits up to [`WRITE_WAIT`] for its line to be written, so on a fast output even SIGKILL loses no line.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use prometheus::IntCounter;

/// An output that takes longer for a line counts as blocked until it has caught up. This is half a default heartbeat.
const WRITE_WAIT: Duration = Duration::from_millis(50);
/// The limit on the waiting lines of one output, about ten thousand. Further lines are dropped.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// The sum over all outputs.
pub static DROPPED_LINES: LazyLock<IntCounter> = LazyLock::new(|| {
    IntCounter::new("kelson_log_lines_dropped_total", "Log lines dropped because a log output was blocked.")
        .expect("the name is valid")
});

#[derive(Debug, PartialEq, Eq)]
pub enum Item {
    Line(String),
    /// This many lines were dropped at this place.
    Gap(u64),
}

/// What becomes of a line if the queue is full.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IfFull {
    Drop,
    /// Only for the last lines of the process.
    Keep,
}

#[derive(Default)]
pub struct Queue {
    state: Mutex<State>,
    has_items: Condvar,
    has_written: Condvar,
}

#[derive(Default)]
struct State {
    items: VecDeque<Item>,
    /// The size of the lines in `items`.
    queued_bytes: usize,
    /// The numbers of items since the start. Invariant: `written_count <= pushed_count`.
    pushed_count: u64,
    written_count: u64,
    /// While this is set, callers do not wait for their lines.
    is_blocked: bool,
}

impl Queue {
    /// Starts a thread that passes each item to `write`, in order. The thread ends with the process.
    pub fn start(write: impl FnMut(Item) + Send + 'static) -> io::Result<Arc<Queue>> {
        let queue = Arc::new(Queue::default());
        let served = Arc::clone(&queue);
        thread::Builder::new().name("log-output".to_owned()).spawn(move || served.serve(write))?;
        Ok(queue)
    }

    /// Queues a line. Waits until it is written, unless the output is blocked.
    pub fn push(&self, line: String, if_full: IfFull) {
        let mut state = self.state.lock();
        if if_full == IfFull::Drop && state.is_full() {
            DROPPED_LINES.inc();
            match state.items.back_mut() {
                Some(Item::Gap(count)) => *count += 1,
                _ => state.push(Item::Gap(1)),
            }
            return;
        }
        state.queued_bytes += line.len();
        state.push(Item::Line(line));
        self.has_items.notify_one();
        let own = state.pushed_count;
        let must_wait = |state: &mut State| state.written_count < own && !state.is_blocked;
        self.has_written.wait_while_for(&mut state, must_wait, WRITE_WAIT);
        state.is_blocked |= state.written_count < own;
    }

    /// Waits until all lines that are queued now are written, or until `deadline`.
    pub fn flush(&self, deadline: Instant) {
        let mut state = self.state.lock();
        let last = state.pushed_count;
        self.has_written.wait_while_until(&mut state, |state| state.written_count < last, deadline);
    }

    fn serve(&self, mut write: impl FnMut(Item)) {
        loop {
            write(self.next());
            let mut state = self.state.lock();
            state.written_count += 1;
            state.is_blocked &= !state.items.is_empty();
            self.has_written.notify_all();
        }
    }

    /// Waits for the oldest item, and removes it.
    fn next(&self) -> Item {
        let mut state = self.state.lock();
        loop {
            let Some(item) = state.items.pop_front() else {
                self.has_items.wait(&mut state);
                continue;
            };
            if let Item::Line(line) = &item {
                state.queued_bytes -= line.len();
            }
            return item;
        }
    }
}

impl State {
    fn push(&mut self, item: Item) {
        self.items.push_back(item);
        self.pushed_count += 1;
    }

    /// Returns whether the next line is dropped. A gap lasts until half of the queue is free, or a slow output would
    /// get a gap after every line.
    fn is_full(&self) -> bool {
        let is_in_gap = matches!(self.items.back(), Some(Item::Gap(_)));
        self.is_blocked
            && self.queued_bytes >= if is_in_gap { QUEUED_BYTES_MAX / 2 } else { QUEUED_BYTES_MAX }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    #[test]
    fn a_working_output_gets_the_lines_of_each_thread_in_order() {
        let (output, written) = mpsc::channel();
        let queue =
            Queue::start(move |item| output.send(item).expect("the test receives")).expect("a thread");
        let line = |name: char, number: u32| format!("{name}{number}");
        thread::scope(|scope| {
            for name in ['a', 'b', 'c'] {
                let queue = &queue;
                scope.spawn(move || (0..200).for_each(|number| queue.push(line(name, number), IfFull::Drop)));
            }
        });
        queue.flush(Instant::now() + PATIENCE);
        let written: Vec<Item> = written.try_iter().collect();
        assert_eq!(written.len(), 600);
        for name in ['a', 'b', 'c'] {
            let own =
                written.iter().filter(|item| matches!(item, Item::Line(line) if line.starts_with(name)));
            assert!(own.zip(0..).all(|(item, number)| *item == Item::Line(line(name, number))), "{name}");
        }
    }

    #[test]
    fn a_blocked_output_gets_the_oldest_lines_then_one_gap_and_the_fatal_line() {
        let (output, written) = mpsc::channel();
        let (unblock, blocked) = mpsc::channel::<()>();
        let queue = Queue::start(move |item| {
            output.send(item).expect("the test receives");
            blocked.recv().ok();
        });
        let queue = queue.expect("a thread");
        queue.push("first".to_owned(), IfFull::Drop);
        assert_eq!(written.recv(), Ok(Item::Line("first".to_owned())));
        let quarter = |letter: &str| letter.repeat(QUEUED_BYTES_MAX / 4);
        for letter in ["a", "b", "c", "d", "e", "f", "g"] {
            queue.push(quarter(letter), IfFull::Drop);
        }
        queue.push("fatal".to_owned(), IfFull::Keep);
        queue.flush(Instant::now());
        drop(unblock);
        queue.flush(Instant::now() + PATIENCE);
        queue.push("later".to_owned(), IfFull::Drop);
        queue.flush(Instant::now() + PATIENCE);

        let kept = ["a", "b", "c", "d"].map(|letter| Item::Line(quarter(letter)));
        let rest = [Item::Gap(3), Item::Line("fatal".to_owned()), Item::Line("later".to_owned())];
        assert!(written.try_iter().eq(kept.into_iter().chain(rest)));
    }
}
