//! Empties members, and lets them return as the server does: through an [`raft::Inquiry`] and a refill.
//!
//! Any member may be emptied, even the last one with a copy of an entry. The cluster must then stand still rather than
//! lose that entry.

use raft::{ConfState, Message, NodeId, Standing};

use super::{Event, World};
use crate::check::Violation;

/// Per mille of granted votes after which the voter is emptied.
const EMPTIED_VOTERS: u64 = 150;
/// Per mille of a silent member's ticks at which it asks for a leadership transfer.
const TRANSFERS: u64 = 200;
/// Upper limit on the weights of the faults that keep a repair from finishing.
const CRASH_WEIGHT_MAX: u64 = 10;
const CAMPAIGN_WEIGHT_MAX: u64 = 20;

impl World {
    /// Adds emptied members to the faults.
    pub(super) fn begin_emptying(&mut self) {
        self.empties_members = true;
        for (weight, event) in &mut self.weights {
            match event {
                Event::Crash => *weight = CRASH_WEIGHT_MAX.min(*weight),
                Event::Campaign => *weight = CAMPAIGN_WEIGHT_MAX.min(*weight),
                _ => {}
            }
        }
        self.weights.push((2, Event::Empty));
    }

    pub(super) fn maybe_empty_voter(&mut self, at: usize) {
        if self.empties_members && self.rng.chance(EMPTIED_VOTERS) {
            self.empty(at);
        }
    }

    /// Empties a member, and starts it again. Usually spares one that the majority needs, because the run would end there.
    pub(super) fn empty(&mut self, at: usize) {
        let ConfState { voters, .. } = &self.newest_membership.1;
        let keeps_data =
            |id: &&NodeId| **id != self.members[at].id && self.members[**id as usize - 1].votes();
        if 2 * voters.iter().filter(keeps_data).count() > voters.len() || self.rng.chance(10) {
            self.members[at].empty();
            self.restart(at);
            self.report.emptied += 1;
        }
    }

    /// Ticks a member. A silent one sends the messages of its inquiry instead.
    pub(super) fn tick(&mut self, at: usize) -> Result<(), Violation> {
        self.with_node(at, |node, _| node.tick());
        let Some(inquiry) = self.members[at].running.as_mut().and_then(|running| running.inquiry.as_mut())
        else {
            return Ok(());
        };
        let mut messages = Vec::from_iter(inquiry.request());
        if self.rng.chance(TRANSFERS) {
            messages.extend(inquiry.transfer(1 + self.rng.below(self.plan.members)));
        }
        // As in the server, a transferee must be able to vote.
        messages.retain(|it| it.from == self.members[at].id || self.members[it.from as usize - 1].votes());
        self.send_all(at, messages)
    }

    /// Passes a message to the inquiry of a silent member, and begins the refill if the inquiry ends.
    pub(super) fn inquire(&mut self, at: usize, message: &Message) {
        let inquiry = self.members[at].running.as_mut().and_then(|running| running.inquiry.as_mut());
        if let Some(answer) = inquiry.and_then(|inquiry| inquiry.step(message)) {
            self.members[at].begin_refill(answer);
            self.restart(at);
        }
    }

    pub(super) fn end_refill_if_done(&mut self, at: usize) {
        if self.members[at].end_refill() {
            self.with_node(at, |node, _| node.set_standing(Standing::Voting));
            self.report.repaired += 1;
        }
    }
}
