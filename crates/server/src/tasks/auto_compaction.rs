//! Automatic compaction by the leader (`--auto-compaction-mode`, `--auto-compaction-retention`).
//!
//! [`Compactor`] is a state machine without a clock. The task passes the time and the current revision to the
//! compactor, and proposes the compactions that the compactor returns.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use proto::etcdserverpb::CompactionRequest;
use tokio::time::{MissedTickBehavior, interval};

use crate::config::AutoCompaction;
use crate::error::Error;
use crate::requests::server::Server;
use crate::state::shared::Local;

/// Time between two compactions in revision mode.
const REVISION_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Longest time between two compactions in periodic mode.
const PERIODIC_INTERVAL_MAX: Duration = Duration::from_secs(60 * 60);

/// Samples of the revision per compaction interval in periodic mode.
const SAMPLES_PER_INTERVAL: u32 = 10;

/// Proposes compactions according to `--auto-compaction-mode`, while this member leads.
pub async fn compact_automatically(server: Server, local: Arc<Local>) {
    let clock = &local.clock;
    let mut compactor = Compactor::new(local.config.auto_compaction, clock.elapsed());
    let Some(pause) = compactor.interval() else { return };
    let (mode, compact_period, revision_compaction_retention) = match local.config.auto_compaction {
        AutoCompaction::Off => return,
        AutoCompaction::Periodic(period) => ("periodic", Some(golang::duration::format(period)), None),
        AutoCompaction::Revision(count) => ("revision", None, Some(count)),
    };
    let mut ticks = interval(pause.max(Duration::from_millis(1)));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let revision = server.view().revision().to_wire();
        let Some(target) = compactor.tick(clock.elapsed(), revision, server.is_leader()) else { continue };
        tracing::info!(
            revision = target,
            compact_period,
            revision_compaction_retention,
            "starting auto {mode} compaction"
        );
        let started = clock.elapsed();
        match server.compact(CompactionRequest { revision: target, physical: false }).await {
            Ok(()) | Err(Error::Compacted) => {
                tracing::info!(
                    revision = target,
                    compact_period,
                    revision_compaction_retention,
                    took = ?clock.elapsed() - started,
                    "completed auto {mode} compaction"
                )
            }
            Err(error) => {
                tracing::warn!(
                    revision = target,
                    %error,
                    compact_period,
                    revision_compaction_retention,
                    "failed auto {mode} compaction"
                );
                compactor.failed();
            }
        }
    }
}

pub struct Compactor {
    mode: Mode,
}

enum Mode {
    Off,
    Periodic(Periodic),
    Revision { keep: i64, next: Duration, last: i64 },
}

/// Compacts at the revision sampled one retention period ago: first after a whole retention period, then
/// after each interval.
struct Periodic {
    retention: Duration,
    interval: Duration,
    /// Sampled revisions, oldest first. Once there are `samples_max` of them, they span the retention period.
    samples: VecDeque<i64>,
    samples_max: usize,
    next_sample: Duration,
    next_compaction: Duration,
    last: i64,
}

impl Compactor {
    pub fn new(policy: AutoCompaction, now: Duration) -> Compactor {
        let mode = match policy {
            AutoCompaction::Off => Mode::Off,
            AutoCompaction::Revision(keep) => Mode::Revision {
                keep: i64::try_from(keep).unwrap_or(i64::MAX),
                next: now + REVISION_INTERVAL,
                last: 0,
            },
            AutoCompaction::Periodic(retention) => Mode::Periodic(Periodic::new(retention, now)),
        };
        Compactor { mode }
    }

    /// Returns how often to call [`Compactor::tick`], or `None` if automatic compaction is off.
    pub fn interval(&self) -> Option<Duration> {
        match &self.mode {
            Mode::Off => None,
            Mode::Revision { .. } => Some(REVISION_INTERVAL),
            Mode::Periodic(periodic) => Some(periodic.sample_interval()),
        }
    }

    /// Returns the revision to compact at, if a compaction is due. A follower always gets `None`, but takes
    /// samples so that it can continue if it becomes the leader.
    pub fn tick(&mut self, now: Duration, revision: i64, is_leader: bool) -> Option<i64> {
        match &mut self.mode {
            Mode::Off => None,
            Mode::Periodic(periodic) => periodic.tick(now, revision, is_leader),
            Mode::Revision { keep, next, last } => {
                if now < *next {
                    return None;
                }
                *next = following(*next, REVISION_INTERVAL, now);
                let target = revision.saturating_sub(*keep);
                if !is_leader || target <= 0 || target == *last {
                    return None;
                }
                *last = target;
                Some(target)
            }
        }
    }

    /// Schedules a retry of a failed compaction for the next tick.
    pub fn failed(&mut self) {
        match &mut self.mode {
            Mode::Off => {}
            Mode::Periodic(periodic) => {
                periodic.next_compaction = periodic.next_sample;
                periodic.last = 0;
            }
            Mode::Revision { last, .. } => *last = 0,
        }
    }
}

