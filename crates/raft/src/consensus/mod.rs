//! The raft state machine, split by topic: [`election`] (terms and votes), [`succession`] (when to campaign),
//! [`leading`] and [`replication`] (the leader's side), [`following`], [`reads`] and [`membership`].
//!
//! Inputs are method calls and [`Message`]s. Outputs collect in the log, `messages`, `after_persist` and
//! `read_states`, from which [`crate::RawNode`] builds a `Ready`.

mod election;
mod following;
mod leading;
mod membership;
mod reads;
mod replication;
mod succession;
#[cfg(test)]
mod tests;

use crate::changer::Changer;
use crate::config::Config;
use crate::error::{Malformed, StartError, StepError};
use crate::hard_state::{HardState, Role, SoftState, Standing};
use crate::log::Log;
use crate::message::{Message, MessageType};
use crate::position::{Index, NodeId, Term};
use crate::read_only::{ReadOnly, ReadState};
use crate::storage::Storage;
use crate::timeouts::ElectionTimeouts;
use crate::tracker::{InflightLimits, Tracker};
use succession::Succession;

pub(crate) struct Raft<S> {
    pub id: NodeId,
    term: Term,
    vote: Option<NodeId>,
    pub log: Log<S>,
    pub tracker: Tracker,
    role: Role,
    pub standing: Standing,
    leader: Option<NodeId>,

    /// Messages that may be sent at once, because they depend on no pending write.
    pub messages: Vec<Message>,
    /// Messages that must wait until the current unstable state is durable: vote requests, votes and
    /// acknowledgements, including those to this member. Rejections wait too, because they may be based on an
    /// unstable vote or entry.
    pub after_persist: Vec<Message>,
    pub read_states: Vec<ReadState>,

    /// The target of a leadership transfer in progress. Proposals are dropped meanwhile.
    lead_transferee: Option<NodeId>,
    /// An upper bound on the index of the last configuration change. No further change is accepted until this
    /// index is applied.
    pending_conf_index: Index,
    /// Payload bytes in a leader's log beyond the commit index. Never an overestimate.
    uncommitted_bytes: u64,
    read_only: ReadOnly,
    /// Reads that arrived before the leader committed an entry of its own term.
    early_reads: Vec<Message>,

    /// Follower and candidate: ticks since a leader was heard or the last campaign. Leader: ticks since the
    /// last quorum check.
    election_elapsed: u32,
    heartbeat_elapsed: u32,
    /// The randomised timeout, redrawn on each change of role or term.
    election_timeout: u32,
    succession: Succession,
    /// Rate limiter for hints that the leader has exited. Each accepted hint adds an election timeout, and
    /// each tick subtracts one.
    hint_debt_ticks: u32,
    /// Ticks for which a leader that has stepped down leaves the campaigning to others.
    deposed_ticks: u32,
    config: Config,
    timeouts: Box<dyn ElectionTimeouts>,
}

impl<S: Storage> Raft<S> {
    pub fn new(
        config: Config,
        storage: S,
        timeouts: Box<dyn ElectionTimeouts>,
    ) -> Result<Raft<S>, StartError> {
        config.validate().map_err(StartError::Config)?;
        let state = storage.initial_state();
        let limits =
            InflightLimits { count_max: config.max_inflight_msgs, bytes_max: config.inflight_bytes_max() };
        let mut tracker = Tracker::new(limits);
        let mut log = Log::new(storage, config.applying_bytes_max());
        log.apply_ahead_entries = config.apply_ahead_entries;
        (tracker.config, tracker.progress) =
            Changer::restore(limits, log.last_index(), &state.conf_state).map_err(StartError::ConfState)?;
        let mut raft = Raft {
            id: config.id,
            term: Term::ZERO,
            vote: None,
            log,
            tracker,
            role: Role::Follower,
            standing: Standing::Voting,
            leader: None,
            messages: Vec::new(),
            after_persist: Vec::new(),
            read_states: Vec::new(),
            lead_transferee: None,
            pending_conf_index: Index::ZERO,
            uncommitted_bytes: 0,
            read_only: ReadOnly::default(),
            early_reads: Vec::new(),
            election_elapsed: 0,
            heartbeat_elapsed: 0,
            election_timeout: config.election_ticks,
            succession: Succession::default(),
            hint_debt_ticks: 0,
            deposed_ticks: 0,
            config,
            timeouts,
        };
        raft.load(state.hard_state)?;
        raft.become_follower(raft.term, None);
        Ok(raft)
    }

    fn load(&mut self, state: HardState) -> Result<(), StartError> {
        if !state.is_empty() {
            let (committed, last) = (self.log.committed(), self.log.last_index());
            if state.commit < committed || state.commit > last {
                return Err(StartError::CommitOutOfRange { commit: state.commit, committed, last });
            }
            self.log.load_commit(state.commit);
            self.term = state.term;
            self.vote = state.vote;
        }
        let applied = self.config.applied;
        if applied > Index::ZERO {
            let (compacted, committed) = (self.log.applied(), self.log.committed());
            if applied < compacted || applied > committed {
                return Err(StartError::AppliedOutOfRange { applied, compacted, committed });
            }
            self.log.applied_to(applied, 0);
        }
        Ok(())
    }

    pub fn soft_state(&self) -> SoftState {
        SoftState { leader: self.leader, role: self.role }
    }

    pub fn hard_state(&self) -> HardState {
        HardState { term: self.term, vote: self.vote, commit: self.log.committed() }
    }

    pub fn lead_transferee(&self) -> Option<NodeId> {
        self.lead_transferee
    }

    pub fn tick(&mut self) {
        if self.standing == Standing::Silent {
            return;
        }
        match self.role {
            Role::Follower | Role::PreCandidate | Role::Candidate => self.tick_election(),
            Role::Leader => self.tick_leader(),
        }
    }

