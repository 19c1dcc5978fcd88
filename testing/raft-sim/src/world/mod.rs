//! The main loop: random events and faults, followed by a fault-free recovery.

mod leader_faults;
mod recovery;
mod repair;

use std::fmt;

use bytes::Bytes;
use raft::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Index,
    Message, MessageType, NodeId, Role, SnapshotStatus,
};
use support::random::Rng;

use crate::check::{Checker, Violation};
use crate::member::Member;
use crate::network::{Envelope, Network};
use crate::plan::Plan;
use leader_faults::Paused;

/// Per mille of disk events in which late receipts are delivered. The delay spans a few elections.
const LATE_RECEIPT_SPEED: u64 = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Tick,
    Deliver,
    Disk,
    Apply,
    Propose,
    Read,
    ConfChange,
    Transfer,
    Campaign,
    ForgetLeader,
    ExitHint,
    Compact,
    Crash,
    Restart,
    Partition,
    Heal,
    SlowDisk,
    Pause,
    Resume,
    Empty,
}

/// Counters that show how much a run exercised.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub elections: u64,
    pub committed: u64,
    pub reads: u64,
    pub conf_changes: u64,
    pub snapshots: u64,
    /// Hints of a leader's exit that a member accepted.
    pub exit_hints: u64,
    pub crashes: u64,
    pub writes_lost: u64,
    pub delivered: u64,
    pub emptied: u64,
    /// Emptied members that vote again.
    pub repaired: u64,
    /// Runs that ended stranded, see [`World::is_stranded`].
    pub stranded: u64,
}

/// A violation and the parameters that reproduce it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub seed: u64,
    pub steps: u64,
    pub step: u64,
    pub violation: Violation,
    /// A description of the cluster's state at the violation.
    pub cluster: String,
}

impl Report {
    pub fn add(&mut self, other: &Report) {
        self.elections += other.elections;
        self.committed += other.committed;
        self.reads += other.reads;
        self.conf_changes += other.conf_changes;
        self.snapshots += other.snapshots;
        self.exit_hints += other.exit_hints;
        self.crashes += other.crashes;
        self.writes_lost += other.writes_lost;
        self.delivered += other.delivered;
        self.emptied += other.emptied;
        self.repaired += other.repaired;
        self.stranded += other.stranded;
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { seed, steps, step, violation, cluster } = self;
        write!(
            f,
            "{violation}\n{cluster}\n  at step {step} of seed {seed}; {}",
            repeat_command(*seed, *steps)
        )
    }
}

/// Returns the command line that reproduces a run.
pub fn repeat_command(seed: u64, steps: u64) -> String {
    format!("repeat with: cargo run -p raft-sim -- --seeds 1 --steps {steps} --seed {seed}")
}

/// Runs one seed: `steps` events under faults, then recovery. Every third seed has as many events again before the
/// recovery, in which members are also emptied.
pub fn run(seed: u64, steps: u64) -> Result<Report, Failure> {
    let mut world = World::new(seed);
    let end = if seed.is_multiple_of(3) { 2 * steps } else { steps };
    for step in 0..end {
        if step == steps {
            world.begin_emptying();
        }
        if let Err(violation) = world.step() {
            return Err(Failure { seed, steps, step, violation, cluster: world.describe() });
        }
    }
    match world.recover() {
        Ok(()) => Ok(world.report()),
        Err(violation) => Err(Failure { seed, steps, step: end, violation, cluster: world.describe() }),
    }
}

pub struct World {
    plan: Plan,
    rng: Rng,
    members: Vec<Member>,
    network: Network,
    paused: Option<Paused>,
    empties_members: bool,
    checker: Checker,
    weights: Vec<(u64, Event)>,
    next_payload: u64,
    next_read: u64,
    report: Report,
    /// The latest configuration that any member has applied, and its index.
    newest_membership: (Index, ConfState),
}

