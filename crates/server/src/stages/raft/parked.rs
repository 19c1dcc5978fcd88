//! Proposals that cannot be made now: there is no leader, or leadership is being handed over.

use std::collections::VecDeque;

use crate::state::inputs::Proposal;

/// Limit on the bytes of parked proposals. Further proposals get "too many requests".
const PARKED_BYTES_MAX: usize = 64 << 20;

/// Proposals with their request ids, oldest first.
#[derive(Default)]
pub struct Parked {
    proposals: VecDeque<(u64, Proposal)>,
    bytes: usize,
}

impl Parked {
    /// Queues a proposal. Drops it and returns `false` if the queue is full.
    #[must_use]
    pub fn park(&mut self, id: u64, proposal: Proposal) -> bool {
        if self.bytes + proposal.len() > PARKED_BYTES_MAX {
            return false;
        }
        self.bytes += proposal.len();
        self.proposals.push_back((id, proposal));
        true
    }

    /// Removes the proposals that no longer have a waiter.
    pub fn drop_abandoned(&mut self, is_awaited: impl Fn(u64) -> bool) {
        self.proposals.retain(|(id, _)| is_awaited(*id));
        self.bytes = self.proposals.iter().map(|(_, proposal)| proposal.len()).sum();
    }

    pub fn take(&mut self) -> VecDeque<(u64, Proposal)> {
        self.bytes = 0;
        std::mem::take(&mut self.proposals)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abandoned_proposals_free_their_space() {
        let mut parked = Parked::default();
        let half = || Proposal::Request(vec![0; PARKED_BYTES_MAX / 2].into());
        assert!(parked.park(1, half()) && parked.park(2, half()));
        assert!(!parked.park(3, half()));
        parked.drop_abandoned(|id| id != 1);
        assert!(parked.park(3, half()));
        assert_eq!(parked.take().iter().map(|(id, _)| *id).collect::<Vec<_>>(), [2, 3]);
    }
}
