//! One simulation run. The seed decides the order of stage turns, message deliveries, clock advances, client
//! calls and faults. Members must agree on their applied state at every step. After all faults are healed,
//! they must converge, and every response must be consistent with the history.

mod faults;
pub mod repair;
#[cfg(test)]
mod repair_tests;
#[cfg(test)]
mod script;
#[cfg(test)]
mod sickness_tests;
mod space;
#[cfg(test)]
mod space_tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mvcc::ReadAt;
use parking_lot::Mutex;
use server::{Clock, ClusterState, Failure, FailureKind, Server, Stage, StopReason};
use support::random::Rng;
use tokio::runtime::Handle;
use tokio::task::{JoinSet, yield_now};

use crate::admin::Orders;
use crate::check;
use crate::client::{self, Recorder, nanos};
use crate::history::{Call, History, Outcome};
use crate::member::{Slot, url};
use crate::network::Wires;
use crate::progress::{self, Coped};

/// Maximum number of concurrent client calls.
const CALLS_MAX: usize = 40;

/// Time allowed for a healed cluster to converge. It covers several elections, and snapshots for lagging
/// members.
const CONVERGENCE_LIMIT: Duration = Duration::from_secs(120);

/// Attempts at the final put and read. A disk fault that is still armed may fail some of them.
const PROBES_MAX: usize = 20;

const KEYS: usize = 6;

/// Slightly below the request size limit. Raft hands no more than this to apply at once.
const LARGE_VALUE_MAX: usize = 1_500_000;

/// Delay before a new member retries a failed join.
const JOIN_RETRY: Duration = Duration::from_millis(200);

/// Turns that members take in one step.
const TURNS: usize = 6;

/// One run in this many begins with a sick leader and no other fault. Among many faults, hardly any lasts until a hand-over.
const SEEDS_PER_SICK_LEADER: u64 = 5;

/// The parameters of a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub seed: u64,
    pub steps: usize,
}

/// Statistics of a finished run.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub members: usize,
    pub revisions: usize,
    pub calls: usize,
    pub acknowledged: usize,
    pub messages: u64,
    pub crashes: usize,
    pub cuts: usize,
    pub changes: usize,
    pub space: space::Reached,
    pub repairs: repair::Events,
    pub coped: Coped,
    pub simulated_secs: u64,
}

pub struct World {
    rng: Rng,
    clock: Clock,
    wires: Wires,
    slots: Vec<Slot>,
    /// The members that have lost data and are not sound again, by slot.
    harmed: BTreeMap<usize, repair::Harm>,
    injects_faults: bool,
    /// Whether crashes interrupt the steps of a repair. They go on after all other faults are healed.
    interrupts_repairs: bool,
    history: History,
    recorder: Recorder,
    calls: JoinSet<()>,
    orders: Arc<Mutex<Orders>>,
    values: u64,
    /// The share of large values, per thousand.
    large_values: u64,
    /// A quota that the workload can reach.
    quota_bytes: Option<i64>,
    leases: Vec<i64>,
    /// The store's revision at each applied index, from the first member that reached it.
    applied: BTreeMap<u64, i64>,
    compacted: i64,
    /// Earliest time of the next attempt to start a new member.
    next_join: Duration,
    report: Report,
}

impl Drop for World {
    /// Breaks the reference cycle between the servers and the network.
    fn drop(&mut self) {
        self.wires.shut_down();
    }
}

/// Returns the generator of a seed. Changing this mapping would make the seeds that tests name run differently.
fn generator(seed: u64) -> Rng {
    Rng::from_state(seed.wrapping_mul(0x2545_F491_4F6C_DD1D) ^ 0x9E37_79B9_7F4A_7C15)
}

