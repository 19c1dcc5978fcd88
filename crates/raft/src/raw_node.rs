//! The public interface of the state machine. Collects its outputs in [`Ready`]s.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::conf_change::{ConfChange, ConfChangeV2};
use crate::conf_state::ConfState;
use crate::config::Config;
use crate::consensus::Raft;
use crate::entry::{Entry, encoded_bytes_of, payload_bytes_of};
use crate::error::{ConfChangeError, Malformed, StartError, StepError};
use crate::hard_state::{HardState, Role, SoftState, Standing};
use crate::message::{Message, MessageType};
use crate::position::{Index, NodeId, Term};
use crate::progress::Progress;
use crate::ready::{Persist, PersistAck, Ready, StableAt, Synced};
use crate::snapshot::SnapshotStatus;
use crate::status::{BasicStatus, Status};
use crate::storage::Storage;
use crate::timeouts::{ElectionTimeouts, SeededTimeouts};
use crate::tracker::Configuration;

/// The raft state of one member. A single driver passes in all inputs and processes the [`Ready`]s.
pub struct RawNode<S> {
    raft: Raft<S>,
    /// The states as of the last `Ready`, so that the next one reports only changes.
    reported_soft_state: SoftState,
    reported_hard_state: HardState,
    persist_sequence_next: u64,
    persist_ack_next: u64,
    /// Batches of committed entries that were handed out and are not yet applied, oldest first.
    applying: VecDeque<Applying>,
}

struct Applying {
    last: Index,
    bytes: u64,
    payload_bytes: u64,
}

impl<S: Storage> RawNode<S> {
    /// Creates a member from the state in `storage`, with election timeouts seeded by `config.seed`.
    pub fn new(config: Config, storage: S) -> Result<RawNode<S>, StartError> {
        let timeouts = Box::new(SeededTimeouts::new(config.seed));
        RawNode::with_timeouts(config, storage, timeouts)
    }

    pub fn with_timeouts(
        config: Config,
        storage: S,
        timeouts: Box<dyn ElectionTimeouts>,
    ) -> Result<RawNode<S>, StartError> {
        let raft = Raft::new(config, storage, timeouts)?;
        Ok(RawNode {
            reported_soft_state: raft.soft_state(),
            reported_hard_state: raft.hard_state(),
            raft,
            persist_sequence_next: 0,
            persist_ack_next: 0,
            applying: VecDeque::new(),
        })
    }

    pub fn id(&self) -> NodeId {
        self.raft.id
    }

    pub fn storage(&self) -> &S {
        &self.raft.log.storage
    }

    /// Returns the storage, so that the driver can append a `Persist`'s entries and compact applied ones.
    pub fn storage_mut(&mut self) -> &mut S {
        &mut self.raft.log.storage
    }

    pub fn standing(&self) -> Standing {
        self.raft.standing
    }

    /// Sets how far this member takes part. Panics if a member that is not a follower stops voting.
    pub fn set_standing(&mut self, standing: Standing) {
        assert!(
            standing == Standing::Voting || self.raft.soft_state().role == Role::Follower,
            "only a follower stops voting"
        );
        self.raft.standing = standing;
    }

    /// Advances the logical clock by one tick.
    pub fn tick(&mut self) {
        self.raft.tick();
    }

    /// Starts an election now, unless this member is the leader or is not eligible.
    pub fn campaign(&mut self) {
        self.raft.campaign();
    }

    /// Proposes an entry: appended when this member leads, else sent to the leader. `Ok` does not mean that
    /// it will be committed.
    pub fn propose(&mut self, data: Bytes) -> Result<(), StepError> {
        self.propose_all(vec![data])
    }

    /// Proposes several entries in one message, which is accepted or dropped as a whole.
    pub fn propose_all(&mut self, data: Vec<Bytes>) -> Result<(), StepError> {
        self.propose_entries(data.into_iter().map(|data| Entry { data, ..Entry::default() }).collect())
    }

    /// Proposes a change of one member. The leader replaces it by an empty entry when another change is
    /// under way.
    pub fn propose_conf_change(&mut self, change: &ConfChange) -> Result<(), StepError> {
        self.propose_entries(vec![change.to_entry()])
    }

