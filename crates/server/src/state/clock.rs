//! A monotonic clock that counts from the member's start, real or simulated.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use lease::Now;

/// The Unix time at which a simulated clock starts.
const SIMULATED_EPOCH: Duration = Duration::from_secs(1_700_000_000);

/// Time as the member's threads see it. Clones show the same time.
#[derive(Clone)]
pub struct Clock {
    source: Source,
}

#[derive(Clone)]
enum Source {
    Machine {
        start: Instant,
    },
    /// Nanoseconds, increased by [`Clock::advance`].
    Simulated(Arc<AtomicU64>),
}

impl Default for Clock {
    fn default() -> Clock {
        Clock { source: Source::Machine { start: Instant::now() } }
    }
}

impl Clock {
    /// Returns a clock that only [`Clock::advance`] moves.
    pub fn simulated() -> Clock {
        Clock { source: Source::Simulated(Arc::default()) }
    }

    /// Moves a simulated clock forward.
    ///
    /// # Panics
    /// If the clock is not simulated.
    pub fn advance(&self, by: Duration) {
        match &self.source {
            Source::Machine { .. } => panic!("only a simulated clock can be advanced"),
            Source::Simulated(nanos) => nanos.fetch_add(by.as_nanos() as u64, Ordering::Relaxed),
        };
    }

    pub fn elapsed(&self) -> Duration {
        match &self.source {
            Source::Machine { start } => start.elapsed(),
            Source::Simulated(nanos) => Duration::from_nanos(nanos.load(Ordering::Relaxed)),
        }
    }

    /// Returns the wall-clock time since the Unix epoch. It is not monotonic.
    pub fn unix_time(&self) -> Duration {
        match &self.source {
            Source::Machine { .. } => SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
            Source::Simulated(_) => SIMULATED_EPOCH + self.elapsed(),
        }
    }

    /// Sleeps until the next multiple of `period`. Tasks that use this share their wake-ups, which are most of the
    /// cost of an idle member.
    pub async fn next_beat(&self, period: Duration) {
        let into_period = self.elapsed().as_nanos() % period.as_nanos();
        tokio::time::sleep(period - Duration::from_nanos(into_period as u64)).await;
    }

    pub fn now(&self) -> Now {
        Now(self.elapsed())
    }
}
