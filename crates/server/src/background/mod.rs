//! Work that no put or get waits for. It has a name, a low priority and a [`DutyCycle`], and can be stopped.
//!
//! | the work | use | examples |
//! |---|---|---|
//! | recurs while the member runs | a [`Worker`], listed in `tasks::workers` | counting the store's contents |
//! | runs once, and a stage polls for the result | [`Background::start`], which returns a [`Job`] | the copy of a defragmentation |
//! | runs once, and a request or task awaits the result | [`Background::run`] | HashKV |
//!
//! A simulation runs the same work. Only this module knows whether the work runs on a thread of its own.

pub mod allowance;
mod bell;
mod job;
pub mod low_priority;
pub mod offload;
mod pace;
mod worker;

use std::time::Duration;
use std::{io, thread};

use crate::error::Error;

pub use bell::Bell;
pub use job::Job;
pub use pace::{DutyCycle, Pace};
pub use worker::{InlineWorkers, Worker, WorkerThreads};

/// Where a member's background work runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Background {
    /// Each piece of work gets a low-priority thread.
    Threads,
    /// The caller does the work at once, and never sleeps. This keeps a simulation deterministic.
    Inline,
}

impl Background {
    /// Starts a job. Fails if its thread cannot start.
    pub fn start<T: Send + 'static>(
        self,
        name: &str,
        duty_cycle: DutyCycle,
        work: impl FnOnce(&mut Pace) -> T + Send + 'static,
    ) -> io::Result<Job<T>> {
        self.start_with(name, duty_cycle, work, |work, pace| work(pace)).map_err(|(error, _)| error)
    }

    /// Starts a job, and passes `given` to `work`. Returns `given` with the error if the job's thread cannot
    /// start.
    pub fn start_with<A: Send + 'static, T: Send + 'static>(
        self,
        name: &str,
        duty_cycle: DutyCycle,
        given: A,
        work: impl FnOnce(A, &mut Pace) -> T + Send + 'static,
    ) -> Result<Job<T>, (io::Error, A)> {
        match self {
            Background::Threads => Job::spawn(name, duty_cycle, given, work),
            Background::Inline => Ok(Job::finished(work(given, &mut Pace::new(DutyCycle::Full, None)))),
        }
    }

    /// Runs `work` without pauses and returns its result.
    pub async fn run<T: Send + 'static>(
        self,
        name: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        match self {
            Background::Threads => low_priority::run(name, work).await,
            Background::Inline => Ok(work()),
        }
    }

    /// Runs a part of a request at normal priority, off the runtime's threads if `is_long`.
    pub async fn offload_if<T: Send + 'static>(
        self,
        is_long: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        offload::offload_if(is_long && self == Background::Threads, work).await
    }

    /// Blocks until another thread makes `must_wait` false. Returns at once under [`Background::Inline`],
    /// which has no other thread.
    pub fn wait_while(self, poll_interval: Duration, must_wait: impl Fn() -> bool) {
        while self == Background::Threads && must_wait() {
            thread::sleep(poll_interval);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inline_work_is_finished_at_once_and_never_sleeps() {
        let never = DutyCycle::Adaptive(Box::new(|_| panic!("inline work asks for no pause")));
        let work = |pace: &mut Pace| (pace.after_slice().is_continue(), thread::current().id());
        let job = Background::Inline.start("test", never, work).unwrap();
        assert!(job.is_finished());
        assert_eq!(job.join(), (true, thread::current().id()));
        Background::Inline.wait_while(Duration::MAX, || true);
    }

    #[test]
    fn a_job_has_a_named_thread_and_ends_when_it_is_stopped() {
        let work = |pace: &mut Pace| {
            while pace.after_step().is_continue() {}
            thread::current().name().map(str::to_owned)
        };
        let job = Background::Threads.start("endless", DutyCycle::THROTTLED, work).unwrap();
        assert!(!job.is_finished());
        assert_eq!(job.stop().as_deref(), Some("endless"));
    }
}