impl World {
    pub fn new(seed: u64) -> World {
        let mut rng = generator(seed);
        let clock = Clock::simulated();
        let wires = Wires::new(generator(rng.draw()), clock.clone());
        let size = rng.pick(&[1, 3, 3, 3, 5]);
        // Some clusters grow from one member, as kubeadm's do.
        let all: Vec<usize> = (0..if rng.chance(250) { 1 } else { size }).collect();
        let quota_bytes = space::draw_quota(seed);
        let slots = all.iter().map(|&n| Slot::new(n, &all, ClusterState::New, quota_bytes)).collect();
        {
            let mut state = wires.state.lock();
            state.loss = rng.pick(&[0, 0, 5, 30]);
            state.duplicates = rng.pick(&[0, 5, 20]);
        }
        let large_values = rng.pick(&[0, 0, 100]);
        World {
            rng,
            recorder: Recorder { records: Arc::default(), clock: clock.clone() },
            clock,
            wires,
            slots,
            harmed: BTreeMap::new(),
            injects_faults: false,
            interrupts_repairs: false,
            history: History::default(),
            calls: JoinSet::new(),
            orders: Arc::default(),
            values: 0,
            large_values,
            quota_bytes,
            leases: Vec::new(),
            applied: BTreeMap::new(),
            compacted: 0,
            next_join: Duration::ZERO,
            report: Report { members: size, ..Report::default() },
        }
    }

    /// # Errors
    /// Returns a description of the first failed check.
    pub async fn run(&mut self, plan: Plan) -> Result<Report, String> {
        for at in 0..self.slots.len() {
            self.start(at)?;
        }
        self.grow_to(self.report.members).await?;
        self.interrupts_repairs = true;
        // Inject no faults in the first tenth of the run, so that the cluster can form.
        let formed = plan.steps / 10;
        let has_sick_leader = plan.seed.is_multiple_of(SEEDS_PER_SICK_LEADER);
        let calm = if has_sick_leader { 3 * formed } else { formed };
        for step in 0..plan.steps {
            if has_sick_leader && step == formed {
                self.sicken_leader();
            }
            self.injects_faults = step > calm;
            self.step().await?;
        }
        self.injects_faults = false;
        self.heal_and_converge().await?;
        self.recover_space().await?;
        let workload = self.recorder.records.lock().len();
        self.probe().await?;
        let records = std::mem::take(&mut *self.recorder.records.lock());
        check::check(&self.history, &records)?;
        let records = &records[..workload];
        let is_acknowledged = |outcome: &Outcome| !matches!(outcome, Outcome::Failed | Outcome::Unknown);
        self.report.revisions = self.history.revisions.len();
        self.report.calls = records.len();
        self.report.acknowledged = records.iter().filter(|record| is_acknowledged(&record.outcome)).count();
        self.report.messages = self.wires.state.lock().delivered;
        for slot in &self.slots {
            self.report.coped.add(slot.coped);
            self.report.coped.add(slot.process.as_ref().map(|it| Coped::of(&it.server)).unwrap_or_default());
        }
        self.report.simulated_secs = self.clock.elapsed().as_secs();
        Ok(std::mem::take(&mut self.report))
    }

    /// Adds one member after the other, on a network that loses nothing.
    async fn grow_to(&mut self, size: usize) -> Result<(), String> {
        let rates = |state: &crate::network::State| (state.loss, state.duplicates);
        let before = rates(&self.wires.state.lock());
        for _ in self.slots.len()..size {
            self.add_member(None);
            self.heal_and_converge().await?;
        }
        let mut state = self.wires.state.lock();
        (state.loss, state.duplicates) = before;
        Ok(())
    }

    /// Fails unless the healed cluster acknowledges a put and a linearizable read.
    async fn probe(&mut self) -> Result<(), String> {
        let first = self.recorder.records.lock().len();
        for attempt in 0..PROBES_MAX {
            let member = self.running().into_iter().filter(|&at| self.is_member(at)).cycle().nth(attempt);
            let server = member.and_then(|at| self.server(at)).cloned().ok_or("no member runs")?;
            let key = Bytes::from_static(b"probe");
            let put = Call::Put { key: key.clone(), value: format!("probe {attempt}").into(), lease: 0 };
            for call in [put, Call::Get { key, linearizable: true }] {
                self.calls.spawn(client::call(server.clone(), call, self.recorder.clone()));
            }
            self.heal_and_converge().await?;
            if progress::quorum_served(&self.recorder.records.lock()[first..]) {
                return Ok(());
            }
        }
        Err(format!(
            "no progress: the healed cluster fails puts or linearizable reads: {}",
            self.describe_members()
        ))
    }

    async fn step(&mut self) -> Result<(), String> {
        match self.rng.index(100) {
            0..55 => {
                for _ in 0..TURNS {
                    self.take_turn()?;
                }
            }
            55..80 => {
                self.wires.deliver_one();
            }
            80..92 => {
                let micros = 200 + self.rng.below(4_000);
                self.advance_time(Duration::from_micros(micros)).await;
            }
            92..97 => self.start_call(),
            _ if self.injects_faults && self.rng.chance(40) => self.inject_fault()?,
            _ => {}
        }
        if self.injects_faults {
            self.inject_harm();
        }
        self.let_tasks_run().await;
        self.supervise_members()
    }

