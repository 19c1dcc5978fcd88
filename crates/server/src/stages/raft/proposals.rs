//! Passes proposals to the raft core, or holds them back.
//!
//! Proposals wait while there is no leader. A membership change also waits until the previous one is applied.
//!
//! A request goes to a leader of this release as a note that names the term. If that term ends without the request, the
//! apply stage proposes it again (`settle_older_proposals`). Any other leader gets raft's own message, only once.

use membership::MemberId;
use raft::{ConfChange, EntryKind, Message, MessageType, Role};

use super::RaftStage;
use crate::error::Error;
use crate::network::Note;
use crate::state::inputs::Proposal;

/// Limit on membership changes that wait for an earlier one. Further changes get "too many requests".
const HELD_CHANGES_MAX: usize = 64;

/// A membership change that waits until the one before it is applied.
pub(super) enum HeldChange {
    Own(u64, ConfChange),
    Forwarded(Box<Message>),
}

impl RaftStage {
    pub(super) fn propose(&mut self, id: u64, proposal: Proposal) {
        let status = self.node.basic_status();
        if let Proposal::OfLeader { term, .. } = proposal
            && !self.leads_in(term)
        {
            return self.refuse(id, Error::NotLeader);
        }
        let leader = match status.soft_state.leader {
            Some(leader) if status.lead_transferee.is_none() => MemberId(leader),
            _ => return self.park(id, proposal),
        };
        if leader != self.local.member_id && !self.local.network.has_room(leader, proposal.len() as u64) {
            return self.refuse(id, Error::TooManyRequests);
        }
        if let Proposal::ConfChange(change) = &proposal
            && self.must_wait_for_conf_change()
        {
            return self.hold(HeldChange::Own(id, change.clone()));
        }
        let term = status.hard_state.term;
        let now = self.local.clock.elapsed();
        let has_announced =
            matches!(proposal, Proposal::Request(_)) && self.links.has_announced(now, leader.0, term);
        let takes_notes = has_announced && self.local.network.carries_notes(leader);
        self.unconnected_since =
            (has_announced && !takes_notes).then(|| self.unconnected_since.unwrap_or(now));
        // The connection may have ended with the leader's process. Wait for a new leader, or a sign of life.
        if self.unconnected_since.is_some_and(|since| !self.links.is_heard_after(leader.0, since)) {
            return self.park(id, proposal);
        }
        let request = match &proposal {
            Proposal::Request(data) if takes_notes || self.leads_in(term) => Some(data),
            _ => None,
        };
        if !self.in_flight.waiters.note_proposed(id, term, request) {
            return;
        }
        let proposed = match proposal {
            Proposal::Request(data) if takes_notes => {
                return self.notes.push((leader, Note::Proposal { term, data }));
            }
            Proposal::Request(data) | Proposal::OfLeader { data, .. } => self.node.propose(data),
            Proposal::ConfChange(change) => self.node.propose_conf_change(&change),
        };
        if let Err(error) = proposed {
            tracing::debug!(%error, id, "a proposal was dropped");
            // A leader drops proposals if too many are uncommitted. A follower drops them if it has just lost
            // its leader.
            let reason = if self.leads_in(term) { Error::TooManyRequests } else { Error::LeaderChanged };
            self.refuse(id, reason);
        }
    }

    fn park(&mut self, id: u64, proposal: Proposal) {
        if !self.parked.park(id, proposal) {
            self.refuse(id, Error::TooManyRequests);
        }
    }

    fn refuse(&self, id: u64, reason: Error) {
        self.local.metrics.server.proposals_failed.inc();
        self.in_flight.waiters.answer(id, Err(reason));
    }

    /// Retries the parked proposals that still have a waiter.
    pub(super) fn propose_parked(&mut self) {
        for (id, proposal) in self.parked.take() {
            if self.in_flight.waiters.is_awaited(id) {
                self.propose(id, proposal);
            }
        }
    }

    /// Returns whether an earlier membership change is unapplied. Raft would replace a second change with an
    /// empty entry, and its proposer would time out.
    fn must_wait_for_conf_change(&self) -> bool {
        self.node.basic_status().soft_state.role == Role::Leader && self.node.has_pending_conf_change()
    }

    pub(super) fn must_hold(&self, message: &Message) -> bool {
        message.kind == MessageType::Prop
            && message.entries.iter().any(|entry| entry.kind != EntryKind::Normal)
            && self.must_wait_for_conf_change()
    }

    pub(super) fn hold(&mut self, change: HeldChange) {
        if self.held_changes.len() < HELD_CHANGES_MAX {
            return self.held_changes.push_back(change);
        }
        match change {
            HeldChange::Own(id, _) => self.refuse(id, Error::TooManyRequests),
            HeldChange::Forwarded(message) => {
                tracing::warn!(from = %MemberId(message.from), "dropped a membership change: too many wait");
            }
        }
    }

    /// Proposes held membership changes until one is pending again.
    pub(super) fn release_changes(&mut self) {
        while !self.held_changes.is_empty() && !self.must_wait_for_conf_change() {
            match self.held_changes.pop_front().expect("the queue is not empty") {
                HeldChange::Own(id, change) if self.in_flight.waiters.is_awaited(id) => {
                    self.propose(id, Proposal::ConfChange(change));
                }
                HeldChange::Own(..) => {}
                HeldChange::Forwarded(message) => self.step(*message),
            }
        }
    }
}