impl World {
    pub fn new(seed: u64) -> World {
        let mut rng = Rng::new(seed);
        let plan = Plan::draw(&mut rng);
        let mut members: Vec<Member> = (1..=plan.members).map(|id| Member::new(id, &plan)).collect();
        for _ in 0..plan.slow_disks {
            let at = rng.index(members.len());
            members[at].has_slow_disk = true;
        }
        for member in &mut members {
            let started = member.start(&plan, rng.draw());
            assert!(started.is_ok(), "member {} does not start: {started:?}", member.id);
        }
        let traffic = 40 * plan.members;
        let weights = &plan.weights;
        let weights = vec![
            (6 * traffic, Event::Deliver),
            (5 * traffic, Event::Tick),
            (plan.disk_pace * traffic, Event::Disk),
            (4 * traffic, Event::Apply),
            (weights.propose, Event::Propose),
            (weights.read, Event::Read),
            (weights.conf_change, Event::ConfChange),
            (weights.transfer, Event::Transfer),
            (weights.campaign, Event::Campaign),
            (weights.forget_leader, Event::ForgetLeader),
            (weights.exit_hint, Event::ExitHint),
            (weights.compact, Event::Compact),
            (weights.crash, Event::Crash),
            (weights.restart, Event::Restart),
            (weights.partition, Event::Partition),
            (weights.heal, Event::Heal),
            (weights.slow_disk, Event::SlowDisk),
            (weights.pause, Event::Pause),
            (weights.resume, Event::Resume),
        ];
        let founders = ConfState::of_voters(1..=plan.founders);
        World {
            newest_membership: (Index::ZERO, founders),
            plan,
            rng,
            members,
            network: Network::default(),
            paused: None,
            empties_members: false,
            checker: Checker::default(),
            weights,
            next_payload: 1,
            next_read: 1,
            report: Report::default(),
        }
    }

    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    pub fn report(&self) -> Report {
        Report {
            elections: self.checker.elections,
            committed: self.checker.committed_count(),
            reads: self.checker.reads_answered,
            ..self.report.clone()
        }
    }

    /// Runs one random event and checks the affected members.
    pub fn step(&mut self) -> Result<(), Violation> {
        let event = self.rng.weighted(&self.weights);
        let at = self.pick_unpaused();
        match event {
            Event::Deliver => {
                // Deliver several messages, or the network would be the bottleneck of every run.
                for _ in 0..1 + self.rng.below(3) {
                    self.deliver_one()?;
                }
                return Ok(());
            }
            Event::Tick => self.tick(at)?,
            Event::Disk => self.disk_turn(at)?,
            Event::Apply => return self.apply_turn(at),
            Event::Propose => self.propose(at),
            Event::Read => self.read(at),
            Event::ConfChange => self.change_membership(at),
            Event::Transfer => {
                let to = 1 + self.rng.below(self.plan.members);
                let resigns = self.rng.chance(300);
                self.with_node(
                    at,
                    |node, _| if resigns { node.resign(to) } else { node.transfer_leader(to) },
                );
            }
            Event::Campaign => {
                self.with_node(at, |node, _| node.campaign());
                if self.plan.is_storm && self.rng.chance(500) {
                    self.check_member(at)?;
                    self.pump(at)?;
                    let rival = self.pick_unpaused();
                    self.with_node(rival, |node, _| node.campaign());
                    self.check_member(rival)?;
                    self.pump(rival)?;
                }
            }
            Event::ForgetLeader => self.with_node(at, |node, _| node.forget_leader()),
            Event::ExitHint => return self.send_random_exit_hint(at),
            Event::Compact => {
                let drop_log = 1 + self.rng.below(4);
                self.members[at].take_snapshot(drop_log);
            }
            Event::Crash => return self.crash_turn(at),
            Event::Restart => self.restart(at),
            Event::Partition => self.network.partition(self.plan.members, &mut self.rng),
            Event::Heal => self.network.heal(),
            Event::SlowDisk => self.members[at].has_slow_disk ^= true,
            Event::Pause => self.pause_leader(),
            Event::Resume => return self.resume(),
            Event::Empty => self.empty(at),
        }
        self.check_member(at)?;
        // Sometimes leave the effects pending, as a busy driver would.
        if self.rng.chance(800) { self.pump(at) } else { Ok(()) }
    }

