//! Replaces a leader early if its process has exited, its disk has stalled, or another voter is better connected.
//!
//! Any other failure of a leader is noticed by the raft core's election timeout.

use std::cmp::Reverse;
use std::time::Duration;

use links::{HandOver, Peer, Reason};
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

    /// Transfers leadership if a write to the WAL has been pending for an election timeout, and a follower's disk is much
    /// faster. Such a leader is missing from every quorum, and its unsynced entries pile up in memory.
    pub(super) fn hand_over_when_disk_stalls(&mut self, now: Duration) {
        let Some(to) = self.node.successor() else { return };
        let Some(matched) = self.node.progress(to).map(|progress| progress.matched) else { return };
        self.unsynced.note_replicated(matched, now);
        let limit = self.local.config.election_timeout;
        let Some(waiting) = self.unsynced.stalled_for(now).filter(|waiting| *waiting >= limit) else {
            return;
        };
        tracing::warn!(
            took = ?waiting,
            transferee_member_id = %MemberId(to),
            "the disk of the log is stalled; handing leadership over"
        );
        self.count_hand_over("stalled-disk");
        self.node.transfer_leader(to);
    }

    /// Transfers leadership if another voter is better connected. The crate `links` has the rule.
    pub(super) fn hand_over_for_links(&mut self, now: Duration) {
        let status = self.node.basic_status();
        if status.soft_state.role != Role::Leader || status.lead_transferee.is_some() {
            return;
        }
        let peer = |id| {
            self.node.progress(id).map(|progress| Peer {
                id,
                is_voter: !progress.is_learner,
                answers: progress.silent_ticks < self.local.config.election_ticks(),
                is_replicating: progress.is_replicating(),
            })
        };
        let mut peers: Vec<Peer> = self.peer_ids().into_iter().filter_map(peer).collect();
        // The voter with the longest log takes over soonest.
        peers.sort_by_key(|peer| Reverse(self.node.progress(peer.id).map(|progress| progress.matched)));
        let Some(HandOver { to, reason }) = self.links.successor(now, status.hard_state.term, &peers) else {
            return;
        };
        match reason {
            Reason::CutLink(id) => {
                tracing::warn!(
                    remote_peer_id = %MemberId(id),
                    transferee_member_id = %MemberId(to),
                    help = "check the network and the firewall between this member and the remote peer",
                    "the link to a voter is cut; handing leadership over to a member that reaches it"
                );
                self.count_hand_over("cut-link");
                self.node.transfer_leader(to);
            }
            Reason::PacketLoss { percent } => {
                tracing::warn!(
                    resent_percent = percent,
                    transferee_member_id = %MemberId(to),
                    help = "check this machine's network interface and its cable or switch port (ip -s link, ss -ti)",
                    "this member loses packets; handing leadership over"
                );
                self.count_hand_over("packet-loss");
                // A transfer first sends the successor every entry, which a lossy link may never manage in time.
                self.node.resign(to);
            }
        }
    }

    fn count_hand_over(&self, reason: &str) {
        self.local.metrics.server.hand_overs.with_label_values(&[reason]).inc();
    }
}