    pub fn propose_conf_change_v2(&mut self, change: &ConfChangeV2) -> Result<(), StepError> {
        self.propose_entries(vec![change.to_entry()])
    }

    fn propose_entries(&mut self, entries: Vec<Entry>) -> Result<(), StepError> {
        self.raft.step(Message { from: self.raft.id, entries, ..Message::new(MessageType::Prop, 0) })
    }

    /// Activates a committed configuration change. Call this when applying its entry. To cancel the change,
    /// pass `node_id` 0 or skip the call.
    pub fn apply_conf_change(
        &mut self,
        change: impl Into<ConfChangeV2>,
    ) -> Result<ConfState, ConfChangeError> {
        self.raft.apply_conf_change(&change.into())
    }

    /// Handles a message from a peer. The member can continue after an error, unless [`StepError::is_fatal`]
    /// is true.
    pub fn step(&mut self, message: Message) -> Result<(), StepError> {
        if self.raft.standing == Standing::Silent {
            return Ok(());
        }
        self.check_message(&message)?;
        self.raft.step(message)
    }

    /// Rejects malformed messages, and responses from non-members, before they reach the state machine.
    fn check_message(&self, message: &Message) -> Result<(), StepError> {
        let malformed =
            |problem| Err(StepError::Malformed { kind: message.kind, from: message.from, problem });
        // A request can be forwarded back to its origin if that member has become leader in the meantime.
        let may_return = message.kind.is_termless() || message.kind == MessageType::TransferLeader;
        if message.from == 0 || (message.from == self.raft.id && !may_return) {
            return malformed(Malformed::BadSender);
        }
        if message.term == Term::ZERO && !message.kind.is_termless() {
            return malformed(Malformed::NoTerm);
        }
        if message.kind == MessageType::App && !has_ordered_entries(message) {
            return malformed(Malformed::EntriesOutOfOrder);
        }
        if message.kind.is_response() && !self.raft.tracker.progress.contains_key(&message.from) {
            return Err(StepError::PeerNotFound { from: message.from });
        }
        Ok(())
    }

    /// Requests a read index, which arrives as a `ReadState` with this context. The request may be dropped if
    /// there is no leader or the leader changes, so the caller must retry.
    pub fn read_index(&mut self, context: Bytes) {
        let request = Entry { data: context, ..Entry::default() };
        let message = Message { entries: vec![request], ..Message::new(MessageType::ReadIndex, 0) };
        // Cannot fail: `step` rejects a `ReadIndex` message only if it carries no entry.
        let _ = self.raft.step(message);
    }

    /// Transfers leadership to `transferee`. A follower forwards the request to its leader.
    pub fn transfer_leader(&mut self, transferee: NodeId) {
        self.raft.transfer_leader(transferee);
    }

    /// Steps down at once, and asks `successor` to campaign. Unlike a transfer, this ends the leadership even if no message
    /// gets through: the followers then elect a leader after their timeout. Uncommitted entries may be lost.
    ///
    /// Without [`crate::Config::prompt_elections`], this is an ordinary transfer.
    pub fn resign(&mut self, successor: NodeId) {
        self.raft.resign(successor);
    }

    /// Reports that a message to `id` could not be sent.
    pub fn report_unreachable(&mut self, id: NodeId) {
        self.raft.report_unreachable(id);
    }

    /// Reports the outcome of a snapshot transfer. Without this call, appends to `id` stay paused until it
    /// acknowledges entries.
    pub fn report_snapshot(&mut self, id: NodeId, status: SnapshotStatus) {
        self.raft.report_snapshot(id, status);
    }

    /// Reports a hint that the process of `leader` has exited: its connections closed and new ones are
    /// refused.
    ///
    /// With [`crate::Config::prompt_elections`], a follower of that leader forgets it, may vote for others,
    /// and soon starts a pre-vote. Returns false if the hint is ignored. A delayed message from the leader
    /// undoes the effect, so the driver may repeat the call.
    ///
    /// A wrong hint is safe: a leader is not deposed while a majority still follows it.
    pub fn leader_process_ended(&mut self, leader: NodeId) -> bool {
        self.raft.leader_process_ended(leader)
    }