    /// Lets runnable tasks make progress without advancing the clock.
    async fn let_tasks_run(&mut self) {
        self.note_ops_before_tasks();
        for _ in 0..3 {
            yield_now().await;
        }
        while self.calls.try_join_next().is_some() {}
    }

    async fn advance_time(&mut self, time: Duration) {
        self.clock.advance(time);
        tokio::time::advance(time).await;
        let now = self.clock.elapsed();
        for slot in self.slots.iter_mut().filter(|slot| slot.paused_until <= now) {
            if let Some(process) = &mut slot.process {
                process.turn_workers();
            }
        }
    }

    // --- members ---

    fn start(&mut self, at: usize) -> Result<(), String> {
        if self.harmed.contains_key(&at) {
            self.start_harmed(at);
            return Ok(());
        }
        let runtime = Handle::current();
        let started = self.slots[at].start(&self.wires, &self.clock, &runtime);
        started.map_err(|error| format!("member {at} does not start: {error}"))
    }

    fn running(&self) -> Vec<usize> {
        (0..self.slots.len()).filter(|&at| self.slots[at].process.is_some()).collect()
    }

    fn server(&self, at: usize) -> Option<&Server> {
        self.slots[at].process.as_ref().map(|process| &process.server)
    }

    fn take_turn(&mut self) -> Result<(), String> {
        let running = self.running();
        let Some(&at) = self.rng.choose(&running) else { return Ok(()) };
        let stage = Stage::ALL[self.rng.index(Stage::ALL.len())];
        self.turn(at, stage)
    }

    fn turn(&mut self, at: usize, stage: Stage) -> Result<(), String> {
        let now = self.clock.elapsed();
        let slot = &mut self.slots[at];
        if now < slot.paused_until || (stage == slot.stalled.0 && now < slot.stalled.1) {
            return Ok(());
        }
        let Some(process) = &mut slot.process else { return Ok(()) };
        process.turn(stage);
        match stage {
            Stage::Apply => self.compare_applied(at),
            Stage::WatchHistory => self.observe(at),
            Stage::Backend => {
                self.report.space.note(&process.server);
                Ok(())
            }
            Stage::Raft | Stage::Log => Ok(()),
        }
    }

    /// Checks that a member's events and revision match those of other members at the same applied index.
    fn compare_applied(&mut self, at: usize) -> Result<(), String> {
        let Some(server) = self.server(at).filter(|_| !self.is_astray(at)) else { return Ok(()) };
        let (index, revision) = (server.raft().applied().0, server.view().revision().to_wire());
        self.history.note_applied(revision, nanos(&self.clock));
        self.observe(at)?;
        let known = *self.applied.entry(index).or_insert(revision);
        if known == revision {
            return Ok(());
        }
        Err(format!("at index {index} member {at} is at revision {revision}, another was at {known}"))
    }

    fn observe(&mut self, at: usize) -> Result<(), String> {
        let now = nanos(&self.clock);
        let Some(process) = &mut self.slots[at].process else { return Ok(()) };
        for events in process.observed() {
            self.history.observe(&events, now).map_err(|error| format!("member {at}: {error}"))?;
        }
        Ok(())
    }

    /// Handles members that stopped themselves, and starts a newly added one. Fails if a member stopped
    /// unexpectedly.
    fn supervise_members(&mut self) -> Result<(), String> {
        self.supervise_harmed()?;
        for at in 0..self.slots.len() {
            let Some(server) = self.server(at) else { continue };
            let reason = server.stopping().borrow().clone();
            match reason {
                None | Some(StopReason::Asked) => {}
                Some(StopReason::Removed) => {
                    self.slots[at].is_retired = true;
                    self.slots[at].end(&self.wires);
                }
                Some(StopReason::Restart | StopReason::Failed(Failure { kind: FailureKind::Damage, .. }))
                    if self.harmed.contains_key(&at) =>
                {
                    self.slots[at].end(&self.wires);
                    self.start_harmed(at);
                }
                Some(StopReason::Restart) => return Err(format!("member {at} repairs data that is intact")),
                Some(StopReason::Failed(_)) if self.slots[at].disk_fails => {
                    self.slots[at].crash(&self.wires, &mut self.rng);
                }
                Some(StopReason::Failed(why)) => return Err(format!("member {at} stopped: {why}")),
            }
        }
        self.start_added_member();
        Ok(())
    }

