//! The input queue of a stage, and the choice of the thread that runs the stage.
//!
//! Each stage has a thread, but waking that thread costs more than most turns. So a sender may run an idle
//! stage itself, and a single request passes several stages on one thread. A busy stage batches its inputs.
//! Only one turn runs at a time.
//!
//! The simulator calls the same turns in an order decided by its seed. An inlet is then only a queue.

use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::Duration;

use crossbeam_channel::Sender;
use parking_lot::Mutex;

/// Limit on the consecutive turns that a sender runs. Remaining inputs are left to the stage's thread.
const TURNS_HERE_MAX: usize = 3;

/// A stage's thread that sleeps at least this long is woken when a sender's turn leaves work that is due sooner.
/// It exceeds every heartbeat interval.
pub const LONG_SLEEP: Duration = Duration::from_secs(15);

/// Whether a stage continues after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    Continue,
    Stop,
}

/// A stage of the pipeline. It owns the receiving end of its queue.
pub trait TakesTurns: Send {
    type Input;

    /// Processes queued inputs and any work that is due. Does not wait for input.
    fn turn(&mut self) -> Flow;

    /// Returns the time until the next turn is due without input, or `None` if the stage only waits for
    /// input.
    fn idle_for(&self) -> Option<Duration>;

    /// Cleans up after the last turn.
    fn end(self: Box<Self>);
}

/// The stage has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended;

/// The sending side of a stage with inputs of type `I`. Clones share the queue.
pub struct Inlet<I> {
    queue: Sender<I>,
    seat: Arc<Seat<I>>,
}

type BoxedStage<I> = Box<dyn TakesTurns<Input = I>>;

struct Seat<I> {
    /// Locked for each turn. `None` before the thread has started and after the stage has ended.
    stage: Mutex<Option<BoxedStage<I>>>,
    thread: OnceLock<Thread>,
    /// Set while a [`DeferredWake`] exists. The guard's owner will check the queue, so senders need not wake
    /// the stage's thread.
    is_wake_deferred: AtomicBool,
    /// Whether the stage's thread sleeps for [`LONG_SLEEP`] or more. Accessed under the lock of `stage`.
    sleeps_long: AtomicBool,
}

impl<I> Clone for Inlet<I> {
    fn clone(&self) -> Inlet<I> {
        Inlet { queue: self.queue.clone(), seat: self.seat.clone() }
    }
}

impl<I> Inlet<I> {
    pub fn new(queue: Sender<I>) -> Inlet<I> {
        let seat = Seat {
            stage: Mutex::new(None),
            thread: OnceLock::new(),
            is_wake_deferred: AtomicBool::new(false),
            sleeps_long: AtomicBool::new(false),
        };
        Inlet { queue, seat: Arc::new(seat) }
    }

    /// Enqueues an input and wakes the stage's thread.
    pub fn send(&self, input: I) -> Result<(), Ended> {
        self.enqueue(input)?;
        self.wake();
        Ok(())
    }

    /// Enqueues an input without waking the stage. Follow it with [`Inlet::wake`] or [`Inlet::turn_here`].
    pub fn enqueue(&self, input: I) -> Result<(), Ended> {
        self.queue.send(input).map_err(|_| Ended)
    }

