//! Compacts a full store in place of kube-apiserver, which cannot compact under the NOSPACE alarm.

use std::collections::VecDeque;
use std::time::Duration;

use crate::defrag::Activity;
use crate::level::Level;
use crate::policy::{Action, Observation, Streak};

/// Source: the default of kube-apiserver's `--etcd-compaction-interval`.
const APISERVER_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// An apiserver that has announced no compaction for this long has stopped compacting.
const APISERVER_SILENCE: Duration = Duration::from_secs(15 * 60);
/// The pause after any compaction.
const PAUSE: Duration = Duration::from_secs(60);
/// Followers act later than the leader, so they compact only if it does not, for example because it is Go's etcd.
const FOLLOWER_DELAY: Duration = Duration::from_secs(3);
const SAMPLES_PER_RETENTION: u32 = 300;
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

/// A Unix time, and the revision at that time.
pub type Sample = (Duration, u64);

/// The history that `--auto-compaction-retention` promises.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retention {
    pub time: Duration,
    pub revisions: u64,
}

#[derive(Default)]
pub(crate) struct Compactions {
    retention: Retention,
    /// Oldest first. Only the first may be older than the retention.
    samples: VecDeque<Sample>,
    apiserver_revision: u64,
    /// Until then an apiserver counts as compacting. `Some` exactly while samples are saved.
    apiserver_until: Option<Duration>,
    next_save: Duration,
    /// The newest compaction that was observed or proposed. `None` before the first observation.
    compacted: Option<u64>,
    earliest: Duration,
    pub due: Streak,
}

impl Compactions {
    pub fn new(retention: Retention, saved: Option<Vec<Sample>>, now: Duration) -> Compactions {
        Compactions {
            retention: Retention { time: retention.time.max(APISERVER_INTERVAL), ..retention },
            apiserver_until: saved.is_some().then_some(now + APISERVER_SILENCE),
            samples: saved.unwrap_or_default().into(),
            ..Compactions::default()
        }
    }

    pub fn decide(&mut self, seen: &Observation, actions: &mut Vec<Action>) {
        let (now, has_alarm) = (seen.now, !seen.alarms.is_empty());
        let is_full = has_alarm || seen.level >= Level::Reserve;
        let target = self.newest_expendable(seen);

        // A full store may silence the apiserver, so its silence does not count then.
        let has_announced = seen.apiserver_revision > self.apiserver_revision;
        self.apiserver_revision = self.apiserver_revision.max(seen.apiserver_revision);
        if has_announced || (is_full && self.apiserver_until.is_some()) {
            self.apiserver_until = Some(now + APISERVER_SILENCE);
            // Under the alarm, a liveness probe may restart the member before a retention has passed.
            if has_announced || (has_alarm && now >= self.next_save) {
                self.next_save = now + SAVE_INTERVAL;
                actions.push(Action::Save(Some(self.samples.clone().into())));
            }
        } else if self.apiserver_until.take_if(|until| now >= *until).is_some() {
            actions.push(Action::Save(None));
        }

        if seen.compact_revision > *self.compacted.get_or_insert(seen.compact_revision) {
            (self.compacted, self.earliest) = (Some(seen.compact_revision), now + PAUSE);
        }
        let is_wanted = is_full && self.apiserver_until.is_some() && target > seen.compact_revision;
        let is_due = is_wanted && seen.leader.is_some() && !seen.is_compacting && now >= self.earliest;
        let delay = if seen.is_leader() { Duration::ZERO } else { FOLLOWER_DELAY };
        let is_leader_busy =
            seen.peers.iter().any(|peer| (Some(peer.0), peer.1) == (seen.leader, Activity::Busy));
        if self.due.lasts(is_due, now, delay) && !is_leader_busy {
            (self.compacted, self.earliest) = (Some(target), now + PAUSE - delay);
            actions.push(Action::Compact(target));
        }
    }

    /// Takes a sample, and returns the newest revision at which a compaction keeps the retention; 0 if none does.
    fn newest_expendable(&mut self, seen: &Observation) -> u64 {
        let Retention { time, revisions } = self.retention;
        if self.samples.back().is_none_or(|last| seen.now >= last.0 + time / SAMPLES_PER_RETENTION) {
            self.samples.push_back((seen.now, seen.revision));
        }
        let is_old = |sample: &&Sample| sample.0 + time <= seen.now;
        while self.samples.get(1).filter(is_old).is_some() {
            self.samples.pop_front();
        }
        self.samples
            .front()
            .filter(is_old)
            .map_or(0, |old| old.1.min(seen.revision.saturating_sub(revisions)))
    }
}
