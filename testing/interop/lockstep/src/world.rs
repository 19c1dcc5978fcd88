//! Simulates one cluster. Each command is chosen from the seed and our side's state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use raft::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Config,
    Entry, Index, MemoryStorage, Message, MessageType, NodeId, ReadOnlyOption, Role, SnapshotStatus, Storage,
};
use support::random::Rng;

use crate::command::{Append, Command};
use crate::member::Member;
use crate::trace::Trace;

/// The ids of all potential members.
const IDS: std::ops::RangeInclusive<NodeId> = 1..=7;
/// The limit on undelivered messages. Beyond it, the oldest is dropped.
const IN_FLIGHT_MAX: usize = 400;

/// Event totals over all seeds, which show how much the run covered.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    pub messages: u64,
    pub elections_won: u64,
    pub restarts: u64,
    pub conf_changes: u64,
    pub conf_changes_refused: u64,
    pub joint: u64,
    pub reads: u64,
    pub snapshots: u64,
    pub commits: u64,
}

/// The fault rates and limits of one seed.
struct FaultRates {
    drop_percent: u64,
    duplicate_percent: u64,
    /// Restarts per 10,000 commands. `partitions`, `conf_changes` and `compactions` use the same unit.
    restarts: u64,
    partitions: u64,
    conf_changes: u64,
    /// Per cent of messages that overtake older ones.
    reorder_percent: u64,
    compactions: u64,
    /// Uses size limits so low that a single byte changes the outcome.
    has_narrow_limits: bool,
}

pub struct World {
    rng: Rng,
    rates: FaultRates,
    members: BTreeMap<NodeId, Member>,
    boots: VecDeque<(NodeId, Command)>,
    /// Commands that follow from earlier ones.
    next: VecDeque<(NodeId, Command)>,
    in_flight: VecDeque<Message>,
    /// A bit set of the members on one side of the partition. An empty or full set means no partition.
    cut: u64,
    read_count: u64,
    /// Leaders that may hold reads until they commit in their term; see `forget_early_reads`.
    early_readers: BTreeSet<NodeId>,
    pub counts: Counts,
}

impl World {
    pub fn new(seed: u64) -> World {
        let mut rng = Rng::from_state(seed ^ 0x5eed_0f10_c457_e900);
        rng.draw();
        let is_calm = rng.one_in(4);
        let has_narrow_limits = rng.one_in(3);
        let rates = FaultRates {
            drop_percent: if is_calm { 0 } else { rng.pick(&[0, 1, 5, 20]) },
            duplicate_percent: rng.pick(&[0, 2, 10]),
            restarts: if is_calm { 0 } else { rng.pick(&[0, 10, 50]) },
            partitions: if is_calm { 0 } else { rng.pick(&[0, 10, 40]) },
            conf_changes: rng.pick(&[0, 30, 100]),
            reorder_percent: rng.pick(&[0, 10, 60]),
            compactions: rng.pick(&[0, 40, 200]),
            has_narrow_limits,
        };
        let boots = boots(&mut rng, has_narrow_limits);
        World {
            rng,
            rates,
            members: BTreeMap::new(),
            boots,
            next: VecDeque::new(),
            in_flight: VecDeque::new(),
            cut: 0,
            read_count: 0,
            early_readers: BTreeSet::new(),
            counts: Counts::default(),
        }
    }

    /// Chooses a command and executes it on our side. Returns the member, the command, the drawn timeouts and
    /// the trace.
    pub fn step(&mut self) -> (NodeId, Command, Vec<u8>, Trace) {
        let (id, command) = self.choose();
        let mut trace = Trace::default();
        if let Command::Boot { config, first, conf_state, append } = &command {
            let member = Member::boot(config.clone(), *first, conf_state.clone(), *append);
            self.members.insert(id, member);
        }
        let Some(member) = self.members.get_mut(&id) else { panic!("member {id} was not started") };
        let before = member.node.basic_status();
        let outcome = member.run(&command, &mut trace);
        let draws = member.take_draws();
        member.status(&mut trace);

        let after = member.node.basic_status();
        let counts = &mut self.counts;
        let (was, is) = (before.soft_state.role, after.soft_state.role);
        counts.elections_won += u64::from(was != Role::Leader && is == Role::Leader);
        counts.joint += u64::from(outcome.conf_changes > 0 && member.node.configuration().voters.is_joint());
        counts.restarts += u64::from(matches!(command, Command::Restart { .. }));
        counts.messages += u64::from(matches!(command, Command::Step(_)));
        counts.conf_changes += outcome.conf_changes;
        counts.conf_changes_refused += outcome.refused_conf_changes;
        counts.reads += outcome.reads;
        counts.snapshots += outcome.snapshots;
        counts.commits += u64::from(after.hard_state.commit > before.hard_state.commit);
        self.in_flight.extend(outcome.sent);
        while self.in_flight.len() > IN_FLIGHT_MAX {
            self.in_flight.pop_front();
        }
        self.forget_early_reads(id, &command);
        (id, command, draws, trace)
    }

