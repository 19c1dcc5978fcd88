//! Faults aimed at a leader. They produce orders of events that random partitions almost never do.

use raft::NodeId;

use super::World;
use crate::check::Violation;
use crate::network::Envelope;

/// A member that gets no ticks, requests or messages, as after SIGSTOP.
pub(super) struct Paused {
    id: NodeId,
    /// The messages that arrived during the pause, oldest first.
    inbox: Vec<Envelope>,
}

impl World {
    /// Pauses the leader, unless a member is paused already.
    pub(super) fn pause_leader(&mut self) {
        if self.paused.is_none() {
            self.paused = self.leader().map(|id| Paused { id, inbox: Vec::new() });
        }
    }

    /// Ends the pause. The member handles a new read before its inbox. It may have been deposed, so the old
    /// heartbeat responses in the inbox must not confirm that read.
    pub(super) fn resume(&mut self) -> Result<(), Violation> {
        let Some(Paused { id, inbox }) = self.paused.take() else { return Ok(()) };
        self.read(id as usize - 1);
        inbox.into_iter().try_for_each(|envelope| self.deliver(envelope))
    }

    pub(super) fn deliver_or_hold(&mut self, envelope: Envelope) -> Result<(), Violation> {
        match &mut self.paused {
            Some(paused) if paused.id == envelope.message.to => paused.inbox.push(envelope),
            Some(_) | None => self.deliver(envelope)?,
        }
        Ok(())
    }

    /// Returns the position of a random member that is not paused.
    pub(super) fn pick_unpaused(&mut self) -> usize {
        loop {
            let at = self.rng.index(self.members.len());
            if self.paused.as_ref().is_none_or(|paused| paused.id != self.members[at].id) {
                return at;
            }
        }
    }

    /// Replaces the current partition with one in which `leader` reaches only the member with late receipts.
    pub(super) fn isolate_leader(&mut self, leader: NodeId) {
        self.network.heal();
        for other in (1..=self.plan.members).filter(|&id| Some(id) != self.plan.late_receipts) {
            self.network.cut_link(leader, other);
        }
    }
}
