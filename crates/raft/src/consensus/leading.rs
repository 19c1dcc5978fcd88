//! A leader's handling of ticks, proposals, follower responses and leadership transfers.

use super::{Raft, malformed};
use crate::conf_change::ConfChangeV2;
use crate::entry::{Entry, payload_bytes_of};
use crate::error::{Malformed, StepError};
use crate::hard_state::Role;
use crate::message::{Message, MessageType};
use crate::position::{EntryId, Index, NodeId, Term};
use crate::progress::{Progress, ProgressState};
use crate::snapshot::SnapshotStatus;
use crate::storage::Storage;

impl<S: Storage> Raft<S> {
    pub(super) fn tick_leader(&mut self) {
        self.heartbeat_elapsed += 1;
        self.election_elapsed += 1;
        for (&id, progress) in &mut self.tracker.progress {
            if id != self.id {
                progress.silent_ticks = progress.silent_ticks.saturating_add(1);
            }
        }
        if self.election_elapsed >= self.config.election_ticks {
            self.election_elapsed = 0;
            if self.config.check_quorum {
                self.check_quorum();
            }
            // Abort a leadership transfer that did not finish within an election timeout.
            if self.role == Role::Leader {
                self.lead_transferee = None;
            }
        }
        if self.role == Role::Leader && self.config.prompt_elections {
            self.check_quorum_now();
        }
        if self.role == Role::Leader && self.heartbeat_elapsed >= self.config.heartbeat_ticks {
            self.heartbeat_elapsed = 0;
            self.broadcast_heartbeat();
        }
    }

    /// Steps down if no quorum has responded for the length of a lease, because a new leader may exist by
    /// then.
    fn check_quorum_now(&mut self) {
        if !self.tracker.is_quorum_heard_within(self.config.election_ticks) {
            self.become_follower(self.term, None);
            self.campaign_last();
        }
    }

    /// Steps down if no quorum has responded since the last check, because a new leader may exist by then.
    fn check_quorum(&mut self) {
        if !self.tracker.is_quorum_active() {
            self.become_follower(self.term, None);
            self.campaign_last();
        }
        for (&id, progress) in &mut self.tracker.progress {
            if id != self.id {
                progress.recent_active = false;
            }
        }
    }

    pub(super) fn propose_as_leader(&mut self, mut message: Message) -> Result<(), StepError> {
        if message.entries.is_empty() {
            return Err(malformed(&message, Malformed::NoEntries));
        }
        // This leader was removed from the cluster, or is transferring leadership.
        if !self.tracker.progress.contains_key(&self.id) || self.lead_transferee.is_some() {
            return Err(StepError::ProposalDropped);
        }
        let changes = message
            .entries
            .iter()
            .map(ConfChangeV2::from_entry)
            .collect::<Result<Vec<_>, _>>()
            .map_err(StepError::ConfChange)?;
        let pending_before = self.pending_conf_index;
        for (offset, change) in changes.iter().enumerate() {
            let Some(change) = change else { continue };
            if self.config.disable_conf_change_validation || self.may_propose_change(change) {
                self.pending_conf_index = self.log.last_index().plus(1 + offset as u64);
            } else {
                // Compat: etcd-raft replaces a rejected change with an empty entry.
                message.entries[offset] = Entry::default();
            }
        }
        if !self.append_entries(message.entries) {
            // A dropped change must not block later ones.
            self.pending_conf_index = pending_before;
            return Err(StepError::ProposalDropped);
        }
        self.broadcast_append();
        Ok(())
    }

    pub fn has_pending_conf_change(&self) -> bool {
        self.pending_conf_index > self.log.applied()
    }

    /// Returns true if `change` may be proposed: no other change is pending, and it is the empty change
    /// exactly if the configuration is joint. This is best effort, because the applied configuration may lag
    /// the log.
    fn may_propose_change(&self, change: &ConfChangeV2) -> bool {
        let already_pending = self.has_pending_conf_change();
        let is_joint = self.tracker.config.voters.is_joint();
        let leaves_joint = change.changes.is_empty();
        !already_pending && is_joint == leaves_joint
    }

