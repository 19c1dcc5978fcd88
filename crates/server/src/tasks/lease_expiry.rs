//! Revokes expired leases. Only the leader does this, and each revoke goes through the log.

use std::sync::Arc;
use std::time::Duration;

use apply::Command;
use lease::LeaseId;
use proto::etcdserverpb::LeaseRevokeRequest;
use raft::Term;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::background::offload::INLINE_ITEMS_MAX;
use crate::error::Error;
use crate::requests::server::Server;
use crate::state::shared::{Local, Store};

/// How often leases are checked for expiry and due checkpoints. Source: etcd `server/lease/lessor.go`.
pub const LEASE_INTERVAL: Duration = Duration::from_millis(500);

/// Limit on concurrent revokes. Source: etcd `server/etcdserver/server.go`.
const REVOKES_MAX: usize = 16;

/// The records of a lease with at least this many keys are read before its revoke is proposed.
const WARMED_KEYS_MIN: usize = 32;
/// The longest wait for those reads. The revoke is late by that much, and so is the next round.
const WARMING_TIME_MAX: Duration = Duration::from_millis(250);

/// Revokes expired leases while this member leads.
pub async fn expire_leases(server: Server, local: Arc<Local>, store: Arc<Store>) {
    let readers = Arc::new(Semaphore::new(REVOKES_MAX));
    let mut last_round = local.clock.elapsed();
    loop {
        // After a long round, the next one is due already.
        if local.clock.elapsed() - last_round < LEASE_INTERVAL {
            local.clock.next_beat(LEASE_INTERVAL).await;
        }
        last_round = local.clock.elapsed();
        let term = server.raft().term();
        let expired = store.lessor.with_lock(|lessor| lessor.expired(local.clock.now())).await;
        if expired.is_empty() {
            continue;
        }
        // An isolated or stalled leader may have a successor that has renewed these leases.
        if server.ensure_leadership().await.is_err() {
            tracing::warn!(
                leases = expired.len(),
                "not revoking expired leases: leadership is not confirmed"
            );
            continue;
        }
        let mut revokes = JoinSet::new();
        for id in expired {
            if revokes.len() >= REVOKES_MAX {
                revokes.join_next().await;
            }
            let warming = warm_keys(local.clone(), store.clone(), readers.clone(), id);
            let revoke = revoke_expired(server.clone(), id, term);
            revokes.spawn(async move {
                warming.await;
                revoke.await;
            });
        }
        revokes.join_all().await;
    }
}

/// Reads the records of a lease's keys into the page cache, because watchers get the deleted values. Kubernetes' events
/// are an hour old by now, and all writes would wait while the apply stage reads a thousand of them from the disk.
///
/// `readers` limits the threads, which outlive the wait if the disk hangs.
async fn warm_keys(local: Arc<Local>, store: Arc<Store>, readers: Arc<Semaphore>, id: LeaseId) {
    let Ok(permit) = readers.try_acquire_owned() else { return };
    let keys: Vec<_> =
        store.lessor.with_lock(|lessor| lessor.keys(id).take(INLINE_ITEMS_MAX).cloned().collect()).await;
    if keys.len() >= WARMED_KEYS_MIN {
        let warming = local.background.run("warm", move || {
            // A damaged record is reported if a watcher needs it.
            store.views.load().warm(&keys).ok();
            drop(permit);
        });
        tokio::time::timeout(WARMING_TIME_MAX, warming).await.ok();
    }
}

/// Revokes a lease that expired in `term`. A later leader, even this member again, may have renewed it.
async fn revoke_expired(server: Server, id: LeaseId, term: Term) {
    let revoke = Command::LeaseRevoke(LeaseRevokeRequest { id: id.0 });
    match server.as_root().propose_as_leader(term, revoke).await {
        Ok(_) => server.metrics().server.lease_expired.inc(),
        // A client has already revoked the lease, or this member lost its leadership and the next leader
        // decides whether the lease has expired.
        Err(Error::LeaseNotFound | Error::NotLeader) => {}
        // The lease stays expired, so a later check retries.
        Err(error) => tracing::warn!(lease_id = %id, %error, "failed to revoke lease"),
    }
}