    /// Tries to start a newly added member. This succeeds once its peers know of it.
    fn start_added_member(&mut self) {
        let number = self.slots.len();
        let now = self.clock.elapsed();
        if self.orders.lock().start != Some(number) || now < self.next_join {
            return;
        }
        self.next_join = now + JOIN_RETRY;
        let named = [self.listed_members(), vec![number]].concat();
        if named.len() == 1 {
            return;
        }
        self.slots.push(Slot::new(number, &named, ClusterState::Existing, self.quota_bytes));
        match self.start(number) {
            Ok(()) => self.orders.lock().start = None,
            // Retry later. The peers may be down, or may not have applied the addition yet.
            Err(_) => drop(self.slots.pop()),
        }
    }

    /// Returns the running member that has applied the most entries.
    fn newest_server(&self) -> Option<&Server> {
        let servers =
            (0..self.slots.len()).filter(|&at| !self.is_astray(at)).filter_map(|at| self.server(at));
        servers.max_by_key(|server| server.raft().applied())
    }

    /// Returns the slots that the most up-to-date member lists.
    fn listed_members(&self) -> Vec<usize> {
        let Some(cluster) = self.newest_server().map(Server::cluster) else { return Vec::new() };
        let is_listed = |n: &usize| cluster.members().any(|member| member.peer_urls.contains(&url(*n)));
        (0..self.slots.len()).filter(is_listed).collect()
    }

    // --- clients ---

    fn start_call(&mut self) {
        if self.calls.len() >= CALLS_MAX {
            return;
        }
        let running = self.running();
        let Some(&at) = self.rng.choose(&running) else { return };
        let Some(server) = self.server(at).filter(|_| !self.is_astray(at)).cloned() else { return };
        let call = self.draw_call(&server);
        self.calls.spawn(client::call(server, call, self.recorder.clone()));
    }

    fn draw_call(&mut self, server: &Server) -> Call {
        let key = Bytes::from(format!("k{}", self.rng.index(KEYS)));
        // Leased keys have their own names, so that clients never delete them.
        let leased = Bytes::from(format!("l{}", self.rng.index(KEYS)));
        let value = self.draw_value();
        let revision = server.view().revision().to_wire();
        match self.rng.index(100) {
            0..30 => Call::Put { key, value, lease: 0 },
            30..38 => Call::Delete { key },
            38..56 => {
                let back = self.rng.index(8) as i64;
                Call::Cas { key, expected: (revision - back).max(0), value }
            }
            56..78 => Call::Get { key, linearizable: true },
            78..84 => Call::Get { key, linearizable: false },
            84..88 => Call::Grant { ttl_secs: 2 + self.rng.index(4) as i64 },
            88..94 => {
                self.refresh_leases();
                match self.rng.choose(&self.leases) {
                    Some(&lease) => Call::Put { key: leased, value, lease },
                    None => Call::Put { key, value, lease: 0 },
                }
            }
            94..98 => {
                self.refresh_leases();
                match self.rng.choose(&self.leases) {
                    Some(&lease) => Call::KeepAlive { lease },
                    None => Call::Get { key, linearizable: true },
                }
            }
            _ => {
                // Keep recent history, because observers may still need it.
                let kept = if self.quota_bytes.is_some() { space::REVISIONS_KEPT } else { 200 };
                let target = (revision - kept).max(self.compacted);
                self.compacted = target;
                Call::Compact { revision: target }
            }
        }
    }

    /// Returns a value that is unique in this run.
    fn draw_value(&mut self) -> Bytes {
        self.values += 1;
        let mut value = format!("v{}", self.values).into_bytes();
        if self.quota_bytes.is_some() {
            value.resize(space::VALUE_BYTES, b'.');
        } else if self.rng.chance(self.large_values) {
            let len = self.rng.index(LARGE_VALUE_MAX);
            value.resize(len.max(value.len()), b'.');
        }
        value.into()
    }

