//! A per-second limit on the short jobs that run at normal priority.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Lets a few short jobs per second run at normal priority. A low-priority thread yields to every program on
/// the machine, which would needlessly delay an occasional login or handshake.
pub struct Allowance {
    per_second: u32,
    /// The start of the current second, and the number of jobs in it.
    asked: Mutex<(Instant, u32)>,
}

impl Allowance {
    pub fn new(per_second: u32) -> Allowance {
        Allowance { per_second, asked: Mutex::new((Instant::now(), 0)) }
    }

    /// Counts a job and returns whether it may run at normal priority.
    pub fn try_acquire(&self) -> bool {
        let mut asked = self.asked.lock();
        if asked.0.elapsed() >= Duration::from_secs(1) {
            *asked = (Instant::now(), 0);
        }
        asked.1 = asked.1.saturating_add(1);
        asked.1 <= self.per_second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_in_a_second_need_not_lower_priority() {
        let allowance = Allowance::new(2);
        assert_eq!([(); 4].map(|()| allowance.try_acquire()), [true, true, false, false]);
        allowance.asked.lock().0 -= Duration::from_secs(1);
        assert!(allowance.try_acquire());
    }
}
