//! Fast leader failover, enabled by [`crate::Config::prompt_elections`].
//!
//! An etcd follower waits for a random timeout, and for another one if its pre-vote arrives while others
//! still hold the leader's lease. These rules cut the wait to little more than the lease:
//!
//! - A follower times out after the lease plus one slot per rank, where the remaining voters are ranked by
//!   id. So campaigns do not collide, and the first one starts early.
//! - A pre-vote is retried every [`Raft::retry_ticks`] until there is a leader. Retries are harmless.
//! - A pre-vote request that arrives during the lease is answered when the lease ends, which saves a retry.
//! - A member that grants a pre-vote delays its own campaign. Of two pre-candidates, the lower id continues.
//!   This avoids split votes.
//! - A hint from the driver that the leader's process has exited ends the lease at once, because a restarted
//!   process cannot lead the same term again.
//!
//! Messages and voting rules are unchanged, so a leader that reaches a majority keeps its role. Real votes
//! wait for disks and are not sped up: a member that requests or grants one waits a full election timeout.

use super::Raft;
use crate::config::ReadOnlyOption;
use crate::hard_state::Role;
use crate::message::{Message, MessageType};
use crate::position::NodeId;
use crate::storage::Storage;

/// Maximum burst of accepted exit hints. After that, one per election timeout is accepted, so that constant
/// false hints cannot stall the cluster.
const HINT_BURST_MAX: u32 = 2;

/// A leader that has resigned does not campaign for this many election timeouts. Its log is the longest, so it would win.
const RESIGNED_TIMEOUTS: u32 = 3;

/// Failover state. Cleared by each append, heartbeat or snapshot from a leader.
#[derive(Debug, Default)]
pub(super) struct Succession {
    /// Ticks until the next pre-vote. If `None`, the election timeout applies.
    attempt_in: Option<u32>,
    /// True if this member has yielded to a candidate since its own last attempt. It yields only once, so
    /// that a candidate that can send but not receive does not block the others.
    has_yielded: bool,
    /// Pre-vote requests that arrived during the lease: the latest from each voter, and none from non-voters.
    early_pre_votes: Vec<Message>,
}

impl<S: Storage> Raft<S> {
    /// Handles a hint that the process of `leader` has exited. If this member follows it, ends the lease and
    /// schedules a pre-vote: at once on the first remaining voter, and one slot later per rank on the others.
    /// Returns false if the hint is ignored.
    ///
    /// If the hint is wrong, the other followers still hold the lease, so the pre-vote fails. The leader's
    /// next message then restores our lease. Hints are rate limited by [`HINT_BURST_MAX`].
    pub fn leader_process_ended(&mut self, leader: NodeId) -> bool {
        let follows_it = self.role == Role::Follower && self.leader == Some(leader);
        // Lease-based reads are safe only if followers honour the whole lease.
        let may_end_lease = self.config.prompt_elections && self.config.read_only == ReadOnlyOption::Safe;
        let election_ticks = self.config.election_ticks;
        let is_within_rate = self.hint_debt_ticks <= (HINT_BURST_MAX - 1).saturating_mul(election_ticks);
        if !follows_it || !may_end_lease || !is_within_rate {
            return false;
        }
        self.hint_debt_ticks = self.hint_debt_ticks.saturating_add(election_ticks);
        let wait = self.rank_without(Some(leader)) * self.slot_ticks();
        self.leader = None;
        self.succession.attempt_in = Some(wait);
        self.answer_early_pre_votes();
        if self.succession.attempt_in == Some(0) {
            self.attempt();
        }
        true
    }

    /// See [`crate::RawNode::resign`].
    pub fn resign(&mut self, successor: NodeId) {
        if self.role != Role::Leader || successor == self.id {
            return;
        }
        // Without the rules of this module, the election that follows could take long and return this member.
        if !self.config.prompt_elections {
            return self.transfer_leader(successor);
        }
        self.enqueue(Message::new(MessageType::TimeoutNow, successor));
        self.become_follower(self.term, None);
        self.deposed_ticks = RESIGNED_TIMEOUTS * self.config.election_ticks;
    }

    /// Campaigns at the next tick in place of a resigned leader's successor, whose log is too short for this voter.
    pub(super) fn replace_successor(&mut self) {
        self.succession.attempt_in.get_or_insert(1);
    }

    /// Lets the followers campaign first, after this member has stepped down for lack of a quorum. It may be the sick one.
    pub(super) fn campaign_last(&mut self) {
        self.deposed_ticks = self.config.election_ticks + self.config.election_ticks / 2;
    }

