//! The raft stage: drives the raft core, and never waits for a disk or a socket.
//!
//! A turn feeds the queued inputs to the core and then dispatches its output. Writes go to the log stage,
//! committed entries to the apply stage, and confirmed reads to their callers. Messages that depend on no
//! write are sent at once. On an idle member the thread wakes once per tick, and on an idle lone one hardly at all.

mod failover;
mod memory;
mod notes;
mod parked;
mod proposals;
mod read_rounds;
mod reads;
mod repair;
mod role;
mod unsynced;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use links::Links;
use membership::MemberId;
use raft::{
    Acknowledgement, ConfChangeV2, ConfState, Entry, HardState, Index, MemoryStorage, Message, MessageType,
    Persist, PersistAck, Progress, RawNode, Ready, Role, Snapshot, SoftState, Standing, Storage, Synced,
    Term,
};
use tokio::sync::mpsc;

use crate::error::Error;
use crate::network::Note;
use crate::stages::commit_notices;
use crate::state::answers::Matched;
use crate::state::failure::FailureKind;
use crate::state::inlet::{Flow, Inlet, LONG_SLEEP, TakesTurns};
use crate::state::inputs::{ApplyInput, BackendInput, LogInput, RaftInput};
use crate::state::shared::{Consensus, InFlight, Local, Shared, Store};
use parked::Parked;
use proposals::HeldChange;
use read_rounds::ReadRounds;
use unsynced::Unsynced;

/// Limit on the inputs per turn. Bounds the latency of the turn's first input.
const INPUTS_PER_TURN: usize = 1024;

/// Proposals are batched until the end of a write to the log only while writes take less than this. A quorum of faster
/// disks can commit them without this member's.
const BATCHING_LATENCY_MAX: Duration = Duration::from_millis(10);

/// The longest sleep of a lone leader. It sends no heartbeats, so its ticks only drop abandoned requests.
const LONE_REST: Duration = LONG_SLEEP;

/// Owner of the raft core.
pub struct RaftStage {
    node: RawNode<MemoryStorage>,
    local: Arc<Local>,
    consensus: Arc<Consensus>,
    in_flight: Arc<InFlight>,
    store: Arc<Store>,
    inputs: Receiver<RaftInput>,
    to_log: Inlet<LogInput>,
    to_apply: Inlet<ApplyInput>,
    to_backend: Sender<BackendInput>,
    next_tick: Duration,
    parked: Parked,
    held_changes: VecDeque<HeldChange>,
    reads: ReadRounds,
    /// The in-memory log starts after this index.
    compacted: Index,
    /// Whether a checkpoint was taken since the in-memory log was last trimmed.
    has_new_checkpoint: bool,
    /// Number of snapshots being sent. The in-memory log is not trimmed during a transfer or before
    /// `hold_until`.
    snapshots_sending: usize,
    hold_until: Duration,
    /// The applied index and configuration of a postponed trim.
    compaction_due: Option<(Index, ConfState)>,
    unsynced: Unsynced,
    links: Links,
    /// The last term in which this process was a candidate.
    term_sought: Term,
    /// Since when there has been no connection for notes to the leader, as far as proposals have noticed.
    unconnected_since: Option<Duration>,
    /// The notes to send at the end of this turn.
    notes: Vec<(MemberId, Note)>,
    /// The last acknowledgement sent to the leader, and its time.
    acknowledged: Option<(Acknowledgement, Duration)>,
    /// A hard state that needed no sync. Its commit index goes into the log with the next write or tick.
    late_commit: Option<HardState>,
    /// The index and configuration of a snapshot that the apply stage reported as applied before the log
    /// stage reported it as durable.
    applied_early: Option<(Index, ConfState)>,
    role: Option<SoftState>,
    /// The peers that a founder may answer before it knows a leader (`tasks/newcomer.rs`). `None` stands for all.
    trusted: Option<BTreeSet<MemberId>>,
    /// Receives the messages for the inquiry while this member is silent.
    to_inquiry: Option<mpsc::Sender<Message>>,
}

impl TakesTurns for RaftStage {
    type Input = RaftInput;

