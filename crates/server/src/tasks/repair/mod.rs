//! Repairs this member from the others, and shows the conditions `Damage` and `Repairing`. `state/repair` has the steps.
//!
//! A running member with a damaged database file has forgotten nothing, so its vote still helps the cluster. It falls
//! silent only while a majority without it can vote, and votes again if its inquiry times out.

mod refill;
mod silence;
mod survey;

use std::sync::Arc;
use std::time::Duration;

use raft::Answer;
use tokio::time::{sleep, timeout};

use crate::requests::server::Server;
use crate::state::conditions::{Condition, ConditionKind};
use crate::state::damage::FileHealth;
use crate::state::inputs::RaftInput;
use crate::state::repair::{Fitness, Marker, Obstacle, Step, history};
use crate::state::shared::{Consensus, Local, StopReason};

/// Election timeouts for which a member with an intact log stays silent.
const SILENCE_TIMEOUTS: u32 = 5;
/// Upper limit on the election timeouts between two attempts. A failed leadership transfer holds up writes for one.
const BACKOFF_TIMEOUTS_MAX: u32 = 60;

/// The help of a repair that makes progress.
const WAIT: &str = "wait: this member refills itself from the leader, and serves clients again when it has caught up. Keep \
                    the other members running meanwhile. kubeadm's startup probe restarts the member after 4 minutes: if \
                    the refill needs longer, raise failureThreshold of startupProbe in /etc/kubernetes/manifests/etcd.yaml";

struct Repairer {
    server: Server,
    local: Arc<Local>,
    consensus: Arc<Consensus>,
}

pub async fn repair(server: Server, local: Arc<Local>, consensus: Arc<Consensus>) {
    // A refill is recorded during the start that precedes it.
    let newest_secs = history::newest_secs(local.repair.disk.as_ref(), &local.config);
    local.metrics.scrub.last_repair.set(newest_secs.unwrap_or(0).cast_signed());
    let resumed = local.repair.resumed.as_ref().map(|resumed| resumed.marker.clone());
    let repairer = Repairer { server, local, consensus };
    match resumed {
        Some(marker @ Marker { step: Step::Refilling(answer), .. }) => repairer.refill(marker, answer).await,
        Some(mut marker) => {
            if let Some(answer) = repairer.inquire(&mut marker).await {
                repairer.restart_to_refill(marker, answer).await;
            }
            return;
        }
        None => {}
    }
    repairer.watch_file().await;
}

