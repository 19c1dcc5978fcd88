//! Background work that recurs while the member runs, and its two drivers: threads, or the simulator's turns.

use std::ops::ControlFlow;
use std::time::Duration;
use std::{io, thread};

use super::{Background, Bell, DutyCycle, Job, Pace};

/// Recurring work. To add a worker, implement this trait and list it in `tasks::workers`.
///
/// A worker neither sleeps nor starts threads. It reads the time from the member's clock, so that it can be
/// simulated.
pub trait Worker: Send {
    /// Returns the name of the worker's thread. Linux shows its first 15 bytes.
    fn name(&self) -> &'static str;

    fn duty_cycle(&self) -> DutyCycle;

    /// Returns the bell that makes the next turn due at once, if the worker has one.
    fn bell(&self) -> Option<&Bell> {
        None
    }

    /// Does the work that is due, and returns the time until the next turn. `Break` ends the worker.
    ///
    /// Call `pace` after each step and pass its `Break` on, because a stopping member waits for the turn to end.
    fn turn(&mut self, pace: &mut Pace) -> ControlFlow<(), Duration>;
}

/// Workers that each have a low-priority thread. Dropping this stops them, and waits for their threads.
#[derive(Default)]
pub struct WorkerThreads(Vec<Job<()>>);

impl WorkerThreads {
    /// Starts a thread for `worker`. The first turn runs at once.
    pub fn start(&mut self, mut worker: Box<dyn Worker>) -> io::Result<()> {
        let (name, duty_cycle) = (worker.name(), worker.duty_cycle());
        let run = move |pace: &mut Pace| {
            worker.bell().inspect(|bell| bell.listen());
            while pace.check_stop().is_continue() {
                pace.begin_slice();
                let ControlFlow::Continue(idle) = worker.turn(pace) else { return };
                // Check again before parking, because a blocking call in the turn may have consumed the
                // `unpark` of `Job::stop` or of the bell.
                if pace.check_stop().is_continue() && !worker.bell().is_some_and(Bell::take) {
                    thread::park_timeout(idle);
                }
            }
        };
        self.0.push(Background::Threads.start(name, duty_cycle, run)?);
        Ok(())
    }
}

impl Drop for WorkerThreads {
    fn drop(&mut self) {
        self.0.drain(..).for_each(Job::stop);
    }
}

/// Workers without threads, each with the time of its next turn.
#[derive(Default)]
pub struct InlineWorkers(Vec<(Box<dyn Worker>, Duration)>);

impl InlineWorkers {
    pub fn new(workers: Vec<Box<dyn Worker>>) -> InlineWorkers {
        InlineWorkers(workers.into_iter().map(|worker| (worker, Duration::ZERO)).collect())
    }

    /// Runs one turn of each worker that is due at `now`.
    pub fn turn(&mut self, now: Duration) {
        self.0.retain_mut(|(worker, due)| {
            if !worker.bell().is_some_and(Bell::take) && now < *due {
                return true;
            }
            let mut pace = Pace::new(DutyCycle::Full, None);
            worker.turn(&mut pace).map_continue(|idle| *due = now.saturating_add(idle)).is_continue()
        });
    }
}

#[cfg(test)]
mod tests {
    use crossbeam_channel::{Receiver, Sender, TryRecvError, unbounded};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Reports each turn, and ends after its second one.
    struct Hourly {
        turns: u32,
        reports: Sender<u32>,
    }

    impl Worker for Hourly {
        fn name(&self) -> &'static str {
            "hourly"
        }

        fn duty_cycle(&self) -> DutyCycle {
            DutyCycle::Full
        }

        fn turn(&mut self, _: &mut Pace) -> ControlFlow<(), Duration> {
            self.turns += 1;
            self.reports.send(self.turns).unwrap();
            if self.turns < 2 { ControlFlow::Continue(HOUR) } else { ControlFlow::Break(()) }
        }
    }

    fn hourly() -> (Box<dyn Worker>, Receiver<u32>) {
        let (reports, turns) = unbounded();
        (Box::new(Hourly { turns: 0, reports }), turns)
    }

    #[test]
    fn an_inline_worker_takes_a_turn_when_it_is_due() {
        let (worker, turns) = hourly();
        let mut workers = InlineWorkers::new(vec![worker]);
        let mut turn_at = |now| {
            workers.turn(now);
            turns.try_recv()
        };
        assert_eq!(turn_at(HOUR), Ok(1));
        assert_eq!(turn_at(HOUR + HOUR / 2), Err(TryRecvError::Empty));
        assert_eq!(turn_at(2 * HOUR), Ok(2));
        assert_eq!(turn_at(9 * HOUR), Err(TryRecvError::Disconnected));
    }

    #[test]
    fn a_stop_wakes_an_idle_worker() {
        let (worker, turns) = hourly();
        let mut threads = WorkerThreads::default();
        threads.start(worker).unwrap();
        assert_eq!(turns.recv(), Ok(1));
        drop(threads);
        assert_eq!(turns.try_iter().count(), 0);
        assert_eq!(turns.try_recv(), Err(TryRecvError::Disconnected));
    }
}
