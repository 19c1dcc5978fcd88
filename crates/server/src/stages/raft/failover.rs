//! Replaces a leader early if its process has exited or its disk has stalled.
//!
//! Any other failure of a leader is noticed by the raft core's election timeout.

use std::time::Duration;

use membership::MemberId;
use raft::Role;

use super::RaftStage;
use crate::network::ConnectionLoss;

impl RaftStage {
    pub(super) fn note_connection_lost(&mut self, id: MemberId, loss: ConnectionLoss) {
        tracing::debug!(peer_id = %id, ?loss, "lost a connection");
        // A refused connection hints that the process has exited. If the hint is wrong, other followers still
        // hold the leader's lease and reject the pre-vote.
        if loss == ConnectionLoss::Refused && self.node.leader_process_ended(id.0) {
            tracing::warn!(
                leader = %id,
                term = self.node.basic_status().hard_state.term.0,
                "the leader's process has ended; asking for an election"
            );
        }
    }

    /// Transfers leadership if a write to the WAL has been pending for an election timeout. Such a leader
    /// cannot acknowledge entries or answer its own clients.
    pub(super) fn hand_over_when_disk_stalls(&mut self, now: Duration) {
        let status = self.node.basic_status();
        if status.soft_state.role != Role::Leader || status.lead_transferee.is_some() {
            return;
        }
        let waiting = self.unsynced.front().map_or(Duration::ZERO, |write| now.saturating_sub(write.since));
        if waiting < self.local.config.election_timeout {
            return;
        }
        let Some(to) = self.node.successor() else { return };
        tracing::warn!(
            took = ?waiting,
            transferee_member_id = %MemberId(to),
            "the disk of the log is stalled; handing leadership over"
        );
        self.node.transfer_leader(to);
    }
}