    /// Returns the best target for a leadership transfer when the leader's disk stalls: the responsive voter
    /// with the longest durable log.
    ///
    /// Returns `None` if this member is not the leader or a transfer is in progress. Also returns `None` if
    /// no such voter is ahead of the leader, as when all disks are slow or no write is pending.
    pub fn successor(&self) -> Option<NodeId> {
        self.raft.successor()
    }

    /// Ends the leader's lease on this follower, so that it may vote for others at once.
    pub fn forget_leader(&mut self) {
        self.raft.forget_leader();
    }

    pub fn has_ready(&self) -> bool {
        let raft = &self.raft;
        let hard_state = raft.hard_state();
        raft.soft_state() != self.reported_soft_state
            || (!hard_state.is_empty() && hard_state != self.reported_hard_state)
            || raft.log.unstable.next_snapshot().is_some()
            || !raft.messages.is_empty()
            || !raft.after_persist.is_empty()
            || !raft.log.unstable.next_entries().is_empty()
            || raft.log.has_next_committed()
            || !raft.read_states.is_empty()
    }

    /// Removes and returns all pending outputs.
    pub fn ready(&mut self) -> Ready {
        let soft_state = self.raft.soft_state();
        let committed = self.take_committed();
        let ready = Ready {
            soft_state: (soft_state != self.reported_soft_state).then_some(soft_state),
            read_states: std::mem::take(&mut self.raft.read_states),
            send_now: std::mem::take(&mut self.raft.messages),
            persist: self.take_persist(),
            committed,
        };
        self.reported_soft_state = soft_state;
        ready
    }

    fn take_committed(&mut self) -> Vec<Entry> {
        let committed = self.raft.log.next_committed();
        if let Some(last) = committed.last() {
            let batch = Applying {
                last: last.index,
                bytes: encoded_bytes_of(&committed),
                payload_bytes: payload_bytes_of(&committed),
            };
            self.raft.log.accept_applying(batch.last, batch.bytes);
            self.applying.push_back(batch);
        }
        committed
    }

    fn take_persist(&mut self) -> Option<Persist> {
        let reported = self.reported_hard_state;
        let hard_state = self.raft.hard_state();
        let is_reported = hard_state.is_empty() || hard_state == reported;
        let unstable = &mut self.raft.log.unstable;
        let entries = unstable.next_entries().to_vec();
        let snapshot = unstable.next_snapshot().cloned();
        let after_persist = std::mem::take(&mut self.raft.after_persist);
        if is_reported && entries.is_empty() && snapshot.is_none() && after_persist.is_empty() {
            return None;
        }
        let must_sync = !entries.is_empty()
            || snapshot.is_some()
            || hard_state.term != reported.term
            || hard_state.vote != reported.vote;
        let (to_self, messages) = after_persist.into_iter().partition(|it| it.to == self.raft.id);
        // Set this even if the write has no entries. It replaces an earlier acknowledgement that may have
        // been ignored after a term change.
        let stable =
            unstable.has_entries().then(|| StableAt { term: hard_state.term, last: self.raft.log.last_id() });
        let ack = PersistAck {
            sequence: self.persist_sequence_next,
            to_self,
            stable,
            snapshot: snapshot.as_ref().map(|snapshot| snapshot.index()),
        };
        self.raft.log.unstable.accept_in_progress();
        self.persist_sequence_next += 1;
        self.reported_hard_state = hard_state;
        Some(Persist {
            hard_state: (!is_reported).then_some(hard_state),
            entries,
            snapshot,
            must_sync,
            synced: Synced { messages, ack },
        })
    }

    /// Records that a `Persist` is durable and that the storage holds its entries and snapshot. Panics if
    /// acknowledgements arrive out of order, because a vote or an entry was then lost.
    pub fn persisted(&mut self, ack: PersistAck) {
        assert!(
            ack.sequence == self.persist_ack_next,
            "write {} was acknowledged instead of {}",
            ack.sequence,
            self.persist_ack_next
        );
        self.persist_ack_next += 1;
        for message in ack.to_self {
            // Our own vote or acknowledgement. It is ignored if it is stale.
            let _ = self.raft.step(message);
        }
        if let Some(StableAt { term, last }) = ack.stable
            && term == self.raft.hard_state().term
        {
            self.raft.log.stable_to(last);
        }
        if let Some(index) = ack.snapshot {
            self.raft.installed_snapshot(index);
        }
    }