    pub fn len(&self) -> usize {
        self.queue.len()
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Wakes the stage's thread, unless wake-ups are deferred.
    pub fn wake(&self) {
        // Orders the caller's enqueue before the load below. Pairs with the fence in `DeferredWake::end`.
        fence(Ordering::SeqCst);
        if !self.seat.is_wake_deferred.load(Ordering::Relaxed) {
            self.unpark();
        }
    }

    fn unpark(&self) {
        if let Some(thread) = self.seat.thread.get() {
            thread.unpark();
        }
    }

    /// Runs the stage on this thread. Returns at once if another thread is running it; that thread then
    /// checks the queue.
    pub fn turn_here(&self) {
        for _ in 0..TURNS_HERE_MAX {
            // Either this thread gets the lock, or the lock's holder sees the new input after unlocking.
            fence(Ordering::SeqCst);
            let Some(mut seat) = self.seat.stage.try_lock() else { return };
            let Some(stage) = seat.as_mut() else { return };
            if stage.turn() == Flow::Stop {
                end(&mut seat);
                return self.unpark();
            }
            // The stage now has timed work, so its thread must wake up and set a timeout.
            if self.seat.sleeps_long.load(Ordering::Relaxed) && !is_long(stage.idle_for()) {
                self.unpark();
            }
            drop(seat);
            fence(Ordering::SeqCst);
            if self.is_empty() {
                return;
            }
        }
        self.wake();
    }

    /// Suppresses wake-ups until the guard is dropped, so that the caller can run the next turn itself. This
    /// is not a lock: other threads may still run turns.
    pub fn defer_wake(&self) -> DeferredWake<'_, I> {
        self.seat.is_wake_deferred.store(true, Ordering::SeqCst);
        DeferredWake { inlet: self }
    }

    /// Runs the stage until it ends. The calling thread becomes the stage's thread.
    pub fn run(&self, stage: impl TakesTurns<Input = I> + 'static) {
        self.seat.thread.set(thread::current()).expect("a stage has one thread");
        *self.seat.stage.lock() = Some(Box::new(stage));
        while let Some(idle) = self.turn_of_thread() {
            fence(Ordering::SeqCst);
            if !self.is_empty() {
                continue;
            }
            match idle {
                Some(Duration::ZERO) => {}
                Some(idle) => thread::park_timeout(idle),
                None => thread::park(),
            }
        }
    }

    /// Runs one turn. Returns `None` if the stage has ended, otherwise the result of
    /// [`TakesTurns::idle_for`].
    fn turn_of_thread(&self) -> Option<Option<Duration>> {
        let mut seat = self.seat.stage.lock();
        let stage = seat.as_mut()?;
        if stage.turn() == Flow::Continue {
            let idle = stage.idle_for();
            self.seat.sleeps_long.store(is_long(idle), Ordering::Relaxed);
            return Some(idle);
        }
        end(&mut seat);
        None
    }
}

fn is_long(idle: Option<Duration>) -> bool {
    idle.is_none_or(|idle| idle >= LONG_SLEEP)
}

fn end<I>(seat: &mut Option<BoxedStage<I>>) {
    seat.take().expect("it has just taken a turn").end();
}

/// The guard returned by [`Inlet::defer_wake`].
pub struct DeferredWake<'a, I> {
    inlet: &'a Inlet<I>,
}

impl<I> DeferredWake<'_, I> {
    /// Ends the deferral, and runs the stage on this thread if it has input.
    pub fn turn_here(self) {
        let inlet = self.inlet;
        self.end();
        if !inlet.is_empty() {
            inlet.turn_here();
        }
    }

    fn end(&self) {
        self.inlet.seat.is_wake_deferred.store(false, Ordering::SeqCst);
        // Either a sender sees the cleared flag and wakes the thread, or our next check of the queue sees its
        // input.
        fence(Ordering::SeqCst);
    }
}

