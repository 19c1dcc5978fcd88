//! Damages the files of one Kelson member at a time, and checks that the member is repaired without a command.
//!
//! After the damage, the harness only acts as a supervisor: it starts a process that has ended.

mod files;
pub mod tally;

use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use proto::etcdserverpb::{AuthRoleAddRequest, MoveLeaderRequest};
use support::failure::{OrFail, Outcome, ensure, fail};
use support::image::Image;
use support::member::sum_of_metric;
use support::process::{self, Signal};
use support::random::Rng;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};

use self::files::{Files, Kind};
use self::tally::Cure;
use crate::cluster::Cluster;
use crate::history::{DamageRecord, FaultRecord, Record};
use crate::maintenance::hash_at;
use crate::memory::Memory;

pub const PROPERTY: &str = "damage heals";

/// Time limit for each step. Generous, for slow machines.
const LIMIT: Duration = Duration::from_secs(180);
const CALL_LIMIT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);
/// The steps of a repair are short, so the log is read this often while a kill waits for one.
const KILL_POLL: Duration = Duration::from_millis(3);
/// Lets a frozen process finish its system calls.
const FREEZE_PAUSE: Duration = Duration::from_millis(50);
/// A running member may exit once for its damage, and once more at a later step. More exits are a loop.
const EXITS_MAX: usize = 2;
/// Roles with long names fill several pages that the workload never touches.
const ROLES: usize = 16;
const ROLE_NAME_BYTES: usize = 500;
/// Parts of the log lines at which a repairing member may be killed.
const STEPS: [&str; 5] = [
    "asking the leader to hand over",
    "a leader was elected without this member",
    "restarting in the same process",
    "moved the damaged files aside",
    "applying snapshot",
];

/// The state of the member's process at the time of the damage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Process {
    Running,
    Stopped,
    Killed,
}

pub struct Damager {
    cluster: Arc<Cluster>,
    memory: Arc<Memory>,
    rng: Rng,
    deck: Vec<Kind>,
    /// The members whose log begins at a snapshot, so that it cannot rebuild the database file.
    with_short_log: BTreeSet<usize>,
    /// The number of damages that were cured.
    pub cured: usize,
}

impl Damager {
    pub async fn new(seed: u64, cluster: &Arc<Cluster>, memory: &Arc<Memory>) -> Outcome<Damager> {
        let mut damager = Damager {
            cluster: Arc::clone(cluster),
            memory: Arc::clone(memory),
            rng: Rng::new(seed ^ 0xDA),
            deck: Vec::new(),
            with_short_log: BTreeSet::new(),
            cured: 0,
        };
        for _ in 0..ROLES {
            let end = Instant::now() + LIMIT;
            while !damager.add_role(0, CALL_LIMIT).await? {
                ensure!(Instant::now() < end, "the cluster accepts no roles");
            }
        }
        Ok(damager)
    }

    /// Damages a member, and waits until it is whole again. Returns `None` after recording a finding.
    pub async fn next(&mut self) -> Outcome<Option<FaultRecord>> {
        let cluster = Arc::clone(&self.cluster);
        let slot = self.rng.pick(&kelson_members(&cluster));
        let kind = self.deal(slot);
        let mut record =
            FaultRecord { kind: kind.name(), detail: format!("member {slot}"), from: 0, healed: 0 };
        cluster.supervise(slot, true);
        let outcome = self.damage(slot, kind, &mut record).await;
        cluster.supervise(slot, false);
        if let Err(error) = outcome {
            cluster.recorder.violation(
                PROPERTY,
                Some(slot),
                format!("{} ({}): {error}", record.kind, record.detail),
            );
            return Ok(None);
        }
        record.healed = cluster.recorder.now();
        cluster.recorder.note(Record::Fault(record.clone()));
        Ok(Some(record))
    }

    /// Draws each kind once before repeating any. A member with a complete log usually loses that log first.
    fn deal(&mut self, slot: usize) -> Kind {
        if self.deck.is_empty() {
            self.deck = Kind::DECK.to_vec();
        }
        let takes_any = self.with_short_log.contains(&slot) || self.rng.one_in(4);
        let preferred: Vec<usize> =
            (0..self.deck.len()).filter(|index| takes_any || !self.deck[*index].spares_log()).collect();
        let index = self.rng.choose(&preferred).copied().unwrap_or_else(|| self.rng.index(self.deck.len()));
        self.deck.swap_remove(index)
    }

