//! Exchanges notes with the other members: reports on the links, and proposals for one term.

use std::time::Duration;

use bytes::Bytes;
use membership::MemberId;
use raft::{Entry, Message, MessageType, NodeId, Role, Standing, Term};

use super::RaftStage;
use crate::network::Note;

impl RaftStage {
    pub(super) fn receive_note(&mut self, from: MemberId, note: Note) {
        match note {
            Note::Report(report) => self.links.receive(self.local.clock.elapsed(), from.0, report),
            Note::Proposal { term, data } => self.append_in_term(from, term, data),
        }
    }

    /// Appends a forwarded request if this member leads `term`, and otherwise drops it. The sender relies on that
    /// when it proposes the request again in a later term.
    fn append_in_term(&mut self, from: MemberId, term: Term, data: Bytes) {
        if self.leads_in(term) {
            let entries = vec![Entry { data, ..Entry::default() }];
            self.step(Message { from: from.0, entries, ..Message::new(MessageType::Prop, self.node.id()) });
        }
    }

    /// Returns the other members of raft's configuration.
    pub(super) fn peer_ids(&self) -> Vec<NodeId> {
        let configuration = self.node.configuration();
        let members = configuration.voters.incoming.0.iter().chain(&configuration.learners);
        members.copied().filter(|id| *id != self.node.id()).collect()
    }

    pub(super) fn measure_links(&mut self, now: Duration) {
        let (ids, network) = (self.peer_ids(), &self.local.network);
        self.links.tick(now, ids.into_iter().map(|id| (id, network.take_packets(MemberId(id)))));
    }

    pub(super) fn report_links(&mut self, now: Duration) {
        let status = self.node.basic_status();
        if matches!(status.soft_state.role, Role::Candidate | Role::Leader) {
            self.term_sought = status.hard_state.term;
        }
        let standing = links::Standing { term_sought: self.term_sought, can_lead: self.can_lead(now) };
        let report = self.links.report(now, standing);
        self.notes.extend(self.links.peers().map(|id| (MemberId(id), Note::Report(report.clone()))));
    }

    /// Returns whether this member would win an election in time, and could then serve.
    fn can_lead(&self, now: Duration) -> bool {
        self.node.standing() == Standing::Voting
            && self.unsynced.latency(now) < self.local.config.election_timeout / 2
            && !self.consensus.raft.is_behind_in_applying()
            && self.local.is_file_sound()
            && self.local.stop.borrow().is_none()
    }

    pub(super) fn send_notes(&mut self) {
        if !self.notes.is_empty() {
            self.local.network.send_notes(std::mem::take(&mut self.notes));
        }
    }
}