    /// Handles queued inputs, ticks if a tick is due, and dispatches the core's output.
    fn turn(&mut self) -> Flow {
        for _ in 0..INPUTS_PER_TURN {
            match self.inputs.try_recv() {
                Ok(RaftInput::Stop) => return Flow::Stop,
                Ok(input) => self.handle(input),
                Err(_) => break,
            }
        }
        self.tick_when_due();
        self.dispatch_all();
        Flow::Continue
    }

    fn idle_for(&self) -> Option<Duration> {
        let has_nothing_to_time =
            self.consensus.is_alone() && self.consensus.is_leader() && self.late_commit.is_none();
        Some(if has_nothing_to_time {
            LONE_REST
        } else {
            self.next_tick.saturating_sub(self.local.clock.elapsed())
        })
    }

    fn end(mut self: Box<Self>) {
        self.write_late_commit();
        self.fail_reads(&Error::Stopped);
    }
}

impl RaftStage {
    pub fn new(
        node: RawNode<MemoryStorage>,
        shared: &Shared,
        inputs: Receiver<RaftInput>,
        to_log: Inlet<LogInput>,
        to_apply: Inlet<ApplyInput>,
    ) -> RaftStage {
        let next_tick = shared.local.clock.elapsed() + shared.local.config.heartbeat_interval;
        let compacted = node.storage().first_index().prev();
        RaftStage {
            node,
            local: shared.local.clone(),
            consensus: shared.consensus.clone(),
            in_flight: shared.in_flight.clone(),
            store: shared.store.clone(),
            inputs,
            to_log,
            to_apply,
            to_backend: shared.files.to_backend.clone(),
            next_tick,
            parked: Parked::default(),
            held_changes: VecDeque::new(),
            reads: ReadRounds::default(),
            compacted,
            has_new_checkpoint: false,
            snapshots_sending: 0,
            hold_until: Duration::ZERO,
            compaction_due: None,
            unsynced: Unsynced::default(),
            links: Links::new(shared.local.member_id.0, shared.local.config.election_timeout),
            term_sought: Term::ZERO,
            unconnected_since: None,
            notes: Vec::new(),
            acknowledged: None,
            late_commit: None,
            applied_early: None,
            role: None,
            trusted: shared.local.is_newcomer.then(BTreeSet::new),
            to_inquiry: None,
        }
    }

    #[cfg(test)]
    pub fn node(&self) -> &RawNode<MemoryStorage> {
        &self.node
    }

    /// Starts the election of a lone voter and the replay of committed entries. Call this before the first
    /// turn.
    pub fn begin(&mut self) {
        self.campaign_when_alone();
        self.dispatch_all();
    }

    /// Starts an election if this member is the only voter, so that a restart waits for no election timeout.
    fn campaign_when_alone(&mut self) {
        if !self.is_sole_voter() {
            return;
        }
        tracing::info!(
            local_member_id = %self.local.member_id,
            "started as single-node; fast-forwarding election ticks"
        );
        self.node.campaign();
    }

    /// Returns `false` during a repair, when the configuration may be one of the cluster's first.
    fn is_sole_voter(&self) -> bool {
        let voters = &self.node.configuration().voters;
        self.node.standing() == Standing::Voting
            && !voters.is_joint()
            && voters.incoming.0.iter().eq([&self.local.member_id.0])
    }

    /// Returns whether `message` comes from an earlier cluster with the same id, and must not depose this
    /// member or overwrite its log. Only a sole voter ignores such messages: no other member can have been
    /// elected without its vote, so an unknown sender cannot be its leader.
    fn is_from_earlier_cluster(&self, message: &Message) -> bool {
        if !self.is_sole_voter() || self.node.configuration().learners.contains(&message.from) {
            return false;
        }
        let status = self.node.basic_status();
        // A follower that founded its cluster alone is the sole voter for a moment while it applies the first
        // entries of the log. It must keep accepting its leader's messages.
        let follows = status.soft_state.leader.is_some_and(|leader| leader != self.node.id());
        let proves_loss = message.kind == MessageType::Heartbeat
            && message.commit > self.node.last_index()
            && self.consensus.may_be_alone_by_mistake();
        // Forwarded proposals and reads have no term. They must not reach a cluster that was founded by mistake.
        let takes_effect = message.term == Term::ZERO || message.term >= status.hard_state.term;
        takes_effect && !follows && !proves_loss
    }

