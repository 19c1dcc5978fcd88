//! Lease requests. Grants and revokes go through the log. Only the leader tracks expiry, so other members
//! forward keep-alives and time-to-live requests to the leader.

use std::time::Duration;

use apply::{Command, Outcome};
use bytes::Bytes;
use lease::{LeaseId, Lessor, RenewError};
use membership::Member;
use mvcc::Revision;
use prost::Message;
use proto::etcdserverpb::{
    LeaseCheckpoint, LeaseCheckpointRequest, LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout_at};

use crate::background::offload::{INLINE_ITEMS_MAX, offload_if};
use crate::error::Error;
use crate::network::AskError;
use crate::requests::server::Server;
use crate::state::read_waiters::Until;

/// Retry interval of a keep-alive that waits for an expired lease to be revoked, or for the lessor to be
/// promoted.
const EXPIRED_POLL: Duration = Duration::from_millis(20);

/// Pause between attempts to reach the leader. Source: etcd `server/etcdserver/v3_server.go`.
const FORWARD_RETRY: Duration = Duration::from_millis(50);

/// The leader's HTTP status for an unknown lease.
/// Source: etcd `server/lease/leasehttp/http.go`.
const STATUS_NOT_FOUND: u16 = 404;

/// A lease's times, in seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseTimes {
    /// Truncated toward zero; may be negative between the deadline and the revoke.
    pub remaining_secs: i64,
    pub granted_secs: i64,
    /// Attached keys, sorted; empty unless asked for.
    pub keys: Vec<Bytes>,
}

/// Whether an answer about a lease lists its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseKeys {
    Listed,
    Omitted,
}

impl Server {
    /// Grants a lease; `None` lets the server choose its id.
    pub async fn lease_grant(&self, id: Option<LeaseId>, ttl_secs: i64) -> Result<(LeaseId, i64), Error> {
        let id = id.unwrap_or_else(|| self.draw_lease_id());
        let command = Command::LeaseGrant(LeaseGrantRequest { id: id.0, ttl: ttl_secs });
        self.check_space(&command).await?;
        match self.propose(command).await? {
            Outcome::LeaseGrant { id, ttl_secs } => Ok((id, ttl_secs)),
            other => unreachable!("a lease grant was answered {other:?}"),
        }
    }

    fn draw_lease_id(&self) -> LeaseId {
        loop {
            let id = (self.shared.in_flight.request_ids.next() & i64::MAX as u64) as i64;
            if id != 0 {
                return LeaseId(id);
            }
        }
    }

    /// Revokes a lease. Returns the store's revision after the attached keys are deleted.
    pub async fn lease_revoke(&self, id: LeaseId) -> Result<Revision, Error> {
        match self.propose(Command::LeaseRevoke(LeaseRevokeRequest { id: id.0 })).await? {
            Outcome::LeaseRevoke { revision, .. } => Ok(revision),
            other => unreachable!("a lease revoke was answered {other:?}"),
        }
    }

    /// Renews a lease. Returns its TTL in seconds, or `None` if it does not exist.
    pub async fn lease_renew(&self, id: LeaseId) -> Result<Option<i64>, Error> {
        let deadline = Instant::now() + self.shared.local.config.request_timeout();
        loop {
            let leader = self.known_leader(deadline).await?;
            if leader.id == self.shared.local.member_id {
                match self.renew_here(id).await {
                    // This member lost the leadership; retry with the new leader.
                    Err(Error::NotPrimaryLessor) if Instant::now() < deadline => {}
                    renewed => return renewed,
                }
            } else {
                let asked = |url: &str, limit| self.shared.local.network.ask_renew(url, id, limit);
                match self.ask_leader(&leader, deadline, asked).await {
                    Ok(ttl_secs) => return Ok(Some(ttl_secs)),
                    Err(AskError::Refused { status: STATUS_NOT_FOUND, .. }) => {
                        if self.is_gone(id).await == Ok(true) {
                            return Ok(None);
                        }
                    }
                    Err(error) => tracing::debug!(%error, lease_id = %id, "the leader did not renew a lease"),
                }
            }
            if Instant::now() >= deadline {
                return Err(Error::Timeout);
            }
            sleep(FORWARD_RETRY).await;
        }
    }

