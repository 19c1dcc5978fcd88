//! The state shared by a member's stages, requests and tasks.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Once};
use std::time::Duration;

use apply::{Alarms, Outcome};
use arc_swap::{ArcSwap, ArcSwapOption};
use crossbeam_channel::Sender;
use disk::Disk;
use membership::{Cluster, ClusterId, Member, MemberId, Version};
use mvcc::{CompactionHashes, MvccError, ReadAt, Revision, View, ViewCell};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::config::Config;
use crate::error::Error;
use crate::network::Network;
use crate::state::answers::{Confirmation, HashKvAnswer};
use crate::state::clock::Clock;
use crate::state::conditions::Conditions;
use crate::state::failure::{Failure, FailureKind};
use crate::state::inlet::Inlet;
use crate::state::inputs::{BackendInput, Batch, RaftInput};
use crate::state::lessor::SharedLessor;
use crate::state::lost_data::Origin;
use crate::state::metrics::Metrics;
use crate::state::passwords::Passwords;
use crate::state::progress::{FileProgress, RaftProgress};
use crate::state::read_waiters::{ApplyWaiters, ReadQueue};
use crate::state::request_id::RequestIds;
use crate::state::slow_syncs::SlowSyncs;
use crate::state::space::Space;
use crate::state::tokens::Tokens;
use crate::state::usage::Usage;
use crate::state::version;
use crate::state::waiters::Waiters;

/// The shared state of one member. Any thread may read it.
pub struct Shared {
    pub config: Config,
    pub metrics: Metrics,
    pub member_id: MemberId,
    pub cluster_id: ClusterId,
    pub origin: Origin,
    /// Completes when the member has stopped for lost data.
    pub loss_reported: Once,
    pub clock: Clock,
    pub disk: Arc<dyn Disk>,
    pub network: Arc<dyn Network>,
    /// Written by the apply and backend stages.
    pub views: Arc<ViewCell>,
    /// The apply stage publishes events here, and watch streams subscribe.
    pub hub: mvcc::watch::Hub,
    /// The apply stage changes the leases. Keep-alives and the lease tasks handle their deadlines.
    pub lessor: SharedLessor,
    /// `cluster` and `alarms` are copies, which the apply stage publishes after each change.
    pub cluster: ArcSwap<Cluster>,
    pub alarms: ArcSwap<Alarms>,
    /// Never older than `views`. A reader loads the view first and checks its permissions afterwards.
    pub auth: ArcSwap<auth::Store>,
    pub tokens: Tokens,
    pub passwords: Passwords,
    pub usage: Usage,
    /// The latest confirmation of this member's leadership.
    pub leadership: Mutex<Option<Confirmation>>,
    /// Hashes computed by compactions. HashKV uses them for those revisions.
    pub compaction_hashes: Mutex<CompactionHashes>,
    pub cluster_version_changed: Notify,
    pub storage_version: ArcSwapOption<Version>,
    pub raft: RaftProgress,
    pub file: FileProgress,
    pub space: Space,
    /// Written by the raft stage.
    pub leader: watch::Sender<Option<MemberId>>,
    /// When the last leader was elected, as this member saw it.
    pub leader_since: Mutex<Option<Duration>>,
    pub conditions: Conditions,
    pub cluster_history: Mutex<ClusterHistory>,
    pub log_syncs: SlowSyncs,
    pub database_syncs: SlowSyncs,
    /// `Some` once the member begins to stop.
    pub stop: watch::Sender<Option<StopReason>>,
    /// Set by the apply stage to request the NOSPACE alarm; cleared by the task that proposes it.
    pub no_space_alarm_wanted: watch::Sender<bool>,
    pub request_ids: RequestIds,
    pub waiters: Waiters<Result<Outcome, Error>>,
    /// A request id drawn when the latest snapshot began to arrive. Requests with lower ids were made before
    /// that.
    pub snapshot_begun: AtomicU64,
    pub reads: ReadQueue,
    pub apply_waiters: ApplyWaiters,
    pub to_raft: Inlet<RaftInput>,
    pub batches_to_backend: Sender<Batch>,
    pub to_backend: Sender<BackendInput>,
}

/// The facts about the cluster that one diagnosis keeps for the next.
#[derive(Default)]
pub struct ClusterHistory {
    pub leaderless_since: Option<Duration>,
    /// Whether the cluster has had several members since this one started.
    pub had_other_members: bool,
}

/// Why the member stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    Asked,
    Failed(Failure),
    /// It is no longer a member of its cluster.
    Removed,
}

impl Shared {
    /// Signals a fatal error. The owner of the member must then stop it and end the process.
    pub fn fail(&self, kind: FailureKind, error: String) {
        tracing::error!(reason = error, "the member stops, because it cannot go on without risking data");
        self.stop_with(StopReason::Failed(Failure { kind, error }));
    }

    /// Stops a member that was removed from its cluster. Compat: start scripts wait for the error's text.
    pub fn stop_as_removed(&self) {
        if self.stop.borrow().is_none() {
            let error = "the member has been permanently removed from the cluster";
            tracing::warn!(local_member_id = %self.member_id, error, "server error");
            tracing::warn!("data-dir used by this member must be removed");
        }
        self.stop_with(StopReason::Removed);
    }