    fn handle(&mut self, input: RaftInput) {
        match input {
            RaftInput::Propose { id, proposal } => self.propose(id, proposal),
            RaftInput::Step(message) => self.step(*message),
            RaftInput::Note { from, note } => self.receive_note(from, note),
            RaftInput::Unreachable(id) => self.node.report_unreachable(id.0),
            RaftInput::SnapshotSent { id, status } => self.note_snapshot_sent(id, status),
            RaftInput::ConnectionLost { id, loss } => self.note_connection_lost(id, loss),
            RaftInput::ReadsWait => self.start_read_round(),
            RaftInput::Persisted(acks) => {
                acks.into_iter().for_each(|ack| self.note_persisted(ack));
            }
            RaftInput::Applied { index, conf_state } => self.note_applied(index, conf_state),
            RaftInput::Checkpoint { index, conf_state } => {
                self.has_new_checkpoint = true;
                self.note_applied(index, conf_state);
            }
            RaftInput::ForgetLog { index, applied, conf_state } => {
                self.forget_log(index, applied, conf_state);
            }
            RaftInput::ConfChange { index, change, expected } => {
                self.change_configuration(index, change, &expected);
            }
            RaftInput::AskMatched { id, reply } => {
                reply.send(self.matched(id)).ok();
            }
            RaftInput::AskStatus(reply) => {
                reply.send(self.node.status()).ok();
            }
            RaftInput::AskUnfit(reply) => {
                reply
                    .send(self.links.peers().filter(|id| self.links.is_unfit(*id)).map(MemberId).collect())
                    .ok();
            }
            RaftInput::TransferLeader(to) => self.node.transfer_leader(to.0),
            RaftInput::AdvanceTicks(ticks) => (0..ticks).for_each(|_| self.node.tick()),
            RaftInput::Trust(id) => self.trusted.iter_mut().for_each(|trusted| _ = trusted.insert(id)),
            RaftInput::FallSilent(to_inquiry) => self.fall_silent(to_inquiry),
            RaftInput::VoteAgain => self.vote_again(),
            RaftInput::SyncCommit { index, done } => self.sync_commit(index, done),
            RaftInput::Stop => unreachable!("`Stop` is handled by the caller"),
        }
    }

    fn step(&mut self, message: Message) {
        let Some(message) = self.screen(message) else { return };
        if self.is_from_earlier_cluster(&message) {
            return tracing::debug!(from = %MemberId(message.from), "ignored a raft message of an unknown member");
        }
        // The leader sends the entries again once the disk has caught up.
        if message.kind == MessageType::App && self.unsynced.is_full() {
            return;
        }
        if self.must_hold(&message) {
            return self.hold(HeldChange::Forwarded(Box::new(message)));
        }
        let (kind, from) = (message.kind, MemberId(message.from));
        match self.node.step(message) {
            Ok(()) => {}
            Err(error) if error.is_fatal() => {
                self.stop_for_lost_data(format!("raft message {kind:?} of member {from}: {error}"));
            }
            Err(error) => tracing::debug!(%error, ?kind, %from, "ignored a raft message"),
        }
    }

    fn leads_in(&self, term: Term) -> bool {
        let status = self.node.basic_status();
        status.soft_state.role == Role::Leader && status.hard_state.term == term
    }

    fn matched(&self, id: MemberId) -> Option<Matched> {
        let leader = self.node.progress(self.local.member_id.0)?.matched;
        self.node.progress(id.0).map(|progress| Matched { follower: progress.matched, leader })
    }

    // --- time ---

    fn tick_when_due(&mut self) {
        let interval = self.local.config.heartbeat_interval;
        let now = self.local.clock.elapsed();
        if now < self.next_tick {
            return;
        }
        let late = now - self.next_tick;
        self.node.tick();
        self.next_tick += interval;
        // After a stall, skip the missed ticks. Messages from peers need time to arrive before this member
        // starts an election.
        if late > interval {
            self.next_tick = now + interval;
            // A lone member sends no heartbeats.
            if self.consensus.is_leader() && !self.consensus.is_alone() {
                self.local.metrics.server.heartbeat_send_failures.inc();
                tracing::warn!(
                    heartbeat_interval = ?interval,
                    expected_duration = ?2 * interval,
                    exceeded_duration = ?(late - interval),
                    "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk"
                );
            }
        }
        self.write_late_commit();
        self.retry_reads();
        self.measure_links(now);
        self.report_links(now);
        self.hand_over_when_disk_stalls(now);
        self.hand_over_for_links(now);
        // Raft aborts a failed leadership transfer without an event, so parked proposals are retried on every
        // tick.
        if self.consensus.raft.leader().is_some() {
            self.propose_parked();
        } else {
            self.parked.drop_abandoned(|id| self.in_flight.waiters.is_awaited(id));
        }
    }