/// Wakes the stage's thread if inputs are queued.
impl<I> Drop for DeferredWake<'_, I> {
    fn drop(&mut self) {
        self.end();
        if !self.inlet.is_empty() {
            self.inlet.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;
    use std::thread::ThreadId;

    use crossbeam_channel::{Receiver, unbounded};

    use super::*;

    /// An input that causes work in the next three turns.
    const LONG: u64 = u64::MAX;

    /// Adds up its inputs; 0 stops it.
    struct Sum {
        left: u64,
        queue: Receiver<u64>,
        sum: Arc<AtomicU64>,
        taken_by: Arc<Mutex<Option<ThreadId>>>,
    }

    impl TakesTurns for Sum {
        type Input = u64;

        fn turn(&mut self) -> Flow {
            if self.left > 0 {
                self.left -= 1;
                self.sum.fetch_add(1, Ordering::Relaxed);
            }
            while let Ok(input) = self.queue.try_recv() {
                *self.taken_by.lock() = Some(thread::current().id());
                if input == 0 {
                    return Flow::Stop;
                }
                if input == LONG {
                    self.left = 3;
                    continue;
                }
                self.sum.fetch_add(input, Ordering::Relaxed);
            }
            Flow::Continue
        }

        fn idle_for(&self) -> Option<Duration> {
            (self.left > 0).then_some(Duration::ZERO)
        }

        fn end(self: Box<Self>) {
            self.sum.fetch_add(1_000_000_000, Ordering::Relaxed);
        }
    }

    fn stage() -> (Inlet<u64>, Sum) {
        let (sender, queue) = unbounded();
        (Inlet::new(sender), Sum { left: 0, queue, sum: Arc::default(), taken_by: Arc::default() })
    }

    #[test]
    fn concurrent_senders_lose_no_input() {
        const EACH: u64 = 20_000;
        let (inlet, stage) = stage();
        let sum = stage.sum.clone();
        let its_thread = inlet.clone();
        let thread = thread::spawn(move || its_thread.run(stage));
        let senders: Vec<_> = (0..4)
            .map(|number| {
                let inlet = inlet.clone();
                thread::spawn(move || {
                    for input in 1..=EACH {
                        inlet.enqueue(input).unwrap();
                        match (input + number) % 3 {
                            0 => inlet.wake(),
                            1 => inlet.turn_here(),
                            2 if input % 2 == 0 => inlet.defer_wake().turn_here(),
                            _ => drop(inlet.defer_wake()),
                        }
                    }
                })
            })
            .collect();
        for sender in senders {
            sender.join().unwrap();
        }
        // No more input follows, so a lost wake-up would make this loop hang.
        while sum.load(Ordering::Relaxed) < 4 * EACH * (EACH + 1) / 2 {
            thread::yield_now();
        }
        inlet.send(0).unwrap();
        thread.join().unwrap();
        assert_eq!(sum.load(Ordering::Relaxed), 4 * EACH * (EACH + 1) / 2 + 1_000_000_000);
        assert_eq!(inlet.enqueue(1), Err(Ended));
    }

    #[test]
    fn the_caller_takes_the_turn_of_a_free_stage() {
        let (inlet, stage) = stage();
        let taken_by = stage.taken_by.clone();
        *inlet.seat.stage.lock() = Some(Box::new(stage));
        inlet.enqueue(1).unwrap();
        inlet.turn_here();
        assert_eq!(taken_by.lock().take(), Some(thread::current().id()));
        let deferred = inlet.defer_wake();
        let other = inlet.clone();
        thread::spawn(move || other.send(1)).join().unwrap().unwrap();
        deferred.turn_here();
        assert_eq!(taken_by.lock().take(), Some(thread::current().id()));
        inlet.enqueue(0).unwrap();
        inlet.turn_here();
        assert_eq!(inlet.enqueue(1), Err(Ended));
    }
    #[test]
    fn the_thread_continues_work_that_a_sender_started() {
        let (inlet, stage) = stage();
        let sum = stage.sum.clone();
        let its_thread = inlet.clone();
        let thread = thread::spawn(move || its_thread.run(stage));
        while !inlet.seat.sleeps_long.load(Ordering::Relaxed) {
            thread::yield_now();
        }
        inlet.enqueue(LONG).unwrap();
        inlet.turn_here();
        // The stage's thread must finish the work without another call.
        while sum.load(Ordering::Relaxed) < 3 {
            thread::yield_now();
        }
        inlet.send(0).unwrap();
        thread.join().unwrap();
    }
}