impl Repairer {
    /// Waits for confirmed damage in the database file, and tries to repair it until the member restarts.
    async fn watch_file(&self) {
        let mut health = self.local.file_health.subscribe();
        let mut failures = 0;
        loop {
            let FileHealth::Damaged(evidence) = health.borrow_and_update().clone() else {
                self.local.conditions.replace(ConditionKind::Damage, None);
                if health.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let mut marker = Marker {
                member_id: self.local.member_id,
                cluster_id: self.local.cluster_id,
                members: self.server.cluster().members().cloned().collect(),
                evidence,
                holds_data: true,
                is_from_start: false,
                commit: self.consensus.raft.committed(),
                step: Step::Silent,
            };
            if !self.prepare(&marker, &mut failures).await {
                sleep(self.backoff(failures)).await;
                continue;
            }
            if let Some(answer) = self.attempt(&mut marker).await {
                return self.restart_to_refill(marker, answer).await;
            }
            failures += 1;
            // Members that have failed together try again at different times.
            let rank = marker.members.iter().position(|member| member.id == marker.member_id).unwrap_or(0);
            sleep(self.backoff(failures) + self.local.config.election_timeout * rank as u32).await;
        }
    }

    /// Shows the condition, and gives up leadership. Returns whether the member may fall silent.
    async fn prepare(&self, marker: &Marker, failures: &mut u32) -> bool {
        let Local { config, repair, clock, member_id, conditions, .. } = &*self.local;
        let show = |help: String| {
            let condition = Condition::new(ConditionKind::Damage, "damaged database file", help);
            conditions.replace(
                ConditionKind::Damage,
                [condition.with("error", &*marker.evidence).failing_requests()],
            );
        };
        let is_recurring = || history::is_exhausted(repair.disk.as_ref(), config, clock.unix_time());
        let obstacle = Obstacle::find(config, *member_id, &marker.members)
            .or_else(|| is_recurring().then_some(Obstacle::Recurring));
        show(obstacle.map_or_else(
            || {
                "reads that need the damaged pages fail on this member. It repairs itself as soon as a majority of the \
                 other voters can vote, and one of them is sound: see etcdctl endpoint status --cluster, and start the \
                 members that are down"
                    .to_owned()
            },
            |obstacle| obstacle.help(config, *member_id),
        ));
        if !config.auto_repair {
            return false;
        }
        let voters = self.ask_voters(&marker.members).await;
        // A damaged leader cannot send the snapshot that another member may be waiting for.
        if self.server.is_leader()
            && voters.can_elect_with_this_member()
            && let Some(to) = voters.pick(Fitness::Sound, *member_id, *failures)
        {
            self.server.try_transfer(to, to, 2 * config.election_timeout).await;
            *failures += u32::from(self.server.is_leader());
        }
        obstacle.is_none() && voters.can_refill() && !self.server.is_leader()
    }

    /// Falls silent for a limited time. Returns the answer if the member may discard its files; it then stays silent.
    async fn attempt(&self, marker: &mut Marker) -> Option<Answer> {
        // Of two members that announce a repair at once, at least one sees the other in its survey.
        self.local.repair.set_active(true);
        if self.ask_voters(&marker.members).await.can_refill()
            && let Ok(Some(answer)) =
                timeout(self.local.config.election_timeout * SILENCE_TIMEOUTS, self.inquire(marker)).await
            // A voter may have failed meanwhile, and the cluster then needs this member's vote.
            && self.ask_voters(&marker.members).await.can_refill()
        {
            return Some(answer);
        }
        self.vote_again();
        None
    }

    fn vote_again(&self) {
        self.consensus.to_raft.send(RaftInput::VoteAgain).ok();
        self.local.repair.set_active(false);
        self.local.conditions.replace(ConditionKind::Repairing, None);
    }

    /// Records `answer` in the marker, and has the process restart, which sets the files aside.
    async fn restart_to_refill(&self, mut marker: Marker, answer: Answer) {
        marker.step = Step::Clearing(answer);
        // A failed write may still have reached the disk, so the member must stay silent.
        self.until_done(&marker, || {
            marker.save(self.local.repair.disk.as_ref(), &self.local.config.wal_dir())
        })
        .await;
        tracing::warn!(
            leader = self.name_of(&marker, answer.leader),
            term = answer.term.0,
            index = answer.index.0,
            "a leader was elected without this member, and can refill it"
        );
        self.local.stop_with(StopReason::Restart);
    }

    /// Retries a change to the marker until it succeeds.
    async fn until_done(&self, marker: &Marker, change: impl Fn() -> std::io::Result<()>) {
        while let Err(error) = change() {
            let path = self.local.config.repair_marker();
            let help = "free space on that disk, or repair it (df -h, dmesg); the repair then continues";
            self.show(marker, format!("cannot change {}: {error}", path.display()), help.to_owned());
            sleep(self.local.config.election_timeout).await;
        }
    }

    fn show(&self, marker: &Marker, summary: String, help: String) {
        let condition = Condition::new(ConditionKind::Repairing, "repairing", help).summarised(summary);
        let condition = condition.with("error", &*marker.evidence).failing_requests();
        self.local.conditions.replace(ConditionKind::Repairing, [condition]);
    }

    fn name_of(&self, marker: &Marker, id: u64) -> String {
        let member = marker.members.iter().find(|member| member.id.0 == id && member.is_started());
        member.map_or_else(|| membership::MemberId(id).to_string(), |member| member.attributes.name.clone())
    }

    fn backoff(&self, failures: u32) -> Duration {
        self.local.config.election_timeout * 2_u32.saturating_pow(failures).min(BACKOFF_TIMEOUTS_MAX)
    }
}
