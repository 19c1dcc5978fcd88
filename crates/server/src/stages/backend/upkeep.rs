//! Measures the free disk space, and starts and cancels automatic defragmentations.

use std::time::Duration;

use apply::AlarmKind;
use disk::Capacity;
use golang::number::human_bytes;

use super::defrag::Defrag;
use super::{BackendStage, Mode};
use crate::config::Maintenance;
use crate::state::space::{Level, LowDisk};
use crate::state::streak::Streak;

/// Time between two measurements.
pub const INTERVAL: Duration = Duration::from_millis(250);

/// A defragmentation must be worthwhile for this long, so that it follows the last of several deletes
/// and compactions.
const SETTLING_TIME: Duration = Duration::from_secs(10);
/// Least time between the starts of two automatic defragmentations.
const DEFRAG_INTERVAL: Duration = Duration::from_secs(3600);
/// A cancelled one is tried again after this time.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// The estimate of the gaps can be too low. So a store that Kubernetes' compactions have not taken out of the reserve
/// in this time is defragmented on trial.
const TRIAL_AFTER: Duration = Duration::from_secs(15 * 60);
const CANCELLATIONS_PER_WARNING: u64 = 5;
const GAIN_BYTES_MIN: u64 = 256 << 20;

/// The reason for an automatic defragmentation. It decides which compactions cancel it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Purpose {
    /// Shrinks the file of a store that is below its quota.
    #[default]
    Routine,
    /// Ends the reserve or the alarm, by the estimate of the gaps.
    Remedy,
    /// Has no expected gain, but ends the reserve if the estimate of the gaps is too low.
    Trial,
}

/// All times are readings of the member's clock.
#[derive(Default)]
pub struct Upkeep {
    next_measurement: Duration,
    next_defrag: Duration,
    /// A trial does not move `next_defrag`, because the operator's deletes may make a defragmentation worthwhile soon.
    next_trial: Duration,
    wants_defrag: Streak,
    in_reserve: Streak,
    purpose: Purpose,
    /// The running defragmentation is cancelled if less than this is free on its disk.
    spare_bytes: u64,
    /// The latest measurement of the database file's disk. `None` with `--maintenance=etcd`.
    capacity: Option<Capacity>,
    /// Bytes that compactions have freed inside pages that are still in use. Counted since the file was opened.
    gap_bytes: u64,
    /// Automatic defragmentations of this file that were cancelled.
    cancellations: u64,
}

impl Upkeep {
    /// Notes that deleting records of `record_bytes` has freed whole pages of `page_bytes`.
    pub fn note_compacted(&mut self, record_bytes: u64, page_bytes: u64) {
        self.gap_bytes = (self.gap_bytes + record_bytes).saturating_sub(page_bytes);
    }

    pub fn note_new_file(&mut self) {
        self.gap_bytes = 0;
        self.cancellations = 0;
    }
}

impl BackendStage {
    pub(super) fn keep_up(&mut self) {
        let now = self.shared.clock.elapsed();
        if self.shared.config.maintenance == Maintenance::Auto && now >= self.upkeep.next_measurement {
            self.upkeep.next_measurement = now + INTERVAL;
            self.measure_disks();
            self.defragment_when_worthwhile(now);
        }
    }

    pub(super) fn cancel_defrag_when_in_the_way(&mut self) {
        if self.mode.defrag().is_some_and(Defrag::is_automatic)
            && let Some(reason) = self.obstacle()
        {
            self.upkeep.cancellations += 1;
            if self.upkeep.cancellations.is_multiple_of(CANCELLATIONS_PER_WARNING) {
                tracing::warn!(
                    reason,
                    attempts = self.upkeep.cancellations,
                    help = "run etcdctl defrag, which snapshots and compactions do not cancel",
                    "the automatic defragmentation is cancelled again and again"
                );
            } else {
                tracing::info!(reason, "cancelled the automatic defragmentation; it is tried again later");
            }
            self.abandon_defrag();
            let retry = self.shared.clock.elapsed() + RETRY_INTERVAL;
            (self.upkeep.next_defrag, self.upkeep.next_trial) = (retry, retry);
        }
    }

    fn measure_disks(&mut self) {
        let config = &self.shared.config;
        let disks = [config.snap_dir(), config.wal_dir()].map(|dir| (self.disk.capacity(&dir), dir));
        self.upkeep.capacity = disks[0].0;
        let low = disks.into_iter().find_map(|(capacity, dir)| {
            let capacity = capacity?;
            capacity.is_low().then_some(LowDisk { dir, capacity })
        });
        self.shared.space.set_low_disk(low);
    }