    /// Hints to one member, or to all, that a process has exited: usually that member's leader.
    fn send_random_exit_hint(&mut self, at: usize) -> Result<(), Violation> {
        let followed = self.members[at]
            .running
            .as_ref()
            .and_then(|running| running.node.basic_status().soft_state.leader);
        let about = match followed {
            Some(leader) if self.rng.chance(800) => leader,
            Some(_) | None => 1 + self.rng.below(self.plan.members),
        };
        let receivers = if self.rng.chance(500) { at..at + 1 } else { 0..self.members.len() };
        self.send_exit_hint(receivers, about)
    }

    fn send_exit_hint(&mut self, receivers: std::ops::Range<usize>, about: NodeId) -> Result<(), Violation> {
        for at in receivers {
            let mut is_believed = false;
            self.with_node(at, |node, _| is_believed = node.leader_process_ended(about));
            self.report.exit_hints += u64::from(is_believed);
            self.check_member(at)?;
            if self.rng.chance(800) {
                self.pump(at)?;
            }
        }
        Ok(())
    }

    fn crash_turn(&mut self, at: usize) -> Result<(), Violation> {
        let at = if self.plan.is_storm && self.rng.chance(500) { self.busiest().unwrap_or(at) } else { at };
        self.crash(at);
        if self.plan.weights.exit_hint > 0 && self.rng.chance(500) {
            self.send_exit_hint(0..self.members.len(), self.members[at].id)?;
        }
        if self.plan.is_storm && self.rng.chance(500) {
            self.restart(at);
            // If its last term was not durable, the member now campaigns in that term a second time.
            if self.rng.chance(300) {
                self.with_node(at, |node, _| node.campaign());
                self.check_member(at)?;
                self.pump(at)?;
            }
        }
        Ok(())
    }

    /// Returns a leader or candidate with pending writes, the riskiest member to crash.
    fn busiest(&self) -> Option<usize> {
        self.members.iter().position(|member| {
            let role = member.running.as_ref().map(|running| running.node.basic_status().soft_state.role);
            matches!(role, Some(Role::Leader | Role::Candidate)) && member.has_write()
        })
    }

    fn with_node(&mut self, at: usize, act: impl FnOnce(&mut raft::RawNode<raft::MemoryStorage>, &mut Rng)) {
        if let Some(running) = &mut self.members[at].running {
            act(&mut running.node, &mut self.rng);
        }
    }

    fn check_member(&mut self, at: usize) -> Result<(), Violation> {
        let elections = self.checker.elections;
        self.checker.check_member(&self.members[at], &self.members)?;
        if self.checker.elections > elections && self.rng.chance(self.plan.isolated_leaders) {
            self.isolate_leader(self.members[at].id);
        }
        Ok(())
    }

    /// Collects and checks a member's effects, and sends its messages.
    fn pump(&mut self, at: usize) -> Result<(), Violation> {
        let output = self.members[at].pump();
        let id = self.members[at].id;
        self.report.snapshots += output.snapshots_received;
        for (term_before, entries) in &output.appended {
            self.checker.appended(id, *term_before, entries)?;
        }
        self.checker.handed_out(&self.members[at], &output.committed, self.plan.raft.apply_ahead_entries)?;
        // A late answer to an inquiry has a longer context. The server ignores it, too.
        for read in output.reads.iter().filter(|read| read.request_context.len() == size_of::<u64>()) {
            self.checker.read_answered(id, read)?;
        }
        self.send_all(at, output.messages)?;
        self.end_refill_if_done(at);
        self.check_member(at)
    }

    fn send_all(&mut self, at: usize, messages: Vec<Message>) -> Result<(), Violation> {
        let sender = self.members[at].id;
        for mut message in messages {
            self.checker.sent(&self.members[at], &message)?;
            let is_rejection = message.kind == MessageType::AppResp && message.reject;
            if is_rejection && self.rng.chance(self.plan.low_hints) {
                message.reject_hint = Index(self.rng.below(message.reject_hint.0.saturating_add(1).max(1)));
            }
            // etcd sends its current state, which may be newer than the snapshot that raft requested.
            if message.kind == MessageType::Snap
                && self.rng.chance(500)
                && let Some(fresh) = self.members[at].fresh_snapshot()
            {
                message.snapshot = Some(fresh);
            }
            if let Some(lost) = self.network.send(sender, message, &mut self.rng) {
                self.lose(&lost);
            }
        }
        Ok(())
    }

