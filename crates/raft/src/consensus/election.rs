//! Terms, campaigns and votes.

use bytes::Bytes;

use super::Raft;
use crate::codec::CAMPAIGN_TRANSFER;
use crate::hard_state::{Role, Standing};
use crate::message::{Message, MessageType};
use crate::position::{EntryId, NodeId, Term};
use crate::quorum::VoteResult;
use crate::storage::Storage;

/// The kind of a campaign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Campaign {
    /// A pre-vote. It leaves the term unchanged, so a partitioned member cannot disrupt the cluster.
    Pre,
    Election,
    /// A leadership transfer. It skips the pre-vote and overrides the leader's lease.
    Transfer,
}

impl<S: Storage> Raft<S> {
    pub(super) fn tick_election(&mut self) {
        self.election_elapsed = self.election_elapsed.saturating_add(1);
        if self.config.prompt_elections {
            self.tick_succession();
        } else if self.is_promotable() && self.election_elapsed >= self.election_timeout {
            self.election_elapsed = 0;
            self.campaign();
        }
    }

    /// Starts an election, with a pre-vote if that is enabled.
    pub fn campaign(&mut self) {
        self.start(if self.config.pre_vote { Campaign::Pre } else { Campaign::Election });
    }

    /// Handles a leadership transfer to this member. The leader is giving up its role, so no pre-vote is needed.
    pub(super) fn step_timeout_now(&mut self) {
        match self.role {
            Role::Follower => self.start(Campaign::Transfer),
            Role::PreCandidate | Role::Candidate | Role::Leader => {}
        }
    }

    fn start(&mut self, campaign: Campaign) {
        let may_lead = self.role != Role::Leader && self.is_promotable() && self.term < Term::MAX;
        if may_lead && !self.log.has_unapplied_conf_change() {
            self.request_votes(campaign);
        }
    }

    fn request_votes(&mut self, campaign: Campaign) {
        let (kind, response, term) = match campaign {
            Campaign::Pre => {
                self.become_pre_candidate();
                (MessageType::PreVote, MessageType::PreVoteResp, self.term.next())
            }
            Campaign::Election | Campaign::Transfer => {
                self.become_candidate();
                (MessageType::Vote, MessageType::VoteResp, self.term)
            }
        };
        let last = self.log.last_id();
        for id in self.tracker.config.voters.ids() {
            if id == self.id {
                // Like any other vote, our own counts only once it is durable.
                self.enqueue(Message { term, ..Message::new(response, id) });
                continue;
            }
            let context = match campaign {
                Campaign::Transfer => Bytes::from_static(CAMPAIGN_TRANSFER),
                Campaign::Pre | Campaign::Election => Bytes::new(),
            };
            self.enqueue(Message {
                term,
                index: last.index,
                log_term: last.term,
                context,
                ..Message::new(kind, id)
            });
        }
    }

    /// Changes the role, but not the term or the vote.
    fn become_pre_candidate(&mut self) {
        assert!(self.role != Role::Leader, "a leader does not campaign");
        self.tracker.votes.clear();
        self.leader = None;
        self.role = Role::PreCandidate;
    }

    fn become_candidate(&mut self) {
        assert!(self.role != Role::Leader, "a leader does not campaign");
        self.reset(self.term.next());
        self.vote = Some(self.id);
        self.role = Role::Candidate;
        self.end_succession();
    }

    fn become_leader(&mut self) {
        assert!(self.role == Role::Candidate, "{:?} became leader", self.role);
        self.reset(self.term);
        self.leader = Some(self.id);
        self.role = Role::Leader;
        if let Some(own) = self.tracker.progress.get_mut(&self.id) {
            own.become_replicate();
            own.recent_active = true;
        }
        // The log may hold an unapplied configuration change. Assuming one at the last index avoids a scan
        // and only delays the next change.
        self.pending_conf_index = self.log.last_index();
        // Committing this entry also commits those of older terms. It is empty, so no limit rejects it.
        let accepted = self.append_entries(vec![crate::entry::Entry::default()]);
        assert!(accepted, "the entry that opens term {} was dropped", self.term);
    }

