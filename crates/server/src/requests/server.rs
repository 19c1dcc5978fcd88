//! The handle of a running member, and its status.
//!
//! Requests are the API's own messages, which `api` has validated. No method blocks the calling thread unless
//! its doc says so.

use std::sync::Arc;

use auth::Caller;
use membership::{Cluster, ClusterId, MemberId, Version};
use raft::Index;
use tokio::sync::{oneshot, watch};

use crate::config::Config;
use crate::error::Error;
use crate::state::failure::FailureKind;
use crate::state::inputs::RaftInput;
use crate::state::metrics::Metrics;
use crate::state::progress::{FileProgress, RaftProgress};
use crate::state::shared::{Shared, StopReason};

/// A handle to a running member, bound to a caller, which is anonymous at first. Cheap to clone.
///
/// The methods are grouped by file, in `requests/` unless noted:
///
/// | file | methods for |
/// |---|---|
/// | `server.rs` | ids, configuration, metrics, status |
/// | `usage.rs` | what fills the store, and which clients write it |
/// | `access.rs` | identifying the caller, permission checks |
/// | `reads.rs` | views, linearizable reads, the watch hub |
/// | `writes.rs`, `old_txns.rs` | put, delete, transactions |
/// | `space.rs` | refusing writes for lack of space, the NOSPACE alarm |
/// | `leases.rs` | granting, renewing, revoking and listing leases |
/// | `users.rs` | users, roles, logins |
/// | `members.rs` | listing and changing members |
/// | `leadership.rs` | confirming and transferring leadership |
/// | `maintenance.rs` | compaction, alarms, defragmentation, hashes, snapshots |
/// | `diagnosis.rs`, `space_conditions.rs` | conditions: the troubles that the member has now |
/// | `backups.rs` | what the crate `backup` needs: the log, the member's fitness, the archive's status |
/// | `downgrade.rs` | downgrades |
/// | `from_peers.rs` | raft messages and snapshots from other members |
/// | `repair.rs` | the state of a repair from the other members |
/// | `strangers.rs` | peers that have this cluster's id, but are not in the member list |
/// | `propose.rs` | the way into the log that all writes share (internal) |
/// | `tasks/mod.rs` | waiting for readiness |
#[derive(Clone)]
pub struct Server {
    /// Hidden from tasks, which get only the groups of [`Shared`] that they use.
    pub(super) shared: Arc<Shared>,
    pub(crate) caller: Caller,
}

impl Server {
    pub(crate) fn new(shared: Arc<Shared>) -> Server {
        Server { shared, caller: Caller::default() }
    }

    /// Sleeps until the next multiple of `period` on the member's clock, so that periodic tasks wake together.
    pub async fn next_beat(&self, period: std::time::Duration) {
        self.shared.local.clock.next_beat(period).await;
    }

    pub fn config(&self) -> &Config {
        &self.shared.local.config
    }

    pub fn metrics(&self) -> &Metrics {
        &self.shared.local.metrics
    }

    /// Updates the metrics that are sampled on demand. Call this before a scrape.
    pub fn refresh_metrics(&self) {
        self.diagnose();
        let counters = self.shared.store.hub.counters();
        let metrics = &self.shared.local.metrics.mvcc;
        metrics.watch_stream.set(counters.streams as i64);
        metrics.watcher.set(counters.watchers as i64);
        metrics.slow_watcher.set(counters.slow_watchers as i64);
        metrics.pending_events.set(counters.pending_events as i64);
        metrics.events.inc_by(counters.events.saturating_sub(metrics.events.get()));
        metrics.current_revision.set(self.view().revision().to_wire());
    }

    pub fn cluster_id(&self) -> ClusterId {
        self.shared.local.cluster_id
    }

    pub fn member_id(&self) -> MemberId {
        self.shared.local.member_id
    }

    pub fn raft(&self) -> &RaftProgress {
        &self.shared.consensus.raft
    }

    /// Returns the status of the raft core. On the leader it includes the followers' progress.
    ///
    /// # Errors
    /// The member has stopped.
    pub async fn raft_status(&self) -> Result<raft::Status, Error> {
        let (reply, status) = oneshot::channel();
        self.shared.consensus.to_raft.send(RaftInput::AskStatus(reply)).map_err(|_| Error::Stopped)?;
        status.await.map_err(|_| Error::Stopped)
    }

    pub fn file(&self) -> &FileProgress {
        &self.shared.files.database
    }

    /// Returns the members and versions as of the last applied entry.
    pub fn cluster(&self) -> Arc<Cluster> {
        self.shared.consensus.cluster.load_full()
    }

    pub fn storage_version(&self) -> Option<Version> {
        let named = self.shared.files.storage_version.load().as_deref().copied();
        // A database file of etcd 3.5 records no version. A new file also counts as 3.5 until this member
        // writes a storage version to it.
        named.or_else(|| (self.shared.consensus.raft.applied() > Index::ZERO).then_some(Version::new(3, 5)))
    }

    pub fn is_leader(&self) -> bool {
        self.shared.consensus.is_leader()
    }

    pub fn is_learner(&self) -> bool {
        self.shared.consensus.is_learner()
    }

    /// Subscribes to the current leader, as known to this member.
    pub fn leader(&self) -> watch::Receiver<Option<MemberId>> {
        self.shared.consensus.leader.subscribe()
    }

    /// Stops the member because of an error that was noticed outside this crate.
    pub fn fail(&self, kind: FailureKind, error: String) {
        self.shared.local.fail(kind, error);
    }

    /// Subscribes to the stop reason, which is `None` until the member begins to stop.
    pub fn stopping(&self) -> watch::Receiver<Option<StopReason>> {
        self.shared.local.stop.subscribe()
    }
}