    fn refresh_leases(&mut self) {
        let records = self.recorder.records.lock();
        let granted = records.iter().rev().take(200).filter_map(|record| match record.outcome {
            Outcome::Granted { lease } => Some(lease),
            _ => None,
        });
        self.leases = granted.take(8).collect();
    }

    // --- convergence ---

    /// Heals the network, resumes and restarts all members, and runs until the cluster converges.
    async fn heal_and_converge(&mut self) -> Result<(), String> {
        self.wires.heal();
        {
            let mut state = self.wires.state.lock();
            (state.loss, state.duplicates) = (0, 0);
        }
        for slot in &mut self.slots {
            (slot.paused_until, slot.stalled.1) = (Duration::ZERO, Duration::ZERO);
        }
        let deadline = self.clock.elapsed() + CONVERGENCE_LIMIT;
        loop {
            for at in 0..self.slots.len() {
                if self.slots[at].process.is_none()
                    && !self.slots[at].is_retired
                    && !self.harmed.contains_key(&at)
                {
                    self.start(at)?;
                }
            }
            for _ in 0..200 {
                self.take_turn()?;
                self.wires.deliver_one();
                self.wires.deliver_one();
                if self.rng.chance(150) {
                    self.advance_time(Duration::from_millis(2)).await;
                }
                self.let_tasks_run().await;
                self.supervise_members()?;
            }
            let is_idle = self.calls.is_empty() && !self.orders.lock().is_busy;
            if is_idle && self.harmed.is_empty() && self.has_converged()? {
                return Ok(());
            }
            if self.clock.elapsed() > deadline {
                return Err(format!(
                    "not converged {CONVERGENCE_LIMIT:?} after everything was healed: {}",
                    self.describe_members()
                ));
            }
        }
    }

    /// Returns whether all members agree on the leader and have applied the same committed entries. Fails if
    /// their keys then differ.
    fn has_converged(&mut self) -> Result<bool, String> {
        let members: Vec<usize> = self.running().into_iter().filter(|&at| self.is_member(at)).collect();
        let servers: Vec<Server> = members.iter().filter_map(|&at| self.server(at).cloned()).collect();
        let Some(first) = servers.first() else { return Ok(false) };
        let raft_status = |server: &Server| {
            (server.raft().leader(), server.raft().applied(), server.raft().committed(), server.raft().term())
        };
        let (leader, applied, committed, _) = raft_status(first);
        let agree = servers.iter().all(|server| raft_status(server) == raft_status(first));
        if leader.is_none() || applied != committed || !agree {
            return Ok(false);
        }
        let mut hashes = Vec::new();
        for server in &servers {
            let hash = mvcc::hash_kv(&server.view(), ReadAt::Latest).map_err(|error| error.to_string())?;
            hashes.push((hash.hash, hash.revision, hash.compact_revision));
        }
        if hashes.windows(2).any(|pair| pair[0] != pair[1]) {
            // As in etcd, the hash of an empty store includes compacted records until they are deleted.
            if servers.iter().all(|server| server.view().key_count() == 0) {
                return Ok(false);
            }
            return Err(format!("members at index {applied} hold different keys: {hashes:?}"));
        }
        Ok(true)
    }

    /// Returns whether a member is still in the cluster, according to the most up-to-date member. A removed
    /// member may never learn of its removal.
    fn is_member(&self, at: usize) -> bool {
        let Some(id) = self.slots[at].id() else { return false };
        self.newest_server().is_some_and(|server| server.cluster().member(id).is_some())
    }

    fn describe_members(&self) -> String {
        let of = |(at, slot): (usize, &Slot)| match &slot.process {
            None => format!("{at}: down"),
            Some(process) => {
                let raft = process.server.raft();
                let members: Vec<String> =
                    process.server.cluster().members().map(|member| member.id.to_string()).collect();
                format!(
                    "{at}: {} of {members:?} leader {:?} term {} committed {} applied {} {:?}",
                    process.server.member_id(),
                    raft.leader(),
                    raft.term(),
                    raft.committed(),
                    raft.applied(),
                    process.server.current_conditions().into_iter().map(|it| it.message).collect::<Vec<_>>()
                )
            }
        };
        let all: Vec<String> = self.slots.iter().enumerate().map(of).collect();
        let orders = self.orders.lock();
        format!("{}; {} calls open, {orders:?}, harmed: {:?}", all.join("; "), self.calls.len(), self.harmed)
    }
}
