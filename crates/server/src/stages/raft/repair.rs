//! The raft stage's part in noticing lost data, and in a repair from the other members (`state/repair`).

use membership::{Member, MemberId};
use raft::{Index, Inquiry, Message, Role, Standing, Term};
use tokio::sync::{mpsc, oneshot};

use super::RaftStage;
use crate::state::inputs::LogInput;
use crate::state::lost_data::{Loss, Origin};

impl RaftStage {
    /// Returns `message` if the raft core may see it.
    pub(super) fn screen(&self, message: Message) -> Option<Message> {
        if let Some(to_inquiry) = &self.to_inquiry {
            if Inquiry::reads(message.kind) {
                to_inquiry.try_send(message).ok();
            }
            return None;
        }
        self.trusted
            .as_ref()
            .is_none_or(|trusted| trusted.contains(&MemberId(message.from)))
            .then_some(message)
    }

    pub(super) fn fall_silent(&mut self, to_inquiry: mpsc::Sender<Message>) {
        if self.node.basic_status().soft_state.role == Role::Follower {
            self.node.set_standing(Standing::Silent);
            self.to_inquiry = Some(to_inquiry);
        }
    }

    pub(super) fn vote_again(&mut self) {
        // A member that has lost entries stays silent until its process ends.
        if self.local.stop.borrow().is_none() {
            self.to_inquiry = None;
            self.node.set_standing(Standing::Voting);
        }
    }

    pub(super) fn sync_commit(&mut self, index: Index, done: oneshot::Sender<()>) {
        // A received database file may be ahead of the log.
        if self.node.handed_out() >= index {
            self.send_to_log(LogInput::SyncCommit { index, done });
        }
    }

    /// Stops the member after a leader has shown that it relies on entries which the log lacks.
    pub(super) fn stop_for_lost_data(&mut self, evidence: String) {
        let was_sole_voter = self.is_sole_voter();
        // The core follows the sender by now.
        self.node.set_standing(Standing::Silent);
        let is_continued = self.node.entry_term(self.node.last_index()).is_some_and(|term| term > Term(1));
        let loss = match self.local.origin {
            Origin::Reset if was_sole_voter || !is_continued => Loss::Unclear,
            _ if was_sole_voter || self.local.is_newcomer && !is_continued => Loss::Directory,
            _ => Loss::Entries { commit: self.node.basic_status().hard_state.commit },
        };
        // A member that takes itself for the only voter, or that is refilling, does not know the present members.
        let knows_members = !was_sole_voter && !self.local.repair.is_active();
        let members: Vec<Member> =
            self.consensus.cluster.load().members().filter(|_| knows_members).cloned().collect();
        let of_repair = self.local.repair.resumed.as_ref().map(|resumed| &resumed.marker.members);
        let members = of_repair.filter(|_| members.is_empty()).unwrap_or(&members);
        self.local.stop_for_lost_data(self.local.member_id, evidence, members, loss);
    }
}