    /// Signals the member to stop. Keeps the first reason if called again.
    pub fn stop_with(&self, reason: StopReason) {
        self.stop.send_if_modified(|stop| match stop {
            Some(_) => false,
            None => {
                *stop = Some(reason);
                true
            }
        });
    }

    /// Converts the error of a failed read. An unreadable database file also stops the member.
    pub fn read_error(&self, error: MvccError) -> Error {
        match error {
            MvccError::Compacted { .. } => Error::Compacted,
            MvccError::FutureRevision { .. } => Error::FutureRevision,
            MvccError::LeaseNotFound(_) => Error::LeaseNotFound,
            MvccError::KeyNotFound => Error::KeyNotFound,
            MvccError::Source(error) => self.file_error(&error),
        }
    }

    /// Stops the member because the database file is unreadable. Returns the error for the client.
    pub fn file_error(&self, error: &dyn std::error::Error) -> Error {
        self.fail(FailureKind::Database, format!("read the database file: {error}"));
        Error::Corrupt
    }

    /// Counts and logs a request that exceeded `--warning-apply-duration` while it was applied or read.
    /// The time from arrival to answer has its own limit, `--warning-unary-request-duration`, which `api` checks.
    ///
    /// `describe` returns the request and the response as text. It can be costly, so it runs only for a slow request.
    pub fn warn_when_slow(
        &self,
        took: Duration,
        prefix: &str,
        describe: impl FnOnce() -> (String, Option<String>),
    ) {
        let expected = self.config.warning_apply_duration;
        if took > expected {
            self.metrics.server.slow_apply.inc();
            let (request, response) = describe();
            tracing::warn!(
                ?took,
                expected_duration = ?expected,
                prefix,
                request,
                response,
                "apply request took too long"
            );
        }
    }

    pub fn hash_kv(&self, view: &View, at: Option<Revision>) -> Result<HashKvAnswer, Error> {
        let kept = at.and_then(|at| self.compaction_hashes.lock().get(at));
        let read_at = at.map_or(ReadAt::Latest, ReadAt::Revision);
        let hashed = match kept {
            Some(hash) => hash,
            None => mvcc::hash_kv(view, read_at).map_err(|error| self.read_error(error))?,
        };
        Ok(HashKvAnswer {
            hash: hashed.hash,
            compact_revision: hashed.compact_revision.map_or(-1, Revision::to_wire),
            hash_revision: hashed.revision,
            revision: view.revision(),
        })
    }

    /// Registers a new member, or its new URLs, with the network and the metrics.
    pub fn note_peer(&self, member: &Member) {
        let (me, id) = (self.member_id.to_string(), member.id.to_string());
        self.metrics.server.known_peers.with_label_values(&[&me, &id]).set(1);
        if member.id != self.member_id {
            self.network.set_peer(member.id, &member.peer_urls);
        }
    }

    /// Disconnects a removed member and updates the metrics.
    pub fn forget_peer(&self, id: MemberId) {
        let (me, gone) = (self.member_id.to_string(), id.to_string());
        self.metrics.server.known_peers.with_label_values(&[&me, &gone]).set(0);
        if id != self.member_id {
            self.network.remove_peer(id);
        }
    }

    /// Publishes the members and versions. Stops this member if the cluster version is too new for it.
    pub fn publish_cluster(&self, cluster: &Cluster) {
        let before = self.cluster.swap(Arc::new(cluster.clone())).version();
        self.metrics.server.is_learner.set(i64::from(self.is_learner()));
        if let Some(now) = cluster.version().filter(|now| Some(*now) != before) {
            self.note_cluster_version(before, now);
            self.cluster_version_changed.notify_one();
            if let Some(refusal) = version::refusal(now) {
                self.fail(FailureKind::ClusterTooNew, refusal);
            }
        }
    }

    fn note_cluster_version(&self, before: Option<Version>, now: Version) {
        let metric = &self.metrics.server.cluster_version;
        if let Some(before) = before {
            metric.with_label_values(&[&before.major_minor()]).set(0);
        }
        metric.with_label_values(&[&now.major_minor()]).set(1);
        let message =
            if before.is_some() { "updated cluster version" } else { "set initial cluster version" };
        tracing::info!(
            cluster_id = %self.cluster_id,
            local_member_id = %self.member_id,
            cluster_version = now.major_minor(),
            from = before.map(|before| before.major_minor()),
            to = before.map(|_| now.major_minor()),
            "{message}"
        );
        tracing::info!(cluster_version = now.major_minor(), "enabled capabilities for version");
    }

    pub fn publish_auth(&self, auth: &auth::Store) {
        self.metrics.server.auth_revision.set(auth.revision() as i64);
        self.auth.store(Arc::new(auth.clone()));
    }

    /// Notifies subscribers of a leader change, and records the time of an election.
    pub fn note_leader(&self, leader: Option<MemberId>) {
        if leader.is_some() {
            *self.leader_since.lock() = Some(self.clock.elapsed());
        }
        self.leader.send_replace(leader);
    }

    pub fn is_leader(&self) -> bool {
        self.raft.leader() == Some(self.member_id)
    }

    /// Returns whether the cluster has no other member.
    pub fn is_alone(&self) -> bool {
        self.cluster.load().members().nth(1).is_none()
    }

    pub fn is_learner(&self) -> bool {
        self.cluster.load().member(self.member_id).is_some_and(|member| member.is_learner)
    }
}

/// Whether a stage continues after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    Continue,
    Stop,
}
