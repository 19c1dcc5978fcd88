//! The pauses of long work, and the points at which it can be stopped.
//!
//! A low priority is not enough. Linux lets a running thread keep its CPU for some milliseconds whatever its
//! priority, and the disk ignores the priority.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// A slice is the work between two pauses. Small steps count as a slice once they have taken this long in
/// total.
const SLICE_MIN: Duration = Duration::from_millis(1);

/// Small steps between two readings of the clock.
const STEPS_PER_READING: u32 = 32;

/// How long work sleeps after each slice.
pub enum DutyCycle {
    /// The work never sleeps.
    Full,
    /// The same pause follows each slice.
    Fixed(Duration),
    /// The function gets the duration of the slice, and returns the pause.
    Adaptive(Box<dyn Fn(Duration) -> Duration + Send>),
}

impl DutyCycle {
    /// Work in small steps sleeps for about a tenth of its time, so that other threads get the CPU.
    pub const THROTTLED: DutyCycle = DutyCycle::Fixed(Duration::from_micros(100));
}

/// Applies a duty cycle to running work. The work reports its progress, and ends early on `Break`.
pub struct Pace {
    duty_cycle: DutyCycle,
    /// `None` for work that cannot be stopped.
    is_stopping: Option<Arc<AtomicBool>>,
    steps: u32,
    slice_began: Instant,
}

impl Pace {
    pub(super) fn new(duty_cycle: DutyCycle, is_stopping: Option<Arc<AtomicBool>>) -> Pace {
        Pace { duty_cycle, is_stopping, steps: 0, slice_began: Instant::now() }
    }

    /// Sleeps if the steps so far add up to a slice. Call this after each small step, such as one record.
    pub fn after_step(&mut self) -> ControlFlow<()> {
        self.steps += 1;
        if self.steps >= STEPS_PER_READING {
            self.steps = 0;
            if self.slice_began.elapsed() >= SLICE_MIN {
                return self.after_slice();
            }
        }
        self.check_stop()
    }

    /// Works like [`Pace::after_step`], for work that must run to its end.
    pub fn after_unstoppable_step(&mut self) {
        let _ = self.after_step();
    }

    /// Sleeps as the duty cycle says. Call this after each large step, such as a write of one MiB.
    pub fn after_slice(&mut self) -> ControlFlow<()> {
        self.check_stop()?;
        match &self.duty_cycle {
            DutyCycle::Full => {}
            DutyCycle::Fixed(pause) => thread::sleep(*pause),
            DutyCycle::Adaptive(pause_after) => thread::sleep(pause_after(self.slice_began.elapsed())),
        }
        self.begin_slice();
        ControlFlow::Continue(())
    }

    /// Starts a new slice, so that earlier idle time does not count as work.
    pub(super) fn begin_slice(&mut self) {
        self.slice_began = Instant::now();
    }

    pub(super) fn check_stop(&self) -> ControlFlow<()> {
        let is_stopping = self.is_stopping.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed));
        if is_stopping { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}