    /// Handles a message from a peer or from this member itself.
    pub fn step(&mut self, message: Message) -> Result<(), StepError> {
        if message.term > self.term {
            if !self.handle_higher_term(&message) {
                return Ok(());
            }
        } else if message.term < self.term && message.term != Term::ZERO {
            self.answer_lower_term(&message);
            return Ok(());
        }
        match message.kind {
            MessageType::Vote | MessageType::PreVote => {
                self.answer_vote(&message);
                Ok(())
            }
            MessageType::Prop => self.step_proposal(message),
            MessageType::ReadIndex => self.step_read_index(message),
            MessageType::App => self.step_append(message),
            MessageType::Heartbeat => self.step_heartbeat(message),
            MessageType::Snap => self.step_snapshot(message),
            MessageType::AppResp => self.step_append_response(&message),
            MessageType::HeartbeatResp => {
                self.step_heartbeat_response(&message);
                Ok(())
            }
            MessageType::VoteResp | MessageType::PreVoteResp => {
                self.step_vote_response(&message);
                Ok(())
            }
            MessageType::ReadIndexResp => self.step_read_index_response(message),
            MessageType::TransferLeader => {
                self.transfer_leader(message.from);
                Ok(())
            }
            MessageType::TimeoutNow => {
                self.step_timeout_now();
                Ok(())
            }
            MessageType::ForgetLeader => {
                self.forget_leader();
                Ok(())
            }
        }
    }

    /// Appends a proposal on the leader and forwards it on a follower. Drops it if there is no leader.
    fn step_proposal(&mut self, mut message: Message) -> Result<(), StepError> {
        match self.role {
            Role::Leader => self.propose_as_leader(message),
            Role::PreCandidate | Role::Candidate => Err(StepError::ProposalDropped),
            Role::Follower => {
                let leader = self.leader.ok_or(StepError::ProposalDropped)?;
                if self.config.disable_proposal_forwarding {
                    return Err(StepError::ProposalDropped);
                }
                message.to = leader;
                self.enqueue(message);
                Ok(())
            }
        }
    }

    /// Queues a message for the next `Ready`. Sets the current term, except on vote messages and termless
    /// requests.
    fn enqueue(&mut self, mut message: Message) {
        if message.from == 0 {
            message.from = self.id;
        }
        match message.kind {
            MessageType::Vote | MessageType::VoteResp | MessageType::PreVote | MessageType::PreVoteResp => {
                assert!(message.term > Term::ZERO, "{:?} without a term", message.kind);
            }
            kind if kind.is_termless() => message.term = Term::ZERO,
            _ => message.term = self.term,
        }
        match message.kind {
            MessageType::AppResp | MessageType::VoteResp | MessageType::PreVoteResp => {
                self.after_persist.push(message);
            }
            // Vote requests wait too. A candidate that lost its term in a crash could win that term twice
            // with different entries, or win with votes granted for entries that it has lost. etcd's loop
            // also waits; etcd-raft's asynchronous mode does not.
            MessageType::Vote => self.after_persist.push(message),
            kind => {
                assert!(message.to != self.id, "{kind:?} to ourselves");
                self.messages.push(message);
            }
        }
    }

    /// Enters `term` and clears the state of the previous role.
    fn reset(&mut self, term: Term) {
        assert!(term >= self.term, "term {} moves back to {term}", self.term);
        if self.term != term {
            self.term = term;
            self.vote = None;
        }
        self.leader = None;
        self.election_elapsed = 0;
        self.heartbeat_elapsed = 0;
        self.election_timeout = self.timeouts.draw(self.config.election_ticks);
        self.lead_transferee = None;
        self.tracker.votes.clear();
        let last = self.log.last_index();
        for (&id, progress) in &mut self.tracker.progress {
            progress.reset(last.next());
            if id == self.id {
                progress.matched = last;
            }
        }
        self.pending_conf_index = Index::ZERO;
        self.uncommitted_bytes = 0;
        self.read_only = ReadOnly::default();
    }

    fn become_follower(&mut self, term: Term, leader: Option<NodeId>) {
        self.reset(term);
        self.leader = leader;
        self.role = Role::Follower;
        if leader.is_some() {
            self.end_succession();
        }
    }

    /// Returns true if this member may become leader: it is a voter, votes, and is not installing a snapshot.
    fn is_promotable(&self) -> bool {
        self.standing == Standing::Voting
            && self.tracker.progress.get(&self.id).is_some_and(|progress| !progress.is_learner)
            && !self.log.has_snapshot_to_install()
    }

    /// Records that entries up to `index` are applied. Releases `bytes` of the apply window and
    /// `payload_bytes` of the uncommitted limit.
    pub fn applied_entries(&mut self, index: Index, bytes: u64, payload_bytes: u64) {
        self.applied_to(index, bytes);
        self.uncommitted_bytes = self.uncommitted_bytes.saturating_sub(payload_bytes);
    }

    /// Records that a snapshot is durable, which also counts as applied.
    pub fn installed_snapshot(&mut self, index: Index) {
        self.log.stable_snapshot_to(index);
        self.applied_to(index, 0);
    }

    fn applied_to(&mut self, index: Index, bytes: u64) {
        let applied = index.max(self.log.applied());
        self.log.applied_to(applied, bytes);
        let leaves_joint =
            self.tracker.config.auto_leave && applied >= self.pending_conf_index && self.role == Role::Leader;
        if leaves_joint {
            // This fails during a leadership transfer. It is retried after the next applied entry, or by the
            // next leader.
            let _ = self.propose_leaving_joint();
        }
    }
}

fn malformed(message: &Message, problem: Malformed) -> StepError {
    StepError::Malformed { kind: message.kind, from: message.from, problem }
}
