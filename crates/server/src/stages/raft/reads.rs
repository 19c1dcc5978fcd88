//! Obtains read indexes from the leader for linearizable reads.

use bytes::Bytes;
use raft::ReadState;

use super::RaftStage;
use super::read_rounds::RETRY;
use crate::error::Error;
use crate::state::read_waiters::{self, Until};

impl RaftStage {
    /// Starts a round for all queued reads. The reads stay queued if there is no leader or a recent round is
    /// unanswered.
    pub(super) fn start_read_round(&mut self) {
        let now = self.local.clock.elapsed();
        if self.consensus.raft.leader().is_none() || self.reads.is_under_way(now) {
            return;
        }
        let waiters = self.in_flight.reads.take();
        if waiters.is_empty() {
            return;
        }
        // Request ids differ even across restarts, so a late answer to an earlier process cannot match.
        let context = self.in_flight.request_ids.next();
        self.reads.begin(context, now, waiters);
        self.ask_read_index(context);
    }

    fn ask_read_index(&mut self, context: u64) {
        self.node.read_index(Bytes::copy_from_slice(&context.to_be_bytes()));
    }

    pub(super) fn finish_read(&mut self, state: &ReadState) {
        let Ok(context) = <[u8; 8]>::try_from(&state.request_context[..]) else { return };
        let waiters = self.reads.answered(u64::from_be_bytes(context));
        let (confirmed, waiters): (Vec<_>, Vec<_>) =
            waiters.into_iter().partition(|waiter| waiter.until == Until::Confirmed);
        read_waiters::answer(confirmed, &Ok(()));
        if !waiters.is_empty() {
            self.in_flight.apply_waiters.wait(state.index, waiters, || self.consensus.raft.applied());
        }
        self.start_read_round();
    }

    pub(super) fn retry_reads(&mut self) {
        // A request waits until the log index in its auth token is applied, and a forged token may name an
        // index that is never reached. So drop the waiters whose callers have given up.
        self.in_flight.apply_waiters.drop_abandoned();
        if self.consensus.raft.leader().is_none() {
            self.in_flight.reads.drop_abandoned();
        }
        self.start_read_round();
        if let Some(context) = self.reads.due(self.local.clock.elapsed()) {
            self.local.metrics.server.slow_read_indexes.inc();
            tracing::warn!(
                sent_request_id = context,
                retry_timeout = ?RETRY,
                "waiting for ReadIndex response took too long, retrying"
            );
            self.ask_read_index(context);
        }
    }

    pub(super) fn fail_reads(&mut self, error: &Error) {
        let (rounds, waiters) = self.reads.take();
        self.local.metrics.server.read_indexes_failed.inc_by(rounds as u64);
        read_waiters::answer(waiters, &Err(error.clone()));
    }

    /// Sends the pending reads to a new leader, because the old leader may never answer.
    pub(super) fn ask_new_leader_for_reads(&mut self) {
        self.start_read_round();
        if let Some(context) = self.reads.for_new_leader(self.local.clock.elapsed()) {
            self.ask_read_index(context);
        }
    }
}