    async fn damage(&mut self, slot: usize, kind: Kind, record: &mut FaultRecord) -> Outcome {
        let cluster = Arc::clone(&self.cluster);
        let id = self.id_of(slot).await?;
        // Without this file, the member may be repaired more than twice a day.
        fs::remove_file(cluster.data_dir(slot)?.join("member/repairs")).ok();
        let leader = if self.rng.one_in(3) { slot } else { self.rng.pick(&cluster.members()) };
        self.make_leader(leader).await?;
        let running = if kind.suits_running_member() { 2 } else { 0 };
        let process =
            self.rng.weighted(&[(running, Process::Running), (1, Process::Stopped), (1, Process::Killed)]);
        let kill_at = self.rng.one_in(3).then(|| self.rng.pick(&STEPS));
        let mut circumstances =
            vec![if process == Process::Running { "while running" } else { "while down" }];
        circumstances.extend((leader == slot).then_some("as the leader"));
        circumstances.extend(cluster.is_named_alone(slot).then_some("its flags list only itself"));

        let log_start = cluster.log_len(slot)?;
        record.from = cluster.recorder.now();
        let Some(place) = self.change_files(slot, kind, process).await? else { return Ok(()) };
        record.detail += &format!(", {place}, {}", circumstances.join(", "));
        let (cure, was_killed) = self.wait_for_cure(slot, log_start, kill_at).await?;
        record.detail += &cure.map_or(": it was harmless".to_owned(), |cure| format!(": cured by {cure:?}"));
        circumstances.extend(was_killed.then_some("killed during the repair"));
        let is_refilled = matches!(cure, Some(Cure::Snapshot | Cure::Entries));
        if is_refilled && cluster.leader().await.is_some_and(|leader| cluster.program(leader).is_go()) {
            circumstances.push("refilled by Go");
        }

        ensure!(self.id_of(slot).await? == id, "the member has another id");
        self.compare_hashes().await?;
        // Only a member that votes again takes part in an election.
        self.make_leader(slot).await?;
        let Some(cure) = cure else { return Ok(()) };
        if cure == Cure::Snapshot {
            self.with_short_log.insert(slot);
        }
        self.cured += 1;
        let circumstances = circumstances.into_iter().map(str::to_owned).collect();
        cluster.recorder.note(Record::Damage(DamageRecord { kind: kind.name(), circumstances, cure }));
        Ok(())
    }

    /// Damages the files, and lets the member run. Returns the place of the damage, if the files have one.
    async fn change_files(&mut self, slot: usize, kind: Kind, process: Process) -> Outcome<Option<String>> {
        let (cluster, data_dir) = (Arc::clone(&self.cluster), self.cluster.data_dir(slot)?);
        let earlier = Image::database(&data_dir)?;
        // The member's files must be well past the copy, and hold more than a repair has left in them.
        self.wait_for_writes(40).await?;
        match process {
            Process::Running => {
                cluster.signal(slot, Signal::STOP)?;
                sleep(FREEZE_PAUSE).await;
            }
            Process::Stopped => cluster.stop(slot, LIMIT).await?,
            Process::Killed => cluster.kill(slot).await?,
        }
        let files = Files { data_dir: &data_dir, is_running: process == Process::Running, earlier };
        let place = files.damage(kind, &mut self.rng)?;
        if process == Process::Running {
            cluster.signal(slot, Signal::CONT)?;
            // This write may need the damaged page before the scrubber finds it.
            if self.rng.one_in(2) {
                self.add_role(slot, Duration::from_millis(500)).await?;
            }
        } else {
            if self.rng.one_in(2) {
                self.wait_for_writes(20).await?;
            }
            cluster.run(slot)?;
        }
        Ok(place)
    }

    /// Supervises the member until it is ready and its files are known to be sound. Kills it once if it logs `kill_at`.
    /// Returns the cure and whether the member was killed. A damaged page that became free needs no cure.
    async fn wait_for_cure(
        &self,
        slot: usize,
        log_start: u64,
        mut kill_at: Option<&str>,
    ) -> Outcome<(Option<Cure>, bool)> {
        let cluster = &self.cluster;
        let (end, mut next_probe) = (Instant::now() + LIMIT, Instant::now());
        let (mut exits, mut was_killed, mut scrubs) = (0, false, BTreeSet::new());
        loop {
            let log = cluster.log_from(slot, log_start)?;
            let tail = || log.lines().rev().take(8).collect::<Vec<_>>().join("\n");
            ensure!(!log.contains("panicked"), "the member panicked; its log, last line first:\n{}", tail());
            let is_late = Instant::now() > end || exits > EXITS_MAX;
            ensure!(!is_late, "not repaired after {exits} exits; its log, last line first:\n{}", tail());
            if kill_at.take_if(|step| log.contains(*step)).is_some() && Cure::in_log(&log).is_none() {
                cluster.kill(slot).await?;
                cluster.run(slot)?;
                was_killed = true;
            } else if !cluster.is_running(slot) {
                exits += 1;
                cluster.run(slot)?;
            } else if Instant::now() >= next_probe {
                next_probe = Instant::now() + POLL;
                let scrub = self.last_scrub_if_whole(slot);
                let cure = Cure::in_log(&cluster.log_from(slot, log_start)?);
                match scrub {
                    Some(_) if matches!(cure, Some(Cure::Snapshot | Cure::Entries)) => {
                        return Ok((cure, was_killed));
                    }
                    Some(finished) => scrubs.extend([finished]),
                    None => scrubs.clear(),
                }
                // The first of these scrubs may have ended before the damage, and the second may have begun before it.
                if scrubs.len() >= if cure.is_some() { 2 } else { 3 } {
                    return Ok((cure, was_killed));
                }
            }
            sleep(if kill_at.is_some() { KILL_POLL } else { POLL }).await;
        }
    }

