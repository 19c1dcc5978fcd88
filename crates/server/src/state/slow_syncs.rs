//! Remembers the slow syncs of one directory, for the condition "slow disk".

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;

use crate::state::clock::Clock;

/// Slow syncs are counted over this time.
const WINDOW: Duration = Duration::from_secs(60);
/// This many slow syncs within [`WINDOW`] make a disk slow. A single slow sync is common on a healthy machine.
const SLOW_SYNCS_MIN: usize = 3;
/// A sync that has not returned after this time makes a disk slow by itself.
const STUCK_AFTER: Duration = Duration::from_secs(5);

pub struct SlowSyncs {
    clock: Clock,
    limit: Duration,
    syncs: Mutex<Syncs>,
}

#[derive(Default)]
struct Syncs {
    /// The start of the sync in progress.
    running: Option<Duration>,
    /// The end and the duration of each slow sync in the window. Syncs do not overlap, which bounds their number.
    slow: VecDeque<(Duration, Duration)>,
}

/// The evidence that a disk is slow. A sync that is stuck counts as one of the slow syncs.
#[derive(Debug, PartialEq, Eq)]
pub struct Slowness {
    pub count: usize,
    pub longest: Duration,
    /// The time since the first of these syncs began.
    pub age: Duration,
}

impl SlowSyncs {
    /// A sync is slow if it takes longer than `limit`.
    pub fn new(clock: Clock, limit: Duration) -> SlowSyncs {
        SlowSyncs { clock, limit, syncs: Mutex::default() }
    }

    pub fn begin(&self) {
        self.syncs.lock().running = Some(self.clock.elapsed());
    }

    pub fn finish(&self) {
        let now = self.clock.elapsed();
        let mut syncs = self.syncs.lock();
        let took = now - syncs.running.take().unwrap_or(now);
        if took > self.limit {
            syncs.slow.push_back((now, took));
        }
    }

    /// Forgets the syncs that have left the window, and returns `None` if the disk is fast enough.
    pub fn check(&self) -> Option<Slowness> {
        let mut syncs = self.syncs.lock();
        let now = self.clock.elapsed();
        syncs.slow.retain(|(end, _)| now - *end < WINDOW);
        let stuck = syncs.running.map(|start| (now, now - start)).filter(|(_, took)| *took >= STUCK_AFTER);
        if stuck.is_none() && syncs.slow.len() < SLOW_SYNCS_MIN {
            return None;
        }
        let all = || syncs.slow.iter().copied().chain(stuck);
        let (first_end, first_took) = all().next()?;
        let longest = all().map(|(_, took)| took).max()?;
        Some(Slowness { count: all().count(), longest, age: now - first_end + first_took })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn three_slow_syncs_in_a_minute_make_a_disk_slow() {
        let syncs = SlowSyncs::new(Clock::simulated(), millis(100));
        for took in [700, 100, 200, 101] {
            assert_eq!(syncs.check(), None);
            syncs.begin();
            syncs.clock.advance(millis(took));
            syncs.finish();
        }
        assert_eq!(syncs.check(), Some(Slowness { count: 3, longest: millis(700), age: millis(1101) }));
        syncs.clock.advance(millis(59_598));
        assert!(syncs.check().is_some());
        syncs.clock.advance(millis(1));
        assert_eq!(syncs.check(), None);
    }

    #[test]
    fn a_sync_that_does_not_return_makes_a_disk_slow() {
        let syncs = SlowSyncs::new(Clock::simulated(), millis(100));
        syncs.begin();
        syncs.clock.advance(millis(4_999));
        assert_eq!(syncs.check(), None);
        syncs.clock.advance(millis(1));
        assert_eq!(syncs.check(), Some(Slowness { count: 1, longest: millis(5_000), age: millis(5_000) }));
    }
}