impl Periodic {
    fn new(retention: Duration, now: Duration) -> Periodic {
        let interval = retention.min(PERIODIC_INTERVAL_MAX);
        let sample_interval = interval / SAMPLES_PER_INTERVAL;
        // Spanning n sample intervals takes n + 1 samples. Source: etcd `v3compactor/periodic.go`, `getRetentions`.
        let samples_max = retention.as_nanos().div_ceil(sample_interval.as_nanos().max(1)) + 1;
        Periodic {
            retention,
            interval,
            samples: VecDeque::new(),
            samples_max: usize::try_from(samples_max).unwrap_or(usize::MAX),
            next_sample: now,
            next_compaction: now + retention,
            last: 0,
        }
    }

    fn sample_interval(&self) -> Duration {
        self.interval / SAMPLES_PER_INTERVAL
    }

    fn tick(&mut self, now: Duration, revision: i64, is_leader: bool) -> Option<i64> {
        if now < self.next_sample {
            return None;
        }
        self.next_sample = following(self.next_sample, self.sample_interval(), now);
        self.samples.push_back(revision);
        if self.samples.len() > self.samples_max {
            self.samples.pop_front();
        }
        if now < self.next_compaction || !is_leader {
            return None;
        }
        debug_assert!(self.retention >= self.interval);
        let target = *self.samples.front()?;
        if target <= 0 || target == self.last {
            return None;
        }
        self.last = target;
        self.next_compaction = following(self.next_compaction, self.interval, now);
        Some(target)
    }
}

/// Returns the deadline after `planned`. Counts from `planned`, because ticks jitter and the next tick could
/// just miss a deadline counted from `now`. Counts from `now` only if a whole interval was missed.
fn following(planned: Duration, interval: Duration, now: Duration) -> Duration {
    let next = planned + interval;
    if next > now { next } else { now + interval }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minutes(count: u64) -> Duration {
        Duration::from_secs(60 * count)
    }

    /// Ticks each minute; the revision is the minute plus one. Returns (minute, compacted revision).
    fn run(policy: AutoCompaction, until: u64) -> Vec<(u64, i64)> {
        let mut compactor = Compactor::new(policy, Duration::ZERO);
        let tick = |minute| compactor.tick(minutes(minute), minute as i64 + 1, true).map(|rev| (minute, rev));
        (0..until).filter_map(tick).collect()
    }

    #[test]
    fn periodic_mode_keeps_one_retention() {
        let compactions = run(AutoCompaction::Periodic(minutes(10)), 40);
        assert_eq!(compactions, vec![(10, 1), (20, 11), (30, 21)]);
    }

    #[test]
    fn a_long_retention_compacts_each_hour_once_it_has_passed() {
        let compactions = run(AutoCompaction::Periodic(minutes(180)), 320);
        assert_eq!(compactions, vec![(180, 1), (240, 61), (300, 121)]);
    }

    #[test]
    fn no_retention_keeps_less_history_than_asked() {
        for retention in [10, 30, 60, 61, 95, 1440] {
            let compactions = run(AutoCompaction::Periodic(minutes(retention)), 4 * retention);
            assert!(compactions.len() >= 3, "{retention}: {compactions:?}");
            for (minute, revision) in compactions {
                let kept = minute + 1 - revision as u64;
                assert!((retention..retention + 6).contains(&kept), "{kept} of {retention} minutes");
            }
        }
    }

    #[test]
    fn revision_mode_keeps_a_count() {
        assert_eq!(run(AutoCompaction::Revision(7), 16), vec![(10, 11 - 7), (15, 16 - 7)]);
    }

    #[test]
    fn late_ticks_skip_no_compaction() {
        let mut compactor = Compactor::new(AutoCompaction::Periodic(minutes(10)), Duration::ZERO);
        let late = |minute: u64| Duration::from_millis(if minute.is_multiple_of(2) { 9 } else { 1 });
        let mut tick = |minute| {
            compactor.tick(minutes(minute) + late(minute), minute as i64 + 1, true).map(|rev| (minute, rev))
        };
        let compactions: Vec<_> = (0..40).filter_map(&mut tick).collect();
        assert_eq!(compactions, vec![(10, 1), (20, 11), (30, 21)]);
    }

    #[test]
    fn a_follower_proposes_nothing_and_a_failure_is_tried_again() {
        let mut compactor = Compactor::new(AutoCompaction::Periodic(minutes(10)), Duration::ZERO);
        for minute in 0..15 {
            assert_eq!(compactor.tick(minutes(minute), minute as i64 + 1, false), None);
        }
        assert!(compactor.tick(minutes(15), 16, true).is_some());
        compactor.failed();
        assert!(compactor.tick(minutes(16), 17, true).is_some());
    }
}