    /// Returns why no automatic defragmentation may run now.
    fn obstacle(&self) -> Option<&'static str> {
        // A full store is compacted each minute, and the copy of a large one takes longer. So a copy that began in the
        // reserve must normally outlast those compactions.
        let compaction_is_urgent = !self.compaction_waiters.is_empty()
            || match self.upkeep.purpose {
                Purpose::Routine => self.shared.space.level() >= Level::Reserve,
                Purpose::Remedy => false,
                Purpose::Trial => self.shared.space.is_near_alarm() && !self.has_alarm(),
            };
        let obstacles = [
            (self.open_snapshots.any(), "a snapshot is being sent"),
            (!self.has_free(self.upkeep.spare_bytes), "the disk is nearly full"),
            (self.compaction.is_some() && compaction_is_urgent, "a compaction must finish first"),
            (!self.defrag_requests.is_empty(), "a client has requested a defragmentation"),
        ];
        obstacles.into_iter().find_map(|(holds, reason)| holds.then_some(reason))
    }

    /// Returns whether a larger file is harmless: its size does not count against the quota, and the disk has room
    /// for two more.
    pub(super) fn file_may_grow(&self) -> bool {
        self.upkeep.capacity.is_some_and(|capacity| capacity.has_room_for(2 * self.db.stats().size_bytes()))
    }

    fn has_alarm(&self) -> bool {
        self.shared.alarms.load().is_active(AlarmKind::NoSpace)
    }

    fn has_free(&self, bytes: u64) -> bool {
        self.upkeep.capacity.is_none_or(|capacity| capacity.free_bytes >= bytes)
    }

    fn defragment_when_worthwhile(&mut self, now: Duration) {
        let (stats, level) = (self.db.stats(), self.shared.space.level());
        let is_over_quota = level >= Level::Reserve;
        // Gaps count against the quota, so a full store could stay full although much of it has been deleted.
        let gaps = if is_over_quota { self.upkeep.gap_bytes } else { 0 };
        let (size, live) = (stats.size_bytes(), stats.live_bytes().saturating_sub(gaps));
        let quota = self.shared.config.quota().map(i64::unsigned_abs);
        let keeps_alarm = level >= Level::UpperReserve && self.has_alarm();
        let is_wanted = is_worthwhile(size, live, quota, keeps_alarm)
            || self.upkeep.capacity.is_some_and(|capacity| cures_low_disk(capacity, size - live));
        let is_due =
            self.upkeep.wants_defrag.lasts(is_wanted, now, SETTLING_TIME) && now >= self.upkeep.next_defrag;
        let may_have_gaps = is_over_quota && self.shared.views.load().compact_revision().is_some();
        let is_trial_due =
            self.upkeep.in_reserve.lasts(may_have_gaps, now, TRIAL_AFTER) && now >= self.upkeep.next_trial;
        if !matches!(self.mode, Mode::Serving) {
            return;
        }
        let purpose = if is_due && self.compaction.is_none() {
            if is_over_quota { Purpose::Remedy } else { Purpose::Routine }
        } else if is_trial_due {
            // It waits for no compaction, because on a slow disk they may follow each other without a break.
            Purpose::Trial
        } else {
            return;
        };
        self.upkeep.purpose = purpose;
        self.upkeep.spare_bytes = self.upkeep.capacity.map_or(0, spare_bytes);
        // The quarter is for the writes during the copy.
        if self.obstacle().is_none() && self.has_free(live + live / 4 + self.upkeep.spare_bytes) {
            tracing::info!(
                free_in_file = human_bytes(size - live),
                is_trial = purpose == Purpose::Trial,
                "starting an automatic defragmentation"
            );
            self.upkeep.next_trial = now + DEFRAG_INTERVAL;
            if purpose != Purpose::Trial {
                self.upkeep.next_defrag = now + DEFRAG_INTERVAL;
            }
            self.start_defrag(Vec::new());
        }
    }
}

/// `keeps_alarm` says whether the NOSPACE alarm stands and the used bytes are too many to disarm it.
fn is_worthwhile(size_bytes: u64, live_bytes: u64, quota_bytes: Option<u64>, keeps_alarm: bool) -> bool {
    let free_bytes = size_bytes - live_bytes;
    let gain_min = quota_bytes.map_or(GAIN_BYTES_MIN, |quota| GAIN_BYTES_MIN.min(quota / 20));
    let is_near_quota = quota_bytes.is_some_and(|quota| size_bytes > quota - quota / 10);
    // A copy that ends neither the reserve nor the alarm would block a more useful one for an hour.
    let limit = if keeps_alarm { Level::UpperReserve } else { Level::Reserve };
    let is_small_enough = quota_bytes.is_none_or(|quota| Level::of(live_bytes, quota) < limit);
    is_small_enough && free_bytes >= gain_min && (free_bytes >= live_bytes || is_near_quota)
}

fn cures_low_disk(capacity: Capacity, gain_bytes: u64) -> bool {
    capacity.is_low() && !Capacity { free_bytes: capacity.free_bytes + gain_bytes, ..capacity }.is_low()
}

/// Returns how much of the disk a copy must leave free. It must not make the disk low. If the disk is low already,
/// the defragmentation may be the cure, and only leaves room for the log.
fn spare_bytes(capacity: Capacity) -> u64 {
    const TWO_SEGMENTS_BYTES: u64 = 128 << 20;
    let limit = capacity.free_bytes_min();
    if capacity.is_low() { TWO_SEGMENTS_BYTES.min(limit / 2) } else { limit }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_defragmentation_needs_a_gain_and_a_half_empty_or_nearly_full_file() {
        for (size_mib, free_mib, quota_mib, expected) in [
            (512, 256, None, true),
            (300, 255, None, false),
            (513, 256, None, false),
            (300, 255, Some(8000), false),
            (7201, 256, Some(8000), true),
            (7200, 256, Some(8000), false),
            (100, 50, Some(1000), true),
            (1100, 100, Some(1000), false),
            (1000, 49, Some(1000), false),
        ] {
            let quota = quota_mib.map(|mib: u64| mib << 20);
            let found = is_worthwhile(size_mib << 20, (size_mib - free_mib) << 20, quota, false);
            assert_eq!(found, expected, "{free_mib} of {size_mib} MiB free, quota {quota_mib:?}");
        }
    }

    #[test]
    fn under_the_alarm_a_copy_may_exceed_the_quota_if_it_disarms_the_alarm() {
        assert_eq!([1049, 1050].map(|live| is_worthwhile(1150, live, Some(1000), true)), [true, false]);
    }
}