    /// Restarts a leader with postponed reads once only one voter is left, to avoid a deliberate difference.
    /// At the first commit of the term, ours would answer them, while Go's would start a heartbeat round that
    /// needs a learner's response.
    fn forget_early_reads(&mut self, id: NodeId, command: &Command) {
        let node = &self.members[&id].node;
        let is_read = match command {
            Command::ReadIndex(_) => true,
            Command::Step(message) => message.kind == MessageType::ReadIndex,
            _ => false,
        };
        let status = node.basic_status();
        let voters = &node.configuration().voters;
        let leads = status.soft_state.role == Role::Leader;
        let has_committed = node.entry_term(status.hard_state.commit) == Some(status.hard_state.term);
        if matches!(command, Command::Restart { .. }) || (leads && has_committed) {
            self.early_readers.remove(&id);
        } else if is_read && leads {
            self.early_readers.insert(id);
        }
        if self.early_readers.contains(&id) && voters.incoming.0.len() == 1 && !voters.is_joint() {
            self.next.push_front((id, Command::Restart { writes: 0 }));
        }
    }

    fn choose(&mut self) -> (NodeId, Command) {
        if let Some(boot) = self.boots.pop_front() {
            return boot;
        }
        if let Some(next) = self.next.pop_front() {
            return next;
        }
        loop {
            if self.rng.ratio(self.rates.partitions, 10_000) {
                self.cut = if self.rng.one_in(2) { 0 } else { self.rng.below(1 << 8) };
            }
            if self.rng.ratio(self.rates.restarts, 10_000) {
                let id = self.any_id();
                let writes = self.rng.below(self.members[&id].write_count() as u64 + 1) as usize;
                return (id, Command::Restart { writes });
            }
            if self.rng.ratio(self.rates.conf_changes, 10_000)
                && let Some(change) = self.conf_change()
            {
                return change;
            }
            if self.rng.ratio(self.rates.compactions, 10_000)
                && let Some(compaction) = self.compact()
            {
                return compaction;
            }
            let chosen = match self.rng.below(1000) {
                0..380 => self.deliver(),
                380..600 => self.some_member(|member| member.node.has_ready(), Command::Ready),
                600..780 => self.some_member(|member| member.write_count() > 0, Command::Persisted),
                780..900 => self.some_member(|member| member.has_batch(), Command::Applied),
                900..950 => Some((self.any_id(), Command::Tick)),
                950..980 => Some(self.propose()),
                980..988 => self.read_index(),
                _ => Some(self.rare()),
            };
            if let Some(chosen) = chosen {
                return chosen;
            }
        }
    }

    fn any_id(&mut self) -> NodeId {
        self.rng.below(*IDS.end()) + 1
    }

    fn some_member(
        &mut self,
        wants: impl Fn(&Member) -> bool,
        command: Command,
    ) -> Option<(NodeId, Command)> {
        let ids: Vec<NodeId> = self.members.values().filter(|it| wants(it)).map(Member::id).collect();
        (!ids.is_empty()).then(|| (self.rng.pick(&ids), command))
    }

    /// Picks a member, preferring a leader.
    fn leader_or_any(&mut self) -> NodeId {
        let leads = |member: &Member| member.node.basic_status().soft_state.role == Role::Leader;
        let leader = self.some_member(leads, Command::Tick);
        match leader {
            Some((id, _)) if self.rng.ratio(3, 4) => id,
            _ => self.any_id(),
        }
    }

    fn deliver(&mut self) -> Option<(NodeId, Command)> {
        let position = if self.rng.ratio(self.rates.reorder_percent, 100) {
            self.rng.below(self.in_flight.len().max(1) as u64) as usize
        } else {
            0
        };
        let message = self.in_flight.get(position)?;
        let (from, to) = (message.from, message.to);
        let is_snapshot = message.kind == MessageType::Snap;
        let is_cut = (self.cut >> from) & 1 != (self.cut >> to) & 1;
        let member = self.members.get(&to)?;
        if is_snapshot && member.has_conf_change_to_apply() {
            // Earlier entries are applied before a snapshot is installed, as in etcd's ready loop.
            return Some((to, Command::Applied));
        }
        if message.kind == MessageType::ReadIndex && reads_differ(member) {
            self.in_flight.remove(position);
            return None;
        }
        let is_lost = is_cut || self.rng.ratio(self.rates.drop_percent, 100);
        let is_doubled = !is_lost && self.rng.ratio(self.rates.duplicate_percent, 100);
        let message = if is_doubled { message.clone() } else { self.in_flight.remove(position)? };
        if is_snapshot && self.rng.ratio(3, 4) {
            let status = if is_lost { SnapshotStatus::Failed } else { SnapshotStatus::Finished };
            self.next.push_back((from, Command::ReportSnapshot(to, status)));
        }
        if is_lost {
            return self.rng.one_in(4).then_some((from, Command::ReportUnreachable(to)));
        }
        Some((to, Command::Step(message)))
    }

