//! Finds the point from which a member may forget its log and its votes.
//!
//! A member with lost or damaged data first falls silent ([`crate::Standing::Silent`]). It then asks the leader for read
//! indexes, which every etcd answers:
//!
//! 1. An answer in term T shows that a majority without this member was in T after the silence began.
//! 2. So the leader of any later term was elected after the silence began. It holds no acknowledgement from this member,
//!    and will refill it.
//! 3. That leader answers only once it has committed an entry of its own term, again without this member. A candidate
//!    that lacks the entry can no longer win, not even with a vote that this member has forgotten.
//!
//! The member may then empty its log, and follow that leader. It abstains until it has applied the answer's index.
//!
//! Source: TigerBeetle `src/vsr/replica_reformat.zig`; Michael et al., "Recovering Shared Objects Without Stable Storage".

use bytes::Bytes;

use crate::entry::Entry;
use crate::hard_state::HardState;
use crate::message::{Message, MessageType};
use crate::position::{Index, NodeId, Term};

/// A leader's answer to a silent member's request for a read index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    pub leader: NodeId,
    pub term: Term,
    pub index: Index,
}

impl Answer {
    /// Returns the state with which an empty log continues. The vote keeps the member from voting twice in this term.
    pub fn hard_state(&self) -> HardState {
        HardState { term: self.term, vote: Some(self.leader), commit: Index::ZERO }
    }
}

/// The requests and answers of one period of silence. A member that takes part in raft again needs a new inquiry.
#[derive(Debug)]
pub struct Inquiry {
    id: NodeId,
    nonce: [u8; 8],
    requests: u64,
    /// The term and sender of the newest heartbeat since the last request.
    heard: Option<(Term, NodeId)>,
    /// The answer with the lowest term.
    first: Option<Answer>,
}

impl Inquiry {
    /// Begins an inquiry of the member `id`, which must be silent. No earlier inquiry of that member may have used `nonce`.
    pub fn new(id: NodeId, nonce: u64) -> Inquiry {
        Inquiry { id, nonce: nonce.to_be_bytes(), requests: 0, heard: None, first: None }
    }

    /// Returns whether [`Inquiry::step`] uses messages of this kind.
    pub fn reads(kind: MessageType) -> bool {
        matches!(kind, MessageType::Heartbeat | MessageType::ReadIndexResp)
    }

    /// Handles a message to the silent member. Returns the answer from which the member may begin an empty log.
    pub fn step(&mut self, message: &Message) -> Option<Answer> {
        if message.kind == MessageType::Heartbeat {
            self.heard = self.heard.max(Some((message.term, message.from)));
        }
        let is_ours = message.entries.first().is_some_and(|request| request.data.starts_with(&self.nonce));
        if message.kind != MessageType::ReadIndexResp || !is_ours {
            return None;
        }
        let answer = Answer { leader: message.from, term: message.term, index: message.index };
        if self.first.is_some_and(|first| answer.term > first.term) {
            return Some(answer);
        }
        self.first = Some(answer);
        None
    }

    /// Returns the next request for a read index, or `None` if no leader was heard since the last one. Call this about
    /// once per heartbeat.
    pub fn request(&mut self) -> Option<Message> {
        let (_, leader) = self.heard.take()?;
        self.requests += 1;
        // etcd matches heartbeat responses to reads by their context, so a repeated context could confirm other reads early.
        let data = Bytes::from([self.nonce, self.requests.to_be_bytes()].concat());
        let entries = vec![Entry { data, ..Entry::default() }];
        Some(Message { from: self.id, entries, ..Message::new(MessageType::ReadIndex, leader) })
    }

    /// Returns the answer whose term must end before the member may begin an empty log.
    pub fn first(&self) -> Option<Answer> {
        self.first
    }

    /// Returns the message that asks the leader of [`Inquiry::first`] to hand over to `transferee`. Send it only while a
    /// majority can vote: the leader gives up its term, whether or not a successor can be elected.
    pub fn transfer(&self, transferee: NodeId) -> Option<Message> {
        let Answer { leader, term, .. } = self.first?;
        Some(Message { from: transferee, term, ..Message::new(MessageType::TransferLeader, leader) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heartbeat(from: NodeId, term: u64) -> Message {
        Message { from, term: Term(term), ..Message::new(MessageType::Heartbeat, 9) }
    }

    /// Lets `leader` send a heartbeat, and returns its response to the request that follows.
    fn response(inquiry: &mut Inquiry, leader: NodeId, term: u64, index: u64) -> Message {
        inquiry.step(&heartbeat(leader, term));
        let request = inquiry.request().unwrap();
        assert_eq!((request.from, request.to), (9, leader));
        let response = Message::new(MessageType::ReadIndexResp, 9);
        Message { from: leader, term: Term(term), index: Index(index), entries: request.entries, ..response }
    }

    #[test]
    fn only_an_answer_of_a_later_term_ends_the_inquiry() {
        let mut inquiry = Inquiry::new(9, 1);
        assert_eq!((inquiry.request(), inquiry.transfer(2)), (None, None));
        for index in [10, 11] {
            let same_term = response(&mut inquiry, 1, 5, index);
            assert_eq!(inquiry.step(&same_term), None);
        }
        let transfer = inquiry.transfer(2).unwrap();
        assert_eq!((transfer.from, transfer.to, transfer.term), (2, 1, Term(5)));
        let later = response(&mut inquiry, 2, 6, 12);
        assert_eq!(inquiry.step(&later), Some(Answer { leader: 2, term: Term(6), index: Index(12) }));
    }

    #[test]
    fn an_answer_to_an_earlier_inquiry_is_ignored() {
        let delayed = response(&mut Inquiry::new(9, 1), 1, 5, 10);
        let mut inquiry = Inquiry::new(9, 2);
        inquiry.step(&delayed);
        assert_eq!(inquiry.first(), None);
    }

    #[test]
    fn a_deposed_leader_does_not_divert_the_requests() {
        let mut inquiry = Inquiry::new(9, 1);
        inquiry.step(&heartbeat(1, 6));
        inquiry.step(&heartbeat(2, 5));
        assert_eq!(inquiry.request().unwrap().to, 1);
    }
}