    // --- effects ---

    fn dispatch_all(&mut self) {
        while self.node.has_ready() {
            let ready = self.node.ready();
            self.dispatch(ready);
        }
        self.send_notes();
        if let Some(index) = self.node.durable_commit() {
            self.consensus.raft.set_synced(index);
        }
        let is_fast = || self.unsynced.latency(self.local.clock.elapsed()) < BATCHING_LATENCY_MAX;
        self.consensus.raft.set_log_is_busy(!self.unsynced.is_empty() && is_fast());
        self.note_waits_for_applied();
        self.note_committed(self.node.basic_status().hard_state.commit);
    }

    fn note_waits_for_applied(&self) {
        self.consensus.raft.set_waits_for_applied(self.node.waits_for_applied());
    }

    /// Dispatches one `Ready`. Wakes the local stages before sending messages, so that they work during the
    /// send. Also, a peer on the same machine may preempt this thread as soon as it receives a message.
    fn dispatch(&mut self, ready: Ready) {
        let Ready { soft_state, read_states, mut send_now, persist, committed } = ready;
        if let Some(persist) = persist {
            if let Some(hard_state) = persist.hard_state {
                self.consensus.raft.set_term(hard_state.term);
            }
            if let Some(snapshot) = &persist.snapshot {
                self.reset_to_snapshot(snapshot);
            }
            self.persist(persist);
        }
        if let Some(soft_state) = soft_state {
            self.change_role(soft_state);
        }
        for state in &read_states {
            self.finish_read(state);
        }
        if let Some(last) = committed.last() {
            // Publish the commit index first, so that the applied index never appears to exceed it.
            self.note_committed(last.index);
            // Publish whether raft waits for the applied index before sending the entries, because the apply
            // stage reads that flag right after applying them.
            self.note_waits_for_applied();
            let notices = self.take_notices(&committed, &mut send_now);
            self.send_to_apply(ApplyInput::Entries { entries: committed, notices });
        }
        if !send_now.is_empty() {
            self.send(send_now);
        }
    }

    /// Removes and returns the commit notices to delay. Delays none unless this member has pending proposals.
    fn take_notices(&self, committed: &[Entry], messages: &mut Vec<Message>) -> Vec<Message> {
        if self.in_flight.waiters.count() == 0 {
            return Vec::new();
        }
        let is_replicating = |id| self.node.progress(id).is_some_and(Progress::is_replicating);
        commit_notices::extract(committed, messages, is_replicating)
    }

    /// Sends a write to the log stage. A write that needs no sync completes here if no earlier write is
    /// pending, which saves a wake-up. Its commit index is saved with the next write.
    fn persist(&mut self, mut persist: Persist) {
        if !persist.must_sync && self.unsynced.is_empty() {
            self.late_commit = persist.hard_state.or(self.late_commit);
            let Synced { mut messages, ack } = persist.synced();
            messages.retain(|message| !self.repeats_acknowledgement(message));
            if !messages.is_empty() {
                self.send(messages);
            }
            return self.node.persisted(ack);
        }
        if let Some(late) = self.late_commit.take() {
            persist.hard_state.get_or_insert(late);
        }
        self.node.storage_mut().append(&persist.entries);
        let last_entry = persist.entries.last().map(|entry| entry.index);
        self.unsynced.begin(self.local.clock.elapsed(), last_entry, persist.acknowledgement());
        self.send_to_log(LogInput::Persist(persist));
    }

    /// Passes on a commit index that no write has carried. `--force-new-cluster` drops the entries after the logged one,
    /// and the database file may not have them yet.
    fn write_late_commit(&mut self) {
        if let Some(late) = self.late_commit.take() {
            self.send_to_log(LogInput::Commit(late));
        }
    }

