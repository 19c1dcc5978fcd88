//! This member's view of its cluster: the members, the leader and the progress of the log.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use membership::{Cluster, MemberId, Version};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::Local;
use crate::state::answers::Confirmation;
use crate::state::failure::FailureKind;
use crate::state::inlet::Inlet;
use crate::state::inputs::RaftInput;
use crate::state::lost_data::Origin;
use crate::state::progress::RaftProgress;
use crate::state::version;

/// The published state of the cluster and of raft, and the queue of the raft stage.
pub struct Consensus {
    local: Arc<Local>,
    /// A copy of the members and versions, which the apply stage publishes after each change.
    pub cluster: ArcSwap<Cluster>,
    pub cluster_version_changed: Notify,
    pub cluster_history: Mutex<ClusterHistory>,
    pub raft: RaftProgress,
    /// The current leader, if one is known. Written by the raft stage.
    pub leader: watch::Sender<Option<MemberId>>,
    /// When the last leader was elected, as this member saw it.
    pub leader_since: Mutex<Option<Duration>>,
    /// The latest confirmation of this member's leadership.
    pub leadership: Mutex<Option<Confirmation>>,
    pub to_raft: Inlet<RaftInput>,
}

/// The facts about the cluster that `Server::diagnose` keeps from one call to the next.
#[derive(Default)]
pub struct ClusterHistory {
    pub leaderless_since: Option<Duration>,
    /// Whether the cluster has had several members since this member started.
    pub had_other_members: bool,
}

impl Consensus {
    pub fn new(
        local: Arc<Local>,
        cluster: Cluster,
        raft: RaftProgress,
        to_raft: Inlet<RaftInput>,
    ) -> Consensus {
        Consensus {
            local,
            cluster: ArcSwap::from_pointee(cluster),
            cluster_version_changed: Notify::new(),
            cluster_history: Mutex::default(),
            raft,
            leader: watch::Sender::new(None),
            leader_since: Mutex::new(None),
            leadership: Mutex::new(None),
            to_raft,
        }
    }

    /// Publishes the members and versions. Stops this member if the cluster version is too new for this release.
    pub fn publish_cluster(&self, cluster: &Cluster) {
        let before = self.cluster.swap(Arc::new(cluster.clone())).version();
        self.local.metrics.server.is_learner.set(i64::from(self.is_learner()));
        if let Some(now) = cluster.version().filter(|now| Some(*now) != before) {
            self.note_cluster_version(before, now);
            self.cluster_version_changed.notify_one();
            if let Some(refusal) = version::refusal(now) {
                self.local.fail(FailureKind::ClusterTooNew, refusal);
            }
        }
    }

    fn note_cluster_version(&self, before: Option<Version>, now: Version) {
        let metric = &self.local.metrics.server.cluster_version;
        if let Some(before) = before {
            metric.with_label_values(&[&before.major_minor()]).set(0);
        }
        metric.with_label_values(&[&now.major_minor()]).set(1);
        let message =
            if before.is_some() { "updated cluster version" } else { "set initial cluster version" };
        tracing::info!(
            cluster_id = %self.local.cluster_id,
            local_member_id = %self.local.member_id,
            cluster_version = now.major_minor(),
            from = before.map(|before| before.major_minor()),
            to = before.map(|_| now.major_minor()),
            "{message}"
        );
        tracing::info!(cluster_version = now.major_minor(), "enabled capabilities for version");
    }

    /// Notifies subscribers of a leader change, and records the time of an election.
    pub fn note_leader(&self, leader: Option<MemberId>) {
        if leader.is_some() {
            *self.leader_since.lock() = Some(self.local.clock.elapsed());
        }
        self.leader.send_replace(leader);
    }

    pub fn is_leader(&self) -> bool {
        self.raft.leader() == Some(self.local.member_id)
    }

    /// Returns whether the cluster has no other member.
    pub fn is_alone(&self) -> bool {
        self.cluster.load().members().nth(1).is_none()
    }

    pub fn is_learner(&self) -> bool {
        self.cluster.load().member(self.local.member_id).is_some_and(|member| member.is_learner)
    }

    /// Returns whether a sole voter may be a member that lost its directory and founded its cluster again. A
    /// restore, a forced start or a removed member shows that the voter is alone on purpose.
    pub fn may_be_alone_by_mistake(&self) -> bool {
        self.local.origin != Origin::Reset && self.cluster.load().removed().next().is_none()
    }
}