    fn deliver_one(&mut self) -> Result<(), Violation> {
        let Some(envelope) = self.network.dequeue(&mut self.rng, self.plan.reordering) else { return Ok(()) };
        let is_cut = self.network.is_cut(envelope.sender, envelope.message.to);
        if is_cut || self.rng.chance(self.plan.loss) {
            self.lose(&envelope);
            return Ok(());
        }
        if self.rng.chance(self.plan.duplication) {
            self.network.put_back(envelope.clone());
        }
        self.deliver_or_hold(envelope)
    }

    /// Reports a lost message to its sender: always for a snapshot, sometimes otherwise.
    fn lose(&mut self, lost: &Envelope) {
        let is_snapshot = lost.message.kind == MessageType::Snap;
        let to = lost.message.to;
        let notices = self.rng.chance(300);
        self.with_node(lost.sender as usize - 1, |node, _| {
            if is_snapshot {
                node.report_snapshot(to, SnapshotStatus::Failed);
            } else if notices {
                node.report_unreachable(to);
            }
        });
    }

    fn deliver(&mut self, Envelope { sender, message }: Envelope) -> Result<(), Violation> {
        let at = message.to as usize - 1;
        let is_snapshot = message.kind == MessageType::Snap;
        self.inquire(at, &message);
        let Some(running) = &mut self.members[at].running else {
            let lost = Envelope { sender, message };
            self.lose(&lost);
            return Ok(());
        };
        self.report.delivered += 1;
        let message = if self.rng.chance(100) { through_the_codec(message) } else { message };
        let to = message.to;
        if let Err(error) = running.node.step(message)
            && error.is_fatal()
        {
            return Err(Violation { property: "no lost log", what: format!("member {to}: {error}") });
        }
        if is_snapshot {
            self.with_node(sender as usize - 1, |node, _| node.report_snapshot(to, SnapshotStatus::Finished));
        }
        self.check_member(at)?;
        if self.rng.chance(800) { self.pump(at) } else { Ok(()) }
    }

    fn disk_turn(&mut self, at: usize) -> Result<(), Violation> {
        let member = &mut self.members[at];
        let is_stuck = member.has_slow_disk && !self.rng.chance(self.plan.slow_disk_speed);
        if is_stuck {
            return Ok(());
        }
        let count = 1 + self.rng.index(3);
        let messages = member.finish_writes(count);
        let has_voted = messages.iter().any(|it| it.kind == MessageType::VoteResp && !it.reject);
        self.send_all(at, messages)?;
        if has_voted {
            self.maybe_empty_voter(at);
        }
        let member = &mut self.members[at];
        if self.plan.late_receipts != Some(member.id) {
            member.deliver_receipts(usize::MAX)
        } else if self.rng.chance(LATE_RECEIPT_SPEED) {
            member.deliver_receipts(self.rng.index(member.receipts_waiting() + 1))
        } else {
            Ok(())
        }
    }

    fn apply_turn(&mut self, at: usize) -> Result<(), Violation> {
        if self.members[at].has_snapshot_to_install() && !self.rng.chance(self.plan.install_speed) {
            return Ok(());
        }
        for _ in 0..1 + self.rng.below(4) {
            if !self.members[at].has_entry_to_apply() {
                break;
            }
            self.apply_one(at)?;
        }
        self.pump(at)
    }

    fn apply_one(&mut self, at: usize) -> Result<(), Violation> {
        let member = &mut self.members[at];
        let applied = member.apply_next();
        if let Some((entry, _)) = &applied
            && entry.kind != raft::EntryKind::Normal
        {
            self.report.conf_changes += 1;
            if let Some(running) = &self.members[at].running
                && entry.index > self.newest_membership.0
            {
                self.newest_membership = (entry.index, running.machine.conf_state.clone());
            }
        }
        if let Some(running) = &self.members[at].running {
            let machine = &running.machine;
            self.checker.applied(self.members[at].id, machine.applied, machine.hash)?;
        }
        self.check_member(at)
    }

