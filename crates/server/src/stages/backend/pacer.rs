//! Paces defragmentations and compactions by the writes that run beside them.
//!
//! All times are readings of the member's clock, which keeps a simulation deterministic.

use std::time::Duration;

use bolt::copy::Slice;
use raft::Index;

/// The rate of writes is measured over this time.
const RATE_WINDOW: Duration = Duration::from_millis(100);

/// At a higher rate, writes wait for each other anyway, and maintenance must keep up with them.
const LIGHT_WRITES_PER_SEC_MAX: u32 = 3_000;

/// Caps each pause, so that a slow disk does not slow the work twice.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Under a light load, maintenance pauses this many times as long as it has worked.
const LIGHT_PAUSE_FACTOR: u32 = 2;

/// A slice of a compaction touches at most this many separate places of the file, because a sync of the log may
/// queue after all their reads and writes.
const PLACES_PER_SLICE: usize = 48;
const LIGHT_PLACES_PER_SLICE: usize = 12;

/// A busy copier pauses this long for each write: 15 % of the time at 10,000 writes per second.
const PAUSE_PER_WRITE: Duration = Duration::from_micros(15);

/// Above this rate, the copy uses long slices. Writes wait for each other anyway then.
const SHORT_SLICE_WRITES_PER_SEC_MAX: u32 = 6_000;

/// This many short slices in a row that each take longer show a slow disk, on which short slices alone would make
/// the copy very slow. Fewer show only a stall, which a long slice would prolong.
const SLOW_SLICES_MIN: u32 = 8;
const SLOW_SLICE_TIME: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Load {
    Idle,
    /// A write seldom waits for another, so maintenance would cause most of its delay.
    Light,
    Heavy,
}

/// Measures the rate of writes by the applied index.
#[derive(Clone, Copy)]
pub struct LoadGauge {
    writes_per_sec: u32,
    window_began: Duration,
    applied: Index,
}

impl LoadGauge {
    pub fn new(now: Duration, applied: Index) -> LoadGauge {
        LoadGauge { writes_per_sec: 0, window_began: now, applied }
    }

    pub fn observe(&mut self, now: Duration, applied: Index) {
        let elapsed = now.saturating_sub(self.window_began);
        if elapsed >= RATE_WINDOW {
            let writes = applied.0.saturating_sub(self.applied.0);
            let writes_per_sec = (writes as f64 / elapsed.as_secs_f64()).ceil() as u32;
            *self = LoadGauge { writes_per_sec, window_began: now, applied };
        }
    }

    fn load(&self) -> Load {
        match self.writes_per_sec {
            0 => Load::Idle,
            1..=LIGHT_WRITES_PER_SEC_MAX => Load::Light,
            _ => Load::Heavy,
        }
    }

    /// Returns how long the hash of a compaction sleeps after a step. At full speed, it keeps both a CPU and the
    /// disk busy.
    pub fn pause_of_hash(&self, worked: Duration) -> Duration {
        match self.load() {
            Load::Idle => Duration::ZERO,
            Load::Light => (worked * LIGHT_PAUSE_FACTOR).min(PAUSE_MAX),
            Load::Heavy => worked.min(PAUSE_MAX),
        }
    }

    /// Returns the least pause after a slice of deletes.
    pub fn pause_of_deletes(&self, worked: Duration) -> Duration {
        if self.load() == Load::Light { self.pause_of_hash(worked) } else { Duration::ZERO }
    }

    pub fn places_per_slice(&self) -> usize {
        if self.load() == Load::Light { LIGHT_PLACES_PER_SLICE } else { PLACES_PER_SLICE }
    }
}

/// Chooses the slices of a defragmentation's copy, and the pauses between them.
pub struct CopyPacer {
    pub load: LoadGauge,
    slice: Slice,
    /// The number of slow short slices since the last fast one.
    slow_slices: u32,
}

impl CopyPacer {
    pub fn new(load: LoadGauge) -> CopyPacer {
        CopyPacer { load, slice: Slice::Short, slow_slices: 0 }
    }

    /// Returns the pause after a slice that took `worked`, and the size of the next slice.
    pub fn after_slice(&mut self, worked: Duration) -> (Duration, Slice) {
        let was_short = self.slice == Slice::Short;
        if was_short {
            self.slow_slices = if worked > SLOW_SLICE_TIME { self.slow_slices + 1 } else { 0 };
        }
        // On a slow disk, every second slice is short, to notice when the disk is fast again.
        let is_slow = was_short && self.slow_slices >= SLOW_SLICES_MIN;
        let rate = self.load.writes_per_sec;
        let is_short = !is_slow && (1..=SHORT_SLICE_WRITES_PER_SEC_MAX).contains(&rate);
        self.slice = if is_short { Slice::Short } else { Slice::Long };
        let pause = match self.load.load() {
            Load::Idle => Duration::ZERO,
            Load::Light if self.slow_slices < SLOW_SLICES_MIN => worked * LIGHT_PAUSE_FACTOR,
            // The writers get at least a ninth of the time, because few writes can be large, and at most half.
            _ => worked.mul_f64((PAUSE_PER_WRITE * rate).as_secs_f64().clamp(0.125, 1.0)),
        };
        (pause.min(PAUSE_MAX), self.slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pacer(writes_per_sec: u64) -> CopyPacer {
        let mut load = LoadGauge::new(Duration::ZERO, Index(0));
        load.observe(Duration::from_secs(1), Index(writes_per_sec));
        CopyPacer::new(load)
    }

    #[test]
    fn a_copy_is_gentlest_beside_a_light_load() {
        for (rate, pause_micros, slice) in [
            (0, 0, Slice::Long),
            (1, 16_000, Slice::Short),
            (3_000, 16_000, Slice::Short),
            (3_001, 1_000, Slice::Short),
            (25_000, 3_000, Slice::Long),
            (u64::MAX, 8_000, Slice::Long),
        ] {
            let next = pacer(rate).after_slice(Duration::from_millis(8));
            assert_eq!(next, (Duration::from_micros(pause_micros), slice), "{rate} writes per second");
        }
        assert_eq!(pacer(1).after_slice(Duration::from_secs(1)).0, PAUSE_MAX);
    }

    #[test]
    fn slices_are_long_on_a_slow_disk_but_not_after_a_stall() {
        let (mut pacer, millis) = (pacer(100), Duration::from_millis);
        for _ in 1..SLOW_SLICES_MIN {
            assert_eq!(pacer.after_slice(millis(16)), (millis(32), Slice::Short));
        }
        for (worked, pause, slice) in [
            (16, 2, Slice::Long),
            (80, 10, Slice::Short),
            (16, 2, Slice::Long),
            (8, 1, Slice::Short),
            (1, 2, Slice::Short),
        ] {
            assert_eq!(pacer.after_slice(millis(worked)), (millis(pause), slice));
        }
    }

    #[test]
    fn a_compaction_is_gentlest_beside_a_light_load() {
        let millis = Duration::from_millis;
        let mut gauge = LoadGauge::new(millis(0), Index(0));
        for (now, applied, hash, deletes, places) in
            [(99, 50, 0, 0, 48), (100, 300, 8, 8, 12), (200, 700, 4, 0, 48), (300, 700, 0, 0, 48)]
        {
            gauge.observe(millis(now), Index(applied));
            let pauses = (gauge.pause_of_hash(millis(4)), gauge.pause_of_deletes(millis(4)));
            assert_eq!(
                (pauses, gauge.places_per_slice()),
                ((millis(hash), millis(deletes)), places),
                "at {now} ms"
            );
        }
    }
}