    pub(super) fn tick_succession(&mut self) {
        self.hint_debt_ticks = self.hint_debt_ticks.saturating_sub(1);
        self.deposed_ticks = if self.leader.is_some() { 0 } else { self.deposed_ticks.saturating_sub(1) };
        if !self.is_in_lease() {
            self.answer_early_pre_votes();
        }
        let is_due = match &mut self.succession.attempt_in {
            Some(ticks) => {
                *ticks = ticks.saturating_sub(1);
                *ticks == 0
            }
            None => self.election_elapsed >= self.prompt_timeout_ticks(),
        };
        if is_due {
            self.attempt();
        }
    }

    /// Starts a pre-vote and schedules the next. Does not reset `election_elapsed`: an attempt that is
    /// blocked by an unapplied configuration change would otherwise renew a dead leader's lease.
    fn attempt(&mut self) {
        self.succession.attempt_in = Some(self.retry_ticks());
        self.succession.has_yielded = false;
        if self.is_promotable() && self.deposed_ticks == 0 {
            self.campaign();
        }
    }

    /// Stores a pre-vote request that arrived during the lease.
    pub(super) fn remember_early_pre_vote(&mut self, message: &Message) {
        let is_voter = self.tracker.config.voters.contains(message.from);
        let remembers = self.config.prompt_elections
            && self.role == Role::Follower
            && message.kind == MessageType::PreVote
            && is_voter;
        if remembers {
            let early = &mut self.succession.early_pre_votes;
            early.retain(|earlier| earlier.from != message.from);
            early.push(message.clone());
        }
    }

    /// Grants the stored pre-votes that qualify and drops the others. A late rejection could count against a
    /// newer request with a longer log, because only a voter's first response counts.
    fn answer_early_pre_votes(&mut self) {
        for request in std::mem::take(&mut self.succession.early_pre_votes) {
            // Skip a request for a term that has begun in the meantime.
            if request.term > self.term && self.grants(&request) {
                self.answer_vote(&request);
            }
        }
    }

    /// Lets a grant override the same voter's rejection, which may have answered an earlier request with a
    /// shorter log.
    pub(super) fn forget_pre_vote_rejection(&mut self, from: NodeId) {
        if self.config.prompt_elections {
            self.tracker.votes.remove(&from);
        }
    }

    /// Delays our own campaign after granting a pre-vote to `candidate`.
    pub(super) fn yield_to(&mut self, candidate: NodeId) {
        let yields = match self.role {
            Role::Follower => true,
            // Comparing ids gives both rivals the same result in any message order.
            Role::PreCandidate => candidate < self.id,
            Role::Candidate | Role::Leader => false,
        };
        if !yields || !self.config.prompt_elections || self.succession.has_yielded {
            return;
        }
        if self.role == Role::PreCandidate {
            self.become_follower(self.term, None);
        }
        self.succession.has_yielded = true;
        self.succession.attempt_in = Some(self.retry_ticks());
    }

    /// Clears the failover state. Called on a leader's message, and when a real vote is requested or granted.
    pub(super) fn end_succession(&mut self) {
        self.succession = Succession::default();
    }

    /// Returns the election timeout. With a known leader, it is the lease, plus one tick because other leases
    /// may end that much later, plus one slot per rank. Without a leader, it is random with half of etcd's
    /// spread.
    fn prompt_timeout_ticks(&self) -> u32 {
        let election_ticks = self.config.election_ticks;
        let offset = match self.leader {
            Some(leader) => 1 + self.rank_without(Some(leader)) * self.slot_ticks(),
            None => self.election_timeout.saturating_sub(election_ticks) / 2,
        };
        election_ticks.saturating_add(offset)
    }

    /// Returns the number of voters with a lower id than ours, excluding `leader`.
    fn rank_without(&self, leader: Option<NodeId>) -> u32 {
        let voters = self.tracker.config.voters.ids();
        voters.into_iter().filter(|&id| id < self.id && Some(id) != leader).count() as u32
    }

    /// Returns the delay between the campaigns of consecutive ranks.
    fn slot_ticks(&self) -> u32 {
        (self.config.election_ticks / 10).max(1)
    }

    /// Returns the interval between our pre-votes, which leaves a slot for every other voter.
    fn retry_ticks(&self) -> u32 {
        let others = self.tracker.config.voters.ids().len().saturating_sub(1) as u32;
        self.slot_ticks() * others.max(3)
    }
}