    fn propose(&mut self, at: usize) {
        let number = self.next_payload;
        self.next_payload += 1;
        let count = 1 + self.rng.below(3);
        let payloads = (0..count)
            .map(|part| {
                let mut data = vec![part as u8; 1 + self.rng.index(30)];
                data.extend_from_slice(&number.to_be_bytes());
                Bytes::from(data)
            })
            .collect();
        // Raft may drop proposals; that is not a failure.
        self.with_node(at, |node, _| drop(node.propose_all(payloads)));
    }

    fn read(&mut self, at: usize) {
        if self.members[at].running.is_none() {
            return;
        }
        // Sometimes reuse an earlier context, as a retry does.
        let context = if self.next_read > 1 && self.rng.chance(200) {
            1 + self.rng.below(self.next_read - 1)
        } else {
            self.checker.read_requested(self.next_read);
            self.next_read += 1;
            self.next_read - 1
        };
        let context = Bytes::copy_from_slice(&context.to_be_bytes());
        self.with_node(at, |node, _| node.read_index(context));
    }

    fn change_membership(&mut self, at: usize) {
        let members = self.plan.members;
        let single = |rng: &mut Rng| ConfChangeSingle {
            change: rng.weighted(&[
                (4, ConfChangeType::AddNode),
                (3, ConfChangeType::AddLearnerNode),
                (3, ConfChangeType::RemoveNode),
                (1, ConfChangeType::UpdateNode),
            ]),
            node_id: 1 + rng.below(members),
        };
        self.with_node(at, |node, rng| {
            if node.configuration().voters.is_joint() && rng.chance(700) {
                drop(node.propose_conf_change_v2(&ConfChangeV2::leave_joint()));
            } else if rng.chance(500) {
                let ConfChangeSingle { change, node_id } = single(rng);
                drop(node.propose_conf_change(&ConfChange { change, node_id, ..ConfChange::default() }));
            } else {
                let transition = rng.pick(&[
                    ConfChangeTransition::Auto,
                    ConfChangeTransition::JointImplicit,
                    ConfChangeTransition::JointExplicit,
                ]);
                let changes = (0..1 + rng.below(3)).map(|_| single(rng)).collect();
                let change = ConfChangeV2 { transition, changes, context: Bytes::new() };
                drop(node.propose_conf_change_v2(&change));
            }
        });
    }

    fn crash(&mut self, at: usize) {
        if self.members[at].running.is_some() {
            self.report.crashes += 1;
            self.report.writes_lost += self.members[at].crash(&mut self.rng);
        }
    }

    fn restart(&mut self, at: usize) {
        if self.members[at].running.is_none() {
            let seed = self.rng.draw();
            let started = self.members[at].start(&self.plan, seed);
            assert!(started.is_ok(), "member {} does not start: {started:?}", self.members[at].id);
        }
    }

    fn leader(&self) -> Option<NodeId> {
        let leaders = self.members.iter().filter_map(|member| {
            let status = member.running.as_ref()?.node.basic_status();
            (status.soft_state.role == Role::Leader).then_some((status.hard_state.term, member.id))
        });
        leaders.max().map(|(_, id)| id)
    }

    /// Describes the cluster, one line per member.
    pub fn describe(&self) -> String {
        let mut text = format!("{:?}", self.plan.raft);
        for member in &self.members {
            text.push_str(&match &member.running {
                None => format!("\n  {}: down", member.id),
                Some(running) => format!(
                    "\n  {}: {:?} {:?} last {} applied {} in {:?}",
                    member.id,
                    running.node.standing(),
                    running.node.basic_status(),
                    running.node.last_index(),
                    running.machine.applied,
                    running.node.configuration(),
                ),
            });
        }
        text
    }
}

fn through_the_codec(message: Message) -> Message {
    let decoded = raft::codec::decode_message(raft::codec::encode_message(&message));
    assert!(decoded.as_ref() == Ok(&message), "the codec turned {message:?} into {decoded:?}");
    message
}
