//! Tells a busy log from a quiet one, which decides how much disk space the log reserves.

use std::time::Duration;

/// A log is busy if it takes a whole step of its reservation within this time.
const WINDOW: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct LogLoad {
    window_start: Duration,
    window_bytes: u64,
    is_busy: bool,
}

impl LogLoad {
    pub fn add(&mut self, bytes: u64, step_bytes: u64, now: Duration) {
        self.window_bytes += bytes;
        let is_in_time = now - self.window_start < WINDOW;
        if self.window_bytes >= step_bytes || !is_in_time {
            *self = LogLoad { window_start: now, window_bytes: 0, is_busy: is_in_time };
        }
    }

    pub fn is_busy(&self) -> bool {
        self.is_busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_busy_from_a_fast_step_until_a_slow_one() {
        let mut load = LogLoad::default();
        let after = [(99, 1), (99, 61), (99, 62), (1, 63), (1, 122), (1, 123)].map(|(bytes, secs)| {
            load.add(bytes, 100, Duration::from_secs(secs));
            load.is_busy()
        });
        assert_eq!(after, [false, false, false, true, true, false]);
    }
}