    pub(super) fn propose_leaving_joint(&mut self) -> Result<(), StepError> {
        let mut message = Message::new(MessageType::Prop, self.id);
        message.entries = vec![ConfChangeV2::leave_joint().to_entry()];
        self.propose_as_leader(message)
    }

    /// Assigns term and index to the entries and appends them. Returns false if that would exceed the limit
    /// on uncommitted bytes.
    pub(super) fn append_entries(&mut self, mut entries: Vec<Entry>) -> bool {
        let bytes = payload_bytes_of(&entries);
        // Accept a proposal of any size if nothing is uncommitted. Always accept an empty one.
        let is_over = self.uncommitted_bytes > 0
            && bytes > 0
            && self.uncommitted_bytes.saturating_add(bytes) > self.config.uncommitted_bytes_max();
        if is_over {
            return false;
        }
        self.uncommitted_bytes = self.uncommitted_bytes.saturating_add(bytes);
        let mut index = self.log.last_index();
        for entry in &mut entries {
            index = index.next();
            entry.term = self.term;
            entry.index = index;
        }
        self.log.append(&entries);
        // The leader acknowledges the entries to itself once they are durable.
        self.enqueue(Message { index, ..Message::new(MessageType::AppResp, self.id) });
        true
    }

    /// Advances the commit index to the quorum's match index. Returns true if it moved.
    pub(super) fn maybe_commit(&mut self) -> bool {
        let at = EntryId { term: self.term, index: self.tracker.committed_index() };
        self.log.maybe_commit(at)
    }

    fn progress_of(&mut self, id: NodeId) -> Option<&mut Progress> {
        match self.role {
            Role::Leader => self.tracker.progress.get_mut(&id),
            Role::Follower | Role::PreCandidate | Role::Candidate => None,
        }
    }

    pub(super) fn step_append_response(&mut self, message: &Message) -> Result<(), StepError> {
        let last = self.log.last_index();
        let Some(progress) = self.progress_of(message.from) else { return Ok(()) };
        progress.mark_active();
        if message.reject {
            self.handle_rejection(message);
            return Ok(());
        }
        if message.index > last {
            return Err(malformed(message, Malformed::AckBeyondLog));
        }
        let is_found = progress.is_probing() && progress.matched == message.index;
        if progress.maybe_update(message.index) || is_found {
            self.handle_acknowledgement(message.from, message.index);
        }
        Ok(())
    }

    /// Handles a rejected append: uses the follower's hint to find where the logs may match, and probes
    /// there.
    fn handle_rejection(&mut self, message: &Message) {
        let hint = if message.log_term > Term::ZERO {
            let end = EntryId { term: message.log_term, index: message.reject_hint };
            self.log.find_conflict_by_term(end).0
        } else {
            message.reject_hint
        };
        let Some(progress) = self.progress_of(message.from) else { return };
        if progress.maybe_decrement(message.index, hint) {
            if progress.is_replicating() {
                progress.become_probe();
            }
            self.enqueue_append(message.from);
        }
    }

    fn handle_acknowledgement(&mut self, from: NodeId, index: Index) {
        let first = self.log.first_index();
        let Some(progress) = self.progress_of(from) else { return };
        match progress.state {
            ProgressState::Probe => progress.become_replicate(),
            // Our log has every entry that the follower still needs, so resume appends, even if it installed
            // a snapshot other than the pending one.
            ProgressState::Snapshot { .. } if progress.matched.next() >= first => {
                progress.become_replicate();
            }
            ProgressState::Snapshot { .. } => {}
            ProgressState::Replicate { .. } => progress.free_inflights_through(index),
        }
        let is_other = from != self.id;
        if self.maybe_commit() {
            self.release_early_reads();
            self.broadcast_append();
        } else if is_other && self.may_bump_commit(from) {
            self.enqueue_append(from);
        }
        if is_other {
            // The answer may have opened the window for several appends.
            while self.enqueue_entries(from) {}
        }
        let is_complete =
            self.tracker.progress.get(&from).is_some_and(|it| it.matched == self.log.last_index());
        if self.lead_transferee == Some(from) && is_complete {
            self.enqueue(Message::new(MessageType::TimeoutNow, from));
        }
    }

