//! The handle of background work that runs once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::{io, panic};

use super::{DutyCycle, Pace, low_priority};

/// Work that [`super::Background::start`] has started. Dropping the handle lets the work run to its end.
pub struct Job<T>(State<T>);

enum State<T> {
    OnThread { thread: JoinHandle<T>, is_stopping: Arc<AtomicBool> },
    Finished(T),
}

impl<T: Send + 'static> Job<T> {
    pub(super) fn spawn<A: Send + 'static>(
        name: &str,
        duty_cycle: DutyCycle,
        given: A,
        work: impl FnOnce(A, &mut Pace) -> T + Send + 'static,
    ) -> Result<Job<T>, (io::Error, A)> {
        let is_stopping = Arc::new(AtomicBool::new(false));
        let flag = is_stopping.clone();
        // A failed spawn drops the closure, so `given` is only sent once the thread exists.
        let (sender, receiver) = crossbeam_channel::bounded(1);
        let run = move || {
            let given = receiver.recv().expect("the spawner sends the argument");
            work(given, &mut Pace::new(duty_cycle, Some(flag)))
        };
        match low_priority::spawn(name, run) {
            Ok(thread) => {
                sender.send(given).expect("the thread waits for its argument");
                Ok(Job(State::OnThread { thread, is_stopping }))
            }
            Err(error) => Err((error, given)),
        }
    }

    pub(super) fn finished(result: T) -> Job<T> {
        Job(State::Finished(result))
    }

    /// Returns whether [`Job::join`] would return at once.
    pub fn is_finished(&self) -> bool {
        match &self.0 {
            State::OnThread { thread, .. } => thread.is_finished(),
            State::Finished(_) => true,
        }
    }

    /// Waits for the job and returns its result. A panic of the job continues in the caller.
    pub fn join(self) -> T {
        match self.0 {
            State::OnThread { thread, .. } => {
                thread.join().unwrap_or_else(|cause| panic::resume_unwind(cause))
            }
            State::Finished(result) => result,
        }
    }

    /// Makes the job's [`Pace`] return `Break`, then joins the job.
    pub fn stop(self) -> T {
        if let State::OnThread { thread, is_stopping } = &self.0 {
            is_stopping.store(true, Ordering::Relaxed);
            thread.thread().unpark();
        }
        self.join()
    }
}