    /// Handles [`Server::lease_renew`] on the leader.
    ///
    /// # Errors
    /// [`Error::NotPrimaryLessor`] when another member leads.
    pub async fn renew_here(&self, id: LeaseId) -> Result<Option<i64>, Error> {
        // An isolated or stalled leader may already have a successor, which would let this lease expire.
        self.ensure_recent_leadership().await?;
        if !self.shared.local.config.fast_lease_keep_alive {
            self.wait_applied().await?;
        }
        let deadline = Instant::now() + self.shared.local.config.request_timeout();
        let mut has_cleared_checkpoint = false;
        loop {
            let renewed = self
                .shared
                .store
                .lessor
                .with_lock(|lessor| lessor.renew(id, self.shared.local.clock.now()))
                .await;
            match renewed {
                // The lease may be revoked while its checkpoint is cleared, so the loop renews it again afterwards.
                Ok(renewed) if renewed.clear_checkpoint && !has_cleared_checkpoint => {
                    self.clear_checkpoint(id).await?;
                    has_cleared_checkpoint = true;
                }
                Ok(renewed) => {
                    self.shared.local.metrics.lease.renewed.inc();
                    return Ok(Some(renewed.ttl_secs));
                }
                Err(RenewError::NotFound { .. }) if self.is_gone(id).await? => return Ok(None),
                // The grant was applied while `is_gone` waited; retry.
                Err(RenewError::NotFound { .. }) if Instant::now() < deadline => {}
                // A new leader's lessor is promoted once the first entry of its term is applied.
                Err(RenewError::NotPrimary) if self.is_leader() && Instant::now() < deadline => {
                    sleep(EXPIRED_POLL).await;
                }
                Err(RenewError::NotPrimary) => return Err(Error::NotPrimaryLessor),
                // Wait for the revoke. Success now would promise to keep keys that are about to be deleted.
                Err(RenewError::Expired { .. }) if Instant::now() < deadline => sleep(EXPIRED_POLL).await,
                Err(RenewError::Expired { .. } | RenewError::NotFound { .. }) => return Err(Error::Timeout),
            }
        }
    }

    /// Confirms with a quorum that a lease does not exist.
    ///
    /// "No such lease" ends a client's session. An isolated leader, Kelson's or etcd's, does not know the
    /// leases that its successor has granted, so a leader's own state is not enough for that answer.
    ///
    /// # Errors
    /// [`Error::NotPrimaryLessor`] if no quorum answers or the leader changes; the caller then retries.
    async fn is_gone(&self, id: LeaseId) -> Result<bool, Error> {
        self.read_index(Until::Applied).await.map_err(|error| match error {
            Error::Stopped => error,
            _ => Error::NotPrimaryLessor,
        })?;
        Ok(!self.shared.store.lessor.with_lock(|lessor| lessor.contains(id)).await)
    }

    /// Clears the replicated remaining time of a renewed lease.
    async fn clear_checkpoint(&self, id: LeaseId) -> Result<(), Error> {
        let checkpoints = vec![LeaseCheckpoint { id: id.0, remaining_ttl: 0 }];
        self.propose(Command::LeaseCheckpoint(LeaseCheckpointRequest { checkpoints })).await.map(|_| ())
    }

    /// Returns the remaining and granted time of a lease, or `None` if it does not exist.
    pub async fn lease_times(&self, id: LeaseId, keys: LeaseKeys) -> Result<Option<LeaseTimes>, Error> {
        let deadline = Instant::now() + self.shared.local.config.request_timeout();
        loop {
            let leader = self.known_leader(deadline).await?;
            if leader.id == self.shared.local.member_id {
                match self.lease_times_here(id, keys).await {
                    Err(Error::NotPrimaryLessor) => {}
                    times => return times,
                }
            } else if let Some(times) = self.ask_lease_times(&leader, deadline, id, keys).await {
                return times;
            }
            if Instant::now() >= deadline {
                return Err(Error::Timeout);
            }
            sleep(FORWARD_RETRY).await;
        }
    }

    /// Forwards a time-to-live request to the leader. The outer `None` means that the caller should retry.
    async fn ask_lease_times(
        &self,
        leader: &Member,
        deadline: Instant,
        id: LeaseId,
        keys: LeaseKeys,
    ) -> Option<Result<Option<LeaseTimes>, Error>> {
        let request = LeaseTimeToLiveRequest { id: id.0, keys: keys == LeaseKeys::Listed };
        let request = Bytes::from(request.encode_to_vec());
        let asked = |url: &str, limit| self.shared.local.network.ask_lease_times(url, request.clone(), limit);
        let answer = match self.ask_leader(leader, deadline, asked).await {
            Ok(answer) => {
                // An encoded key takes three bytes or more, so the length bounds the number of keys to decode.
                let is_long = answer.len() > 3 * INLINE_ITEMS_MAX;
                match offload_if(is_long, || LeaseTimeToLiveResponse::decode(answer)).await {
                    Ok(decoded) => decoded.map_err(|error| error.to_string()),
                    Err(error) => return Some(Err(error)),
                }
            }
            Err(AskError::Refused { status: STATUS_NOT_FOUND, .. }) => {
                return (self.is_gone(id).await == Ok(true)).then_some(Ok(None));
            }
            Err(error) => Err(error.to_string()),
        };
        match answer {
            Ok(answer) => Some(Ok(Some(LeaseTimes {
                remaining_secs: answer.ttl,
                granted_secs: answer.granted_ttl,
                keys: answer.keys,
            }))),
            Err(error) => {
                tracing::debug!(error, lease_id = %id, "failed to get a lease's TTL from the leader");
                None
            }
        }
    }

