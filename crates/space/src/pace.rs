//! The duty cycle of maintenance that no caller waits for.

use std::time::Duration;

/// Caps each pause, so that a slow disk does not slow the work twice.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Returns the pause after a step of work: the job runs for half of the time.
pub fn pause_after(worked: Duration) -> Duration {
    worked.min(PAUSE_MAX)
}
