//! Compacts a full store of Kubernetes, which cannot do so itself under the NOSPACE alarm.
//!
//! Every member keeps the schedule, and followers act a little later than the leader. So they propose a compaction
//! only if the leader does not, for example because it is Go's etcd.

use std::time::Duration;

use apply::AlarmKind;
use mvcc::Revision;
use proto::etcdserverpb::CompactionRequest;

use super::revision_times::{self, Samples};
use crate::error::Error;
use crate::requests::server::Server;
use crate::state::space::{COMPACT_REV_KEY, Level};
use crate::state::streak::Streak;

/// Source: the default of kube-apiserver's `--etcd-compaction-interval`.
const RETENTION: Duration = Duration::from_secs(5 * 60);
const INTERVAL: Duration = Duration::from_secs(60);
const FOLLOWER_DELAY: Duration = Duration::from_secs(3);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

pub async fn compact_while_full(server: Server) {
    let shared = &server.shared;
    // Unix time that does not jump while the member runs.
    let epoch = shared.clock.unix_time().saturating_sub(shared.clock.elapsed());
    let now = || epoch + shared.clock.elapsed();
    let first = observe(&server);
    let saved = revision_times::load(shared, (now(), first.revision)).await;
    // `None` while there is no file.
    let mut next_save = saved.is_some().then(now);
    let mut schedule =
        Schedule { samples: saved.unwrap_or_default(), compacted: first.compacted, ..Schedule::default() };
    let mut has_warned = false;
    loop {
        let seen = observe(&server);
        let target = schedule.tick(now(), &seen);
        if !seen.may_be_restarted {
            if next_save.take().is_some() {
                revision_times::remove(shared).await;
            }
        } else if next_save.is_none_or(|time| now() >= time) {
            next_save = Some(now() + SAVE_INTERVAL);
            if let Err(error) = revision_times::save(shared, &schedule.samples, now()).await
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(%error, "failed to save the times of revisions; a restart would delay the compaction");
            }
        }
        if let Some(revision) = target {
            let revision = revision.to_wire();
            tracing::info!(
                revision,
                "the store is full; compacting the history that is older than 5 minutes"
            );
            match server.compact(CompactionRequest { revision, physical: false }).await {
                Ok(()) | Err(Error::Compacted) => {}
                Err(error) => tracing::warn!(
                    revision,
                    %error,
                    "failed to compact the full store; trying again in a minute"
                ),
            }
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

struct Observation {
    revision: Revision,
    compacted: Option<Revision>,
    needs_compaction: bool,
    /// Whether the alarm stands in a store of Kubernetes. A liveness probe may then restart the member.
    may_be_restarted: bool,
    is_leader: bool,
}

fn observe(server: &Server) -> Observation {
    let (shared, view) = (&server.shared, server.view());
    let has_alarm = shared.alarms.load().is_active(AlarmKind::NoSpace);
    let is_full = has_alarm || shared.space.level() >= Level::Reserve;
    // Clients other than Kubernetes may rely on old revisions.
    let may_compact = is_full && view.exists(COMPACT_REV_KEY);
    Observation {
        revision: view.revision(),
        compacted: view.compact_revision(),
        needs_compaction: may_compact && server.raft().leader().is_some(),
        may_be_restarted: may_compact && has_alarm,
        is_leader: server.is_leader(),
    }
}

#[derive(Default)]
struct Schedule {
    /// After a tick, only the first may be older than [`RETENTION`].
    samples: Samples,
    /// The newest compaction that was observed or proposed.
    compacted: Option<Revision>,
    earliest: Duration,
    overdue: Streak,
}

impl Schedule {
    /// Returns the revision to compact at, if this member should propose that now.
    fn tick(&mut self, now: Duration, seen: &Observation) -> Option<Revision> {
        let is_old = |(time, _): &&(Duration, Revision)| *time + RETENTION <= now;
        self.samples.push_back((now, seen.revision));
        while self.samples.get(1).filter(is_old).is_some() {
            self.samples.pop_front();
        }
        if seen.compacted > self.compacted {
            (self.compacted, self.earliest) = (seen.compacted, now + INTERVAL);
        }
        let target = self.samples.front().filter(is_old).map(|(_, revision)| *revision);
        let is_due = seen.needs_compaction && target > seen.compacted && now >= self.earliest;
        let delay = if seen.is_leader { Duration::ZERO } else { FOLLOWER_DELAY };
        if !self.overdue.lasts(is_due, now, delay) {
            return None;
        }
        (self.compacted, self.earliest) = (target, now + INTERVAL - delay);
        target
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs members on a store that gains one revision per second. Returns second, member and revision of each
    /// proposal.
    fn proposals(leads: &[bool], full_from_secs: u64) -> Vec<(u64, usize, u64)> {
        let mut schedules: Vec<Schedule> = leads.iter().map(|_| Schedule::default()).collect();
        let (mut revision, mut compacted, mut proposals) = (Revision::FIRST, None, Vec::new());
        for secs in 0..450 {
            for (member, schedule) in schedules.iter_mut().enumerate() {
                let seen = Observation {
                    revision,
                    compacted,
                    needs_compaction: secs >= full_from_secs,
                    may_be_restarted: false,
                    is_leader: leads[member],
                };
                if let Some(target) = schedule.tick(Duration::from_secs(secs), &seen) {
                    compacted = Some(target);
                    proposals.push((secs, member, target.get()));
                }
            }
            revision = revision.next();
        }
        proposals
    }

    #[test]
    fn the_leader_compacts_each_minute_and_keeps_five() {
        assert_eq!(proposals(&[false, true], 0), [(300, 1, 1), (360, 1, 61), (420, 1, 121)]);
        assert_eq!(proposals(&[false, true], 400), [(400, 1, 101)]);
    }

    #[test]
    fn one_follower_compacts_if_the_leader_does_not() {
        assert_eq!(proposals(&[false, false], 0), [(303, 0, 4), (363, 0, 64), (423, 0, 124)]);
    }
}
