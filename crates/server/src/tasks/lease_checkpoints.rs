//! Replicates the remaining time of leases, so that a new leader does not restart their full TTL.

use std::sync::Arc;

use apply::Command;
use proto::etcdserverpb::{LeaseCheckpoint, LeaseCheckpointRequest};

use crate::requests::server::Server;
use crate::state::shared::{Local, Store};
use crate::tasks::lease_expiry::LEASE_INTERVAL;

/// Proposes due lease checkpoints while this member leads, if the feature gate `LeaseCheckpoint` is on.
pub async fn checkpoint_leases(server: Server, local: Arc<Local>, store: Arc<Store>) {
    if local.config.lease_checkpoint_interval.is_none() {
        return;
    }
    loop {
        local.clock.next_beat(LEASE_INTERVAL).await;
        let term = server.raft().term();
        let due = store.lessor.with_lock(|lessor| lessor.due_checkpoints(local.clock.now())).await;
        if due.is_empty() {
            continue;
        }
        let checkpoints = due
            .into_iter()
            .map(|due| LeaseCheckpoint { id: due.id.0, remaining_ttl: due.remaining_ttl_secs })
            .collect();
        let request = LeaseCheckpointRequest { checkpoints };
        if let Err(error) = server.propose_as_leader(term, Command::LeaseCheckpoint(request)).await {
            tracing::warn!(%error, "failed to checkpoint leases");
        }
    }
}
