//! Polling with a time limit.

use std::time::{Duration, Instant};

use crate::failure::{Failure, Outcome};

/// How long and how often a condition is checked.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    limit: Duration,
    interval: Duration,
}

impl Wait {
    /// Returns a wait that checks every 20 ms until `limit` has passed.
    pub const fn up_to(limit: Duration) -> Wait {
        Wait { limit, interval: Duration::from_millis(20) }
    }

    /// Sets the pause between two checks.
    pub const fn every(self, interval: Duration) -> Wait {
        Wait { interval, ..self }
    }

    /// Calls `holds` until it returns true or an error.
    pub fn until_true(self, goal: &str, mut holds: impl FnMut() -> Outcome<bool>) -> Outcome {
        self.until(goal, || Ok(holds()?.then_some(())))
    }

    /// Calls `attempt` until it succeeds. After the limit, returns its last error.
    pub fn until_ok<T>(self, mut attempt: impl FnMut() -> Outcome<T>) -> Outcome<T> {
        let mut last = String::new();
        let result = self.until("retries", || Ok(attempt().map_err(|error| last = error.0).ok()));
        result.map_err(|error: Failure| Failure(format!("{error}: {last}")))
    }

    /// Calls `check` until it returns a value or an error. After the limit, returns an error that names `goal`.
    pub fn until<T, E: From<Failure>>(
        self,
        goal: &str,
        mut check: impl FnMut() -> Result<Option<T>, E>,
    ) -> Result<T, E> {
        let started = Instant::now();
        loop {
            if let Some(value) = check()? {
                return Ok(value);
            }
            if started.elapsed() > self.limit {
                return Err(Failure(format!("{goal}: timed out after {:?}", self.limit)).into());
            }
            std::thread::sleep(self.interval);
        }
    }
}
