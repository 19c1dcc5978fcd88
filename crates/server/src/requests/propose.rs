//! Turns a command into a log entry and waits until this member has applied it.

use std::sync::atomic::{Ordering, fence};
use std::time::Duration;

use apply::{Command, Outcome, Request};
use bytes::Bytes;
use raft::{ConfChange, Term};
use tokio::time::{Instant, timeout};

use crate::error::Error;
use crate::requests::server::Server;
use crate::state::inputs::{Proposal, RaftInput};
use crate::state::progress::APPLY_GAP_MAX;
use crate::state::shared::Shared;

/// Limit on pending proposals. Further proposals get "too many requests".
const PROPOSALS_MAX: usize = 50_000;

impl Server {
    /// Puts one command into the log and waits until this member has applied it.
    pub(crate) async fn propose(&self, command: Command) -> Result<Outcome, Error> {
        self.propose_command(command, Proposal::Request).await
    }

    /// Proposes a command that this member decided on as the leader of `term`. Read the term before deciding.
    ///
    /// # Errors
    /// [`Error::NotLeader`] if that leadership has ended. The command is never forwarded to a successor.
    pub(crate) async fn propose_as_leader(&self, term: Term, command: Command) -> Result<Outcome, Error> {
        self.propose_command(command, |data| Proposal::OfLeader { term, data }).await
    }

    async fn propose_command(
        &self,
        command: Command,
        proposal: impl FnOnce(Bytes) -> Proposal,
    ) -> Result<Outcome, Error> {
        let shared = &self.shared;
        let name = command.name();
        let is_urgent = shared.local.config.priority_requests && matches!(command, Command::LeaseRevoke(_));
        self.admit_proposal(if is_urgent { 2 * APPLY_GAP_MAX } else { APPLY_GAP_MAX })?;
        let started = Instant::now();
        let id = shared.in_flight.request_ids.next();
        let data = Request { id, caller: self.caller.clone(), command }.encode();
        if data.len() > shared.local.config.max_request_bytes {
            return Err(Error::RequestTooLarge);
        }
        let result = self.propose_as(id, proposal(data)).await;
        // Compat: a request that was replicated and then rejected by the store counts as a success in the metric.
        let success = if result.as_ref().err().is_none_or(Error::is_outcome) { "true" } else { "false" };
        let duration = started.elapsed().as_secs_f64();
        shared.local.metrics.server.request_duration.with_label_values(&[name, success]).observe(duration);
        result
    }

    /// Proposes a membership change and waits until this member has applied it.
    pub(crate) async fn propose_conf_change(&self, change: ConfChange) -> Result<(), Error> {
        self.admit_proposal(APPLY_GAP_MAX)?;
        let id = self.shared.in_flight.request_ids.next();
        self.propose_as(id, Proposal::ConfChange(ConfChange { id, ..change })).await.map(|_| ())
    }

    /// Rejects a proposal if more than `gap_max` committed entries are unapplied, or too many proposals are
    /// pending.
    fn admit_proposal(&self, gap_max: u64) -> Result<(), Error> {
        let raft = &self.shared.consensus.raft;
        let is_full = raft.committed() > raft.applied().plus(gap_max)
            || self.shared.in_flight.waiters.count() >= PROPOSALS_MAX;
        if is_full { Err(Error::TooManyRequests) } else { Ok(()) }
    }

    async fn propose_as(&self, id: u64, proposal: Proposal) -> Result<Outcome, Error> {
        let shared = &self.shared;
        let started = shared.local.clock.elapsed();
        let answered = shared.in_flight.waiters.register(id);
        if shared.consensus.to_raft.enqueue(RaftInput::Propose { id, proposal }).is_err() {
            shared.in_flight.waiters.forget(id);
            return Err(Error::Stopped);
        }
        self.run_raft_unless_log_is_busy();
        let mut pending = Pending::new(shared, id);
        match timeout(shared.local.config.request_timeout(), answered).await {
            Ok(Ok(result)) => pending.answered(result),
            Ok(Err(_)) => pending.answered(Err(Error::Stopped)),
            Err(_) if shared.in_flight.waiters.forget(id) => Err(Error::NeverProposed),
            Err(_) => Err(self.timeout_error(started)),
        }
    }

    /// Runs the raft stage for a queued proposal, unless the log stage is writing. In that case proposals are
    /// batched, as in etcd: the end of the write triggers raft's next turn, which drains the queue.
    fn run_raft_unless_log_is_busy(&self) {
        fence(Ordering::SeqCst);
        if !self.shared.consensus.raft.log_is_busy() {
            self.shared.consensus.to_raft.turn_here();
        }
    }

    /// Returns the error for the likely cause of the timeout of a proposal made at `started`.
    /// Source: etcd `server/etcdserver/server.go`, `parseProposeCtxErr`.
    fn timeout_error(&self, started: Duration) -> Error {
        let shared = &self.shared;
        if let Some(elected) = *shared.consensus.leader_since.lock() {
            let before = elected.saturating_sub(2 * shared.local.config.election_timeout);
            if (before..elected).contains(&started) {
                return Error::TimeoutLeaderFailure;
            }
        }
        let waited = shared.local.clock.elapsed().saturating_sub(started);
        let was_connected =
            |id| self.shared.local.network.active_for(id).is_some_and(|active| active >= waited);
        match shared.consensus.raft.leader() {
            None => Error::Timeout,
            Some(leader) if leader == shared.local.member_id => {
                let cluster = shared.consensus.cluster.load();
                let voters: Vec<_> = cluster.members().filter(|member| !member.is_learner).collect();
                let connected = voters
                    .iter()
                    .filter(|member| member.id == shared.local.member_id || was_connected(member.id))
                    .count();
                let has_quorum = connected > voters.len() / 2;
                if has_quorum { Error::Timeout } else { Error::TimeoutConnectionLost }
            }
            Some(leader) if was_connected(leader) => Error::Timeout,
            Some(_) => Error::TimeoutConnectionLost,
        }
    }
}

/// A guard for a pending proposal. Dropping it removes the waiter and updates the metrics, also if the client
/// cancels the request.
struct Pending<'a> {
    shared: &'a Shared,
    id: u64,
    is_answered: bool,
}

impl<'a> Pending<'a> {
    fn new(shared: &'a Shared, id: u64) -> Pending<'a> {
        shared.local.metrics.server.proposals_pending.inc();
        Pending { shared, id, is_answered: false }
    }

    fn answered<T>(&mut self, answer: T) -> T {
        self.is_answered = true;
        answer
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.shared.local.metrics.server.proposals_pending.dec();
        if !self.is_answered {
            self.shared.in_flight.waiters.forget(self.id);
            self.shared.local.metrics.server.proposals_failed.inc();
        }
    }
}