    pub(super) fn step_vote_response(&mut self, message: &Message) {
        // A late answer to our pre-vote must not count as a vote.
        let awaited = match self.role {
            Role::PreCandidate => MessageType::PreVoteResp,
            Role::Candidate => MessageType::VoteResp,
            Role::Follower | Role::Leader => return,
        };
        if message.kind != awaited {
            return;
        }
        if self.role == Role::PreCandidate && !message.reject {
            self.forget_pre_vote_rejection(message.from);
        }
        match self.tracker.record_vote(message.from, !message.reject) {
            VoteResult::Pending => {}
            VoteResult::Lost => self.become_follower(self.term, None),
            VoteResult::Won if self.role == Role::PreCandidate => self.request_votes(Campaign::Election),
            VoteResult::Won => {
                self.become_leader();
                self.broadcast_append();
            }
        }
    }

    /// Becomes a follower in the message's higher term, where required. Returns false if the message must be
    /// ignored.
    pub(super) fn handle_higher_term(&mut self, message: &Message) -> bool {
        let asks_vote = matches!(message.kind, MessageType::Vote | MessageType::PreVote);
        let by_transfer = message.context == CAMPAIGN_TRANSFER;
        if asks_vote && !by_transfer && self.is_in_lease() {
            self.remember_early_pre_vote(message);
            return false;
        }
        match message.kind {
            // A pre-vote names a future term, which has not begun.
            MessageType::PreVote => {}
            // A granted pre-vote echoes our future term. We enter it only once a quorum has granted.
            MessageType::PreVoteResp if !message.reject => {}
            MessageType::App | MessageType::Heartbeat | MessageType::Snap => {
                self.become_follower(message.term, Some(message.from));
            }
            _ => self.become_follower(message.term, None),
        }
        true
    }

    /// Returns true while the leader's lease holds, which is for one election timeout after its last message.
    /// Requests for votes in a higher term are ignored during the lease.
    pub(super) fn is_in_lease(&self) -> bool {
        self.config.check_quorum
            && self.leader.is_some()
            && self.election_elapsed < self.config.election_ticks
    }

    /// Ignores a message from an older term, except in two cases where a member would otherwise be stuck.
    pub(super) fn answer_lower_term(&mut self, message: &Message) {
        match message.kind {
            // Our term passed the leader's during a partition. With leases or pre-votes our campaigns are
            // ignored, so the leader can learn our term only from this response.
            MessageType::App | MessageType::Heartbeat if self.config.check_quorum || self.config.pre_vote => {
                self.enqueue(Message::new(MessageType::AppResp, message.from));
            }
            // The candidate may have the longest log, and needs our term in order to win.
            MessageType::PreVote => self.enqueue(Message {
                term: self.term,
                reject: true,
                ..Message::new(MessageType::PreVoteResp, message.from)
            }),
            _ => {}
        }
    }

    pub(super) fn answer_vote(&mut self, message: &Message) {
        let is_pre_vote = message.kind == MessageType::PreVote;
        let response = if is_pre_vote { MessageType::PreVoteResp } else { MessageType::VoteResp };
        if self.grants(message) {
            // Respond with the requested term, because the candidate ignores older ones.
            self.enqueue(Message { term: message.term, ..Message::new(response, message.from) });
            if is_pre_vote {
                self.yield_to(message.from);
            } else {
                self.election_elapsed = 0;
                self.vote = Some(message.from);
                self.end_succession();
            }
        } else {
            self.enqueue(Message { term: self.term, reject: true, ..Message::new(response, message.from) });
            if message.context == CAMPAIGN_TRANSFER && self.vote.is_none() && self.leader.is_none() {
                self.replace_successor();
            }
        }
    }

    /// Returns true if the vote or pre-vote can be granted. Learners also vote: one may have been promoted
    /// without knowing it yet.
    pub(super) fn grants(&self, message: &Message) -> bool {
        let is_pre_vote = message.kind == MessageType::PreVote;
        let last = EntryId { term: message.log_term, index: message.index };
        self.standing == Standing::Voting
            && self.may_vote_for(message.from, message.term, is_pre_vote)
            && self.log.is_up_to_date(last)
    }

    /// Returns true for a repeated vote, if this term has neither a vote nor a leader yet, or for a pre-vote
    /// about a later term.
    fn may_vote_for(&self, candidate: NodeId, term: Term, is_pre_vote: bool) -> bool {
        self.vote == Some(candidate)
            || (self.vote.is_none() && self.leader.is_none())
            || (is_pre_vote && term > self.term)
    }
}
