//! Decides when a pass of the scrubber is due, and keeps the end of the last pass in the file `member/last-scrub`.
//!
//! The members of a cluster divide the interval among them by the wall clock, so that they do not read at once. A
//! member that has missed its time, or has lost the file, scrubs soon after its start.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use disk::OpenMode;

use crate::state::shared::Local;

/// The longest wait after a start for a pass that is overdue. The start itself has checked the cached data.
const START_DELAY_MAX: Duration = Duration::from_secs(600);

/// A member's share of the interval.
#[derive(Clone, Copy, Debug)]
pub struct Slot {
    pub interval: Duration,
    /// The member's position in the member list, below `members`.
    pub rank: u32,
    pub members: u32,
    /// Shifts all slots, so that clusters on shared storage do not read at once either.
    pub cluster_id: u64,
}

impl Slot {
    /// Returns whether a pass is due. `last` and `now` count from the Unix epoch; `last` is zero if it is unknown.
    pub fn is_due(self, last: Duration, now: Duration, uptime: Duration) -> bool {
        let Slot { interval, rank, members, cluster_id } = self;
        let period = interval.as_nanos();
        let shift = u128::from(cluster_id) + (interval / members * rank).as_nanos();
        let round = |time: Duration| (time.as_nanos() + shift) / period;
        // A pass that lies in the future shows that the clock was set back, and counts as missed too.
        round(last) != round(now) && uptime >= interval.min(START_DELAY_MAX) / members * (rank + 1)
    }
}

fn path(local: &Local) -> PathBuf {
    local.config.member_dir().join("last-scrub")
}

/// Returns the end of the last pass, or zero if the file is missing or malformed.
pub fn load(local: &Local) -> Duration {
    let read = || {
        let mut bytes = [0; 32];
        let len = local.disk.open(&path(local), OpenMode::ReadOnly).ok()?.read_at(&mut bytes, 0).ok()?;
        str::from_utf8(&bytes[..len]).ok()?.strip_suffix('\n')?.parse::<u32>().ok()
    };
    Duration::from_secs(read().unwrap_or(0).into())
}

/// Writes the end of the last pass in Unix seconds. The file is not synced, because its loss only costs one more pass.
pub fn save(local: &Local, finished: Duration) -> io::Result<()> {
    let file = local.disk.open(&path(local), OpenMode::Create)?;
    file.set_len(0)?;
    file.write_at(format!("{}\n", finished.as_secs()).as_bytes(), 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const DAY: u32 = 24 * 60;
    const EPOCH: Duration = Duration::from_secs(1_700_000_000);

    /// Returns the minutes of three days at which a member of three scrubs, if it restarts every `life` minutes.
    fn passes(rank: u32, life: u32) -> Vec<u32> {
        let slot = Slot { interval: MINUTE * DAY, rank, members: 3, cluster_id: 0xcdf8_1819_4e3a_8c32 };
        let mut last = Duration::ZERO;
        let mut scrubs_at = |minute: &u32| {
            let now = EPOCH + MINUTE * *minute;
            let is_due = slot.is_due(last, now, MINUTE * (minute % life));
            last = if is_due { now } else { last };
            is_due
        };
        (0..3 * DAY).filter(|minute| scrubs_at(minute)).collect()
    }

    #[test]
    fn members_scrub_daily_and_apart_even_if_they_restart_hourly() {
        for life in [60, u32::MAX] {
            let all = [0, 1, 2].map(|rank| passes(rank, life));
            assert_eq!(all.each_ref().map(|passes| passes[0]), [4, 7, 10]);
            for passes in &all {
                assert_eq!(passes.len(), 4, "{passes:?}");
                assert!(passes.windows(2).all(|pair| pair[1] - pair[0] <= DAY), "{passes:?}");
            }
            let mut later: Vec<u32> = all.iter().flat_map(|passes| passes[1..].to_vec()).collect();
            later.sort_unstable();
            assert!(later.windows(2).all(|pair| pair[1] - pair[0] >= DAY / 3 - 10), "{later:?}");
        }
    }

    #[test]
    fn a_clock_that_was_set_back_does_not_suspend_the_passes() {
        let slot = Slot { interval: MINUTE * DAY, rank: 0, members: 1, cluster_id: 7 };
        assert!(slot.is_due(EPOCH + MINUTE * DAY * 365, EPOCH, MINUTE * 10));
    }
}