    fn may_bump_commit(&self, id: NodeId) -> bool {
        let commit = self.log.committed();
        self.tracker.progress.get(&id).is_some_and(|progress| progress.can_bump_commit(commit))
    }

    pub(super) fn step_heartbeat_response(&mut self, message: &Message) {
        let last = self.log.last_index();
        let Some(progress) = self.progress_of(message.from) else { return };
        progress.mark_active();
        progress.flow_paused = false;
        // Earlier appends may have been lost. The response to this one, even if it is empty, reveals that.
        if progress.matched < last || progress.is_probing() {
            self.enqueue_append(message.from);
        }
        self.confirm_reads(message.from, &message.context);
    }

    /// Falls back to probing after a failed send, because in-flight appends may be lost.
    pub fn report_unreachable(&mut self, id: NodeId) {
        if let Some(progress) = self.progress_of(id)
            && progress.is_replicating()
        {
            progress.become_probe();
        }
    }

    /// Records the outcome of a snapshot transfer. Appends resume after the follower's next acknowledgement
    /// or heartbeat response.
    pub fn report_snapshot(&mut self, id: NodeId, status: SnapshotStatus) {
        let Some(progress) = self.progress_of(id) else { return };
        if progress.pending_snapshot().is_none() {
            return;
        }
        match status {
            SnapshotStatus::Finished => progress.become_probe(),
            SnapshotStatus::Failed => progress.become_probe_after_failed_snapshot(),
        }
        progress.flow_paused = true;
    }

    /// Transfers leadership: the leader brings the transferee up to date, then sends it `TimeoutNow`. A
    /// follower forwards the request.
    pub fn transfer_leader(&mut self, transferee: NodeId) {
        match self.role {
            Role::PreCandidate | Role::Candidate => {}
            Role::Follower => {
                if let Some(leader) = self.leader {
                    let message = Message::new(MessageType::TransferLeader, leader);
                    self.enqueue(Message { from: transferee, ..message });
                }
            }
            Role::Leader => self.transfer_leader_as_leader(transferee),
        }
    }

    /// See [`crate::RawNode::successor`].
    pub fn successor(&self) -> Option<NodeId> {
        if self.role != Role::Leader || self.lead_transferee.is_some() {
            return None;
        }
        let own = self.tracker.progress.get(&self.id).map_or(Index::ZERO, |progress| progress.matched);
        // Allow two intervals, because the response to the latest heartbeat may be in flight.
        let silent_ticks_max = 2 * self.config.heartbeat_ticks;
        let voters = self.tracker.config.voters.incoming.0.iter();
        let answering = voters.filter_map(|&id| {
            let progress = self.tracker.progress.get(&id)?;
            let is_ahead = progress.is_replicating() && progress.matched > own;
            (is_ahead && progress.silent_ticks <= silent_ticks_max).then_some((progress.matched, id))
        });
        answering.max().map(|(_, id)| id)
    }

    fn transfer_leader_as_leader(&mut self, transferee: NodeId) {
        let last = self.log.last_index();
        let Some(progress) = self.tracker.progress.get(&transferee) else { return };
        if progress.is_learner || self.lead_transferee == Some(transferee) {
            return;
        }
        let is_complete = progress.matched == last;
        self.lead_transferee = None;
        if transferee == self.id {
            return;
        }
        // The transfer must finish within one election timeout.
        self.election_elapsed = 0;
        self.lead_transferee = Some(transferee);
        if is_complete {
            self.enqueue(Message::new(MessageType::TimeoutNow, transferee));
        } else {
            self.enqueue_append(transferee);
        }
    }
}