    /// Returns the time of the member's last scrub, if it is ready and shows neither damage nor a repair.
    fn last_scrub_if_whole(&self, slot: usize) -> Option<u64> {
        self.cluster.page(slot, "/readyz").ok()?;
        let metrics = self.cluster.page(slot, "/metrics").ok()?;
        let shows = |kind: &str| sum_of_metric(&metrics, "kelson_condition", &[&format!("{kind:?}")]) > 0.0;
        let finished = sum_of_metric(&metrics, "kelson_scrub_last_finished_timestamp_seconds", &[]);
        (!["Repairing", "Damage", "DamagedLog"].into_iter().any(shows)).then_some(finished as u64)
    }

    /// Records the hashes of all members at one revision. The history's checker compares them.
    async fn compare_hashes(&self) -> Outcome {
        let (cluster, members) = (&self.cluster, self.cluster.members().len());
        until("all members to give their hash", async || {
            Ok((hash_at(cluster, self.memory.revision()).await? == members).then_some(()))
        })
        .await
    }

    async fn id_of(&self, slot: usize) -> Outcome<u64> {
        let id = async || Ok(self.cluster.status(slot).await.and_then(|it| Some(it.header?.member_id)));
        until("the member's status", id).await
    }

    async fn make_leader(&self, slot: usize) -> Outcome {
        let (cluster, target_id) = (&self.cluster, self.id_of(slot).await?);
        until(&format!("member {slot} to lead"), async || {
            let leader = cluster.leader().await;
            if let Some(leader) = leader.filter(|leader| *leader != slot) {
                let client = cluster.client(leader)?.with_timeout(CALL_LIMIT);
                client.move_leader(MoveLeaderRequest { target_id }).await.ok();
            }
            Ok((leader == Some(slot)).then_some(()))
        })
        .await
    }

    async fn wait_for_writes(&self, count: i64) -> Outcome {
        let goal = self.memory.revision() + count;
        until("writes", async || Ok((self.memory.revision() >= goal).then_some(()))).await
    }

    /// Adds a role through the member in `slot`. Returns whether that is known to have succeeded.
    async fn add_role(&mut self, slot: usize, limit: Duration) -> Outcome<bool> {
        let name = format!("{:016x}-{}", self.rng.draw(), "r".repeat(ROLE_NAME_BYTES));
        let client = self.cluster.client(slot)?.with_timeout(limit);
        Ok(client.role_add(AuthRoleAddRequest { name }).await.is_ok())
    }
}

/// Runs `etcdutl verify` on the directory of each Kelson member, which must be stopped.
pub fn verify(cluster: &Cluster) -> Outcome {
    for slot in kelson_members(cluster) {
        let etcd = cluster.program(slot).path;
        let mut command = std::process::Command::new(etcd.parent().or_fail("no folder")?.join("etcdutl"));
        command.args(["verify", "--data-dir"]).arg(cluster.data_dir(slot)?);
        if let Err(error) = block_in_place(|| process::output(&mut command)) {
            cluster.recorder.violation(PROPERTY, Some(slot), format!("etcdutl verify: {error}"));
        }
    }
    Ok(())
}

fn kelson_members(cluster: &Cluster) -> Vec<usize> {
    cluster.members().into_iter().filter(|slot| !cluster.program(*slot).is_go()).collect()
}

/// Calls `check` until it returns a value, for at most [`LIMIT`].
async fn until<T>(goal: &str, mut check: impl AsyncFnMut() -> Outcome<Option<T>>) -> Outcome<T> {
    let end = Instant::now() + LIMIT;
    while Instant::now() < end {
        if let Some(value) = check().await? {
            return Ok(value);
        }
        sleep(POLL / 4).await;
    }
    fail(format!("waited {} s for {goal}", LIMIT.as_secs()))
}