    fn note_persisted(&mut self, ack: PersistAck) {
        let now = self.local.clock.elapsed();
        if let Some(acknowledgement) = self.unsynced.finish(now) {
            self.acknowledged = Some((acknowledgement, now));
        }
        self.node.persisted(ack);
        if let Some((index, conf_state)) = self.applied_early.take() {
            self.note_applied(index, conf_state);
        }
    }

    /// Returns whether `message` repeats a recent acknowledgement and can be dropped. Each commit notice
    /// causes such a repeat. One repeat per quarter of a heartbeat interval is still sent, in case the
    /// original was lost.
    fn repeats_acknowledgement(&mut self, message: &Message) -> bool {
        let Some(acknowledgement) = Acknowledgement::of(message) else { return false };
        let now = self.local.clock.elapsed();
        let again = self.local.config.heartbeat_interval / 4;
        if self.acknowledged.is_some_and(|(last, at)| last == acknowledgement && now < at + again) {
            return true;
        }
        self.acknowledged = Some((acknowledgement, now));
        false
    }

    /// Sends messages to peers. `Snap` messages go through the backend, which attaches the database file.
    fn send(&mut self, messages: Vec<Message>) {
        let (configuration, me) = (self.node.configuration(), self.node.id());
        if let Some(commit) = commit_notices::sent_with_entries(&messages, configuration, me) {
            self.consensus.raft.set_sent_commit(commit);
        }
        if messages.iter().all(|message| message.kind != MessageType::Snap) {
            return self.local.network.send(messages);
        }
        let (snapshots, others): (Vec<_>, Vec<_>) =
            messages.into_iter().partition(|message| message.kind == MessageType::Snap);
        if !others.is_empty() {
            self.local.network.send(others);
        }
        for message in snapshots {
            self.snapshots_sending += 1;
            self.to_backend.send(BackendInput::SendSnapshot(Box::new(message))).ok();
        }
    }

    /// Resets the in-memory log to a received snapshot. The log stage then makes the snapshot durable and
    /// passes it to the apply stage, ahead of later entries.
    fn reset_to_snapshot(&mut self, snapshot: &Snapshot) {
        // This fails only if the storage already has a newer snapshot.
        if self.node.storage_mut().apply_snapshot(snapshot.clone()).is_ok() {
            self.compacted = snapshot.index();
        }
        self.note_committed(snapshot.index());
    }

    fn send_to_log(&mut self, input: LogInput) {
        if self.to_log.send(input).is_err() {
            tracing::debug!("the log stage has stopped");
        }
    }

    fn send_to_apply(&mut self, input: ApplyInput) {
        if self.to_apply.send(input).is_err() {
            tracing::debug!("the apply thread has stopped");
        }
    }

    fn note_committed(&mut self, index: Index) {
        self.consensus.raft.set_committed(index);
        self.local.metrics.server.proposals_committed.set(index.0 as i64);
    }

    /// Passes the applied index to the core and trims the in-memory log.
    fn note_applied(&mut self, index: Index, conf_state: ConfState) {
        if index > self.node.handed_out() {
            self.applied_early = Some((index, conf_state));
            return;
        }
        self.node.applied(index);
        self.release_changes();
        // A lone member can campaign only after it has applied the entry that makes it a voter.
        if self.node.basic_status().soft_state == (SoftState { leader: None, role: Role::Follower }) {
            self.campaign_when_alone();
        }
        self.compact_memory(index, conf_state);
    }

    fn change_configuration(&mut self, index: Index, change: ConfChangeV2, expected: &ConfState) {
        // A snapshot arrived while the apply stage was working on older entries. The snapshot's configuration
        // already includes this change.
        if index < self.node.first_index() {
            return;
        }
        match self.node.apply_conf_change(change) {
            // A member of etcd lists the voters of its snapshots in any order.
            Ok(made) if made.is_equivalent(expected) => {}
            Ok(made) => self.local.fail(
                FailureKind::Apply,
                format!("a configuration change led raft to {made:?}, and the members to {expected:?}"),
            ),
            Err(error) => {
                self.local.fail(FailureKind::Apply, format!("apply a configuration change: {error}"))
            }
        }
    }
}