    /// Handles [`Server::lease_times`] on the leader.
    ///
    /// # Errors
    /// [`Error::NotPrimaryLessor`] when another member leads.
    pub async fn lease_times_here(&self, id: LeaseId, keys: LeaseKeys) -> Result<Option<LeaseTimes>, Error> {
        self.wait_applied().await?;
        let times = |lessor: &mut Lessor| {
            if !lessor.is_primary() {
                return Err(Error::NotPrimaryLessor);
            }
            Ok(lessor.time_to_live(id, self.shared.local.clock.now()))
        };
        let found = match self.shared.store.lessor.with_lock(times).await? {
            None if !self.is_gone(id).await? => self.shared.store.lessor.with_lock(times).await?,
            found => found,
        };
        let Some(found) = found else { return Ok(None) };
        let (remaining_secs, granted_secs) = (found.remaining_secs, found.granted_secs);
        let mut times = LeaseTimes { remaining_secs, granted_secs, keys: Vec::new() };
        let list = |slice| {
            times.keys.extend(slice);
            Ok(())
        };
        let is_revoked = keys == LeaseKeys::Listed && !self.visit_leased_keys(id, list).await?;
        Ok((!is_revoked).then_some(times))
    }

    /// Passes a lease's keys to `visit` in sorted slices. Between slices, the lessor is unlocked and other tasks
    /// run, so a key that is attached or detached meanwhile may or may not be visited.
    ///
    /// Returns `false` if the lease does not exist, or is revoked before the last slice.
    pub(crate) async fn visit_leased_keys(
        &self,
        id: LeaseId,
        mut visit: impl FnMut(Vec<Bytes>) -> Result<(), Error>,
    ) -> Result<bool, Error> {
        let mut after = None;
        loop {
            let copy = |lessor: &mut Lessor| {
                let keys = lessor.keys_after(id, after.as_ref()).take(INLINE_ITEMS_MAX);
                lessor.contains(id).then(|| keys.cloned().collect::<Vec<_>>())
            };
            let Some(slice) = self.shared.store.lessor.with_lock(copy).await else { return Ok(false) };
            after = slice.get(INLINE_ITEMS_MAX - 1).cloned();
            visit(slice)?;
            if after.is_none() {
                return Ok(true);
            }
            yield_now().await;
        }
    }

    /// Tries the leader's peer URLs in order, until one answers or rejects the request.
    pub(crate) async fn ask_leader<T>(
        &self,
        leader: &Member,
        deadline: Instant,
        mut ask: impl FnMut(&str, Duration) -> crate::network::Asked<T>,
    ) -> Result<T, AskError> {
        let mut last = AskError::Unreachable("the leader has no peer URL".to_owned());
        for url in &leader.peer_urls {
            let limit = deadline.saturating_duration_since(Instant::now());
            let mut leaders = self.leader();
            let other = leaders.wait_for(|known| *known != Some(leader.id));
            // Stop waiting if the leader changes, because the old leader may be down.
            let asked = tokio::select! {
                asked = ask(url, limit) => asked,
                _ = other => return Err(AskError::Unreachable("the leader changed".to_owned())),
            };
            match asked {
                Ok(answer) => return Ok(answer),
                Err(refused @ AskError::Refused { .. }) => return Err(refused),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Waits until a leader is known and returns it.
    pub(crate) async fn known_leader(&self, deadline: Instant) -> Result<Member, Error> {
        let mut leaders = self.leader();
        loop {
            let known = leaders.wait_for(Option::is_some);
            let id = match timeout_at(deadline, known).await {
                Ok(Ok(leader)) => leader.expect("`wait_for` saw a leader"),
                Ok(Err(_)) => return Err(Error::Stopped),
                Err(_) => return Err(Error::NoLeader),
            };
            if let Some(member) = self.shared.consensus.cluster.load().member(id) {
                return Ok(member.clone());
            }
            // This member has not yet applied the entry that added the leader.
            if Instant::now() >= deadline {
                return Err(Error::NoLeader);
            }
            sleep(FORWARD_RETRY).await;
        }
    }

    /// Returns the leases known to this member, earliest expiry first.
    pub async fn leases(&self) -> Vec<LeaseId> {
        let shared = self.shared.clone();
        let list = move |lessor: &mut Lessor| lessor.leases(shared.local.clock.now());
        if self.shared.store.lessor.with_lock(|lessor| lessor.len()).await > INLINE_ITEMS_MAX {
            let (shared, list) = (self.shared.clone(), list.clone());
            // Offloading fails only while the runtime shuts down.
            if let Ok(leases) = offload_if(true, move || list(&mut shared.store.lessor.lock())).await {
                return leases;
            }
        }
        self.shared.store.lessor.with_lock(list).await
    }
}