    fn propose(&mut self) -> (NodeId, Command) {
        let id = self.leader_or_any();
        let len = match self.rng.below(20) {
            0 => 0,
            1 => 200,
            _ => self.rng.below(30),
        };
        let data = self.rng.bytes(len).into();
        if self.rng.one_in(10) {
            return (id, self.propose_several(id, data));
        }
        (id, Command::Propose(data))
    }

    /// Builds a forwarded proposal of several entries, which may include membership changes.
    fn propose_several(&mut self, id: NodeId, data: Bytes) -> Command {
        let count = 1 + self.rng.below(4);
        let mut entries: Vec<Entry> =
            (0..count).map(|_| Entry { data: data.clone(), ..Entry::default() }).collect();
        if self.rates.conf_changes > 0 && !self.rates.has_narrow_limits {
            for entry in &mut entries {
                if self.rng.one_in(6) {
                    *entry = ConfChange { node_id: self.any_id(), ..ConfChange::default() }.to_entry();
                }
            }
        }
        Command::Step(Message { from: id, entries, ..Message::new(MessageType::Prop, 0) })
    }

    fn conf_change(&mut self) -> Option<(NodeId, Command)> {
        let id = self.leader_or_any();
        let node = &self.members[&id].node;
        let is_joint = node.configuration().voters.is_joint();
        let status = node.basic_status();
        let leaves = is_joint && (self.rates.has_narrow_limits || self.rng.ratio(4, 5));
        // Go's counts the empty entry that replaces a rejected change as two bytes larger than its decoded
        // form. So with narrow limits, propose only changes that will be accepted.
        let is_accepted = status.soft_state.role == Role::Leader && status.applied == node.last_index();
        if self.rates.has_narrow_limits && !is_accepted {
            return None;
        }
        // Empty data has the same size difference.
        let contexts: [&'static [u8]; 2] =
            if self.rates.has_narrow_limits { [b"x", b"context"] } else { [b"", b"c"] };
        let context = Bytes::from_static(self.rng.pick(&contexts));
        if leaves {
            let leave = ConfChangeV2 { context, ..ConfChangeV2::default() };
            return Some((id, Command::ProposeConfChangeV2(leave)));
        }
        if self.rng.one_in(2) {
            let ConfChangeSingle { change, node_id } = self.single_change();
            let change = ConfChange { id: self.rng.below(3), change, node_id, context };
            return Some((id, Command::ProposeConfChange(change)));
        }
        let count = self.rng.below(4).max(u64::from(self.rates.has_narrow_limits));
        let changes = (0..count).map(|_| self.single_change()).collect();
        let transition = self.rng.pick(&[
            ConfChangeTransition::Auto,
            ConfChangeTransition::Auto,
            ConfChangeTransition::JointImplicit,
            ConfChangeTransition::JointExplicit,
        ]);
        Some((id, Command::ProposeConfChangeV2(ConfChangeV2 { transition, changes, context })))
    }

    fn single_change(&mut self) -> ConfChangeSingle {
        let change = self.rng.pick(&[
            ConfChangeType::AddNode,
            ConfChangeType::AddNode,
            ConfChangeType::AddNode,
            ConfChangeType::RemoveNode,
            ConfChangeType::RemoveNode,
            ConfChangeType::AddLearnerNode,
            ConfChangeType::AddLearnerNode,
            ConfChangeType::UpdateNode,
        ]);
        let node_id = if self.rng.one_in(30) { 0 } else { self.any_id() };
        ConfChangeSingle { change, node_id }
    }

    fn read_index(&mut self) -> Option<(NodeId, Command)> {
        let id = self.leader_or_any();
        if reads_differ(&self.members[&id]) {
            return None;
        }
        self.read_count += 1;
        Some((id, Command::ReadIndex(Bytes::copy_from_slice(&self.read_count.to_le_bytes()))))
    }

    /// Compacts at the applied index. Returns `None` unless that index is durably committed and newer than
    /// the last snapshot.
    fn compact(&mut self) -> Option<(NodeId, Command)> {
        let id = self.any_id();
        let member = &self.members[&id];
        let index = member.applied;
        let is_possible = |storage: &MemoryStorage| {
            let snapshot = storage.snapshot().expect("MemoryStorage always has a snapshot");
            index > snapshot.index()
                && index <= storage.hard_state().commit
                && index <= storage.last_index()
                && index.next() >= storage.first_index()
        };
        if !is_possible(member.node.storage()) || !is_possible(member.durable()) {
            return None;
        }
        let kept = self.rng.below(6);
        let end = Index(index.0.saturating_sub(kept));
        let len = self.rng.below(5);
        let data = self.rng.bytes(len).into();
        Some((id, Command::Compact { index, end, conf_state: member.conf_state.clone(), data }))
    }

    fn rare(&mut self) -> (NodeId, Command) {
        let (id, other) = (self.leader_or_any(), self.any_id());
        let command = match self.rng.below(12) {
            0..4 => Command::Campaign,
            4..7 => Command::TransferLeader(other),
            7..9 => Command::ReportUnreachable(other),
            9 => Command::ReportSnapshot(other, SnapshotStatus::Finished),
            10 => Command::ReportSnapshot(other, SnapshotStatus::Failed),
            _ => Command::ForgetLeader,
        };
        let id =
            if matches!(command, Command::Campaign | Command::ForgetLeader) { self.any_id() } else { id };
        (id, command)
    }
}

/// Returns whether a read would hit a deliberate difference. With one voter left, Go's leader answers at
/// once, even if it is not that voter or has not committed in its term.
fn reads_differ(member: &Member) -> bool {
    let status = member.node.basic_status();
    let voters = &member.node.configuration().voters;
    let is_alone = voters.incoming.0.len() == 1 && !voters.is_joint();
    let has_committed = member.node.entry_term(status.hard_state.commit) == Some(status.hard_state.term);
    status.soft_state.role == Role::Leader
        && is_alone
        && !(voters.incoming.0.contains(&member.id()) && has_committed)
}

fn boots(rng: &mut Rng, has_narrow_limits: bool) -> VecDeque<(NodeId, Command)> {
    let check_quorum = rng.one_in(2);
    let election_ticks = rng.pick(&[2, 3, 5, 10]);
    let max_size_per_msg = if has_narrow_limits { rng.pick(&[0, 60, 300]) } else { 1 << 20 };
    let base = Config {
        election_ticks,
        heartbeat_ticks: rng.pick(&[1, 1, 2]).min(election_ticks - 1),
        pre_vote: rng.one_in(2),
        check_quorum,
        max_size_per_msg,
        max_inflight_msgs: if has_narrow_limits { rng.pick(&[1, 2, 5]) } else { 256 },
        max_inflight_bytes: if has_narrow_limits { rng.pick(&[0, 300, 1000]) } else { 0 },
        max_uncommitted_bytes: if has_narrow_limits { rng.pick(&[0, 100, 500]) } else { 0 },
        // This and `max_size_per_msg` must not both be 0, or Go's would apply nothing.
        max_committed_bytes_per_ready: if has_narrow_limits { rng.pick(&[1, 50, 500]) } else { 0 },
        read_only: if check_quorum && rng.one_in(3) {
            ReadOnlyOption::LeaseBased
        } else {
            ReadOnlyOption::Safe
        },
        disable_proposal_forwarding: rng.one_in(8),
        disable_conf_change_validation: rng.one_in(8),
        step_down_on_removal: rng.one_in(2),
        ..Config::new(1)
    };
    let voter_count = rng.pick(&[1, 2, 3, 3, 3, 5, 5, 7]);
    let learner_count = rng.below(3).min(7 - voter_count);
    let conf_state = ConfState {
        voters: (1..=voter_count).collect(),
        learners: (voter_count + 1..=voter_count + learner_count).collect(),
        ..ConfState::default()
    };
    let first = Index(1 + rng.below(5));
    let is_mixed = rng.one_in(4);
    let boot = |id| {
        let mut config = Config { id, seed: rng.draw(), ..base.clone() };
        if is_mixed {
            config.pre_vote = rng.one_in(2);
            config.check_quorum |= rng.one_in(2);
            config.election_ticks += rng.below(3) as u32;
            config.step_down_on_removal = rng.one_in(2);
        }
        let append = if rng.one_in(2) { Append::AtOnce } else { Append::WhenDurable };
        let is_first = conf_state.contains(id);
        let conf_state = if is_first { conf_state.clone() } else { ConfState::default() };
        (id, Command::Boot { config, first, conf_state, append })
    };
    IDS.map(boot).collect()
}