    /// Records that all entries up to `index` are applied. Call [`RawNode::apply_conf_change`] first for any
    /// configuration change among them. The applied state need not be durable, and one call may cover several
    /// batches.
    pub fn applied(&mut self, index: Index) {
        assert!(
            index <= self.raft.log.applying(),
            "applied {index}, handed out only up to {}",
            self.raft.log.applying()
        );
        while let Some(batch) = self.applying.front()
            && batch.last <= index
        {
            let Applying { last, bytes, payload_bytes } = *batch;
            self.applying.pop_front();
            self.raft.applied_entries(last, bytes, payload_bytes);
        }
        if index > self.raft.log.applied() {
            self.raft.applied_entries(index, 0, 0);
        }
    }

    /// Returns true if committed entries may be held back until the next [`RawNode::applied`], because the
    /// apply window is full or the next entry did not fit.
    pub fn waits_for_applied(&self) -> bool {
        self.raft.log.is_applying_paused()
    }

    pub fn basic_status(&self) -> BasicStatus {
        BasicStatus {
            id: self.raft.id,
            hard_state: self.raft.hard_state(),
            soft_state: self.raft.soft_state(),
            applied: self.raft.log.applied(),
            lead_transferee: self.raft.lead_transferee(),
        }
    }

    pub fn status(&self) -> Status {
        let basic = self.basic_status();
        let progress = match basic.soft_state.role {
            Role::Leader => self.raft.tracker.progress.clone(),
            Role::Follower | Role::PreCandidate | Role::Candidate => Default::default(),
        };
        Status { basic, config: self.raft.tracker.config.clone(), progress }
    }

    /// Returns the replication progress of `id`, which may be this member. Returns `None` if this member is
    /// not the leader or `id` is unknown. Unlike [`RawNode::status`], it copies nothing.
    pub fn progress(&self, id: NodeId) -> Option<&Progress> {
        match self.raft.soft_state().role {
            Role::Leader => self.raft.tracker.progress.get(&id),
            Role::Follower | Role::PreCandidate | Role::Candidate => None,
        }
    }

    /// Returns true while the leader's log may hold an unapplied configuration change. A further change would
    /// be replaced with an empty entry, so a driver can check this and wait.
    pub fn has_pending_conf_change(&self) -> bool {
        self.raft.has_pending_conf_change()
    }

    /// Returns the currently applied configuration.
    pub fn configuration(&self) -> &Configuration {
        &self.raft.tracker.config
    }

    /// Returns the term of an entry, durable or not. Returns `None` if it is compacted or beyond the log.
    pub fn entry_term(&self, index: Index) -> Option<Term> {
        self.raft.log.term(index).ok()
    }

    /// Returns the first index of the log. Earlier entries were compacted or replaced by a snapshot, and the
    /// current configuration already includes their changes.
    pub fn first_index(&self) -> Index {
        self.raft.log.first_index()
    }

    /// Returns the highest index handed out for applying. A snapshot counts once its write is acknowledged.
    pub fn handed_out(&self) -> Index {
        self.raft.log.applying()
    }

    /// Returns the last index that is both committed and durable on this member. It never decreases. Returns `None`
    /// while a snapshot is being written, because the log before that snapshot is no longer tracked.
    pub fn durable_commit(&self) -> Option<Index> {
        self.raft.log.durable_commit()
    }

    /// Returns the last index of the log, durable or not.
    pub fn last_index(&self) -> Index {
        self.raft.log.last_index()
    }
}

/// Returns true if the entries follow `message.index` without gaps, with terms that never decrease or exceed
/// the sender's.
fn has_ordered_entries(message: &Message) -> bool {
    let mut term = message.log_term;
    let mut index = message.index;
    message.entries.iter().all(|entry| {
        let follows = index < Index::MAX && entry.index == index.next();
        let rises = entry.term >= term && entry.term > Term::ZERO && entry.term <= message.term;
        (index, term) = (entry.index, entry.term);
        follows && rises
    })
}
