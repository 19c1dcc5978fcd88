//! An episode: one cluster from its start to the final checks.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use support::failure::{During, Outcome, fail};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cache::Endpoints;
use crate::cluster::{Cluster, Program, Setup};
use crate::convergence;
use crate::damage::{self, Damager};
use crate::fault::Injector;
use crate::history::{EnoughRecord, FaultRecord, Record, Recorder, RunRecord};
use crate::liar::{Liar, Lie};
use crate::load::{ANCHOR, Client};
use crate::maintenance;
use crate::membership;
use crate::memory::Memory;
use crate::operation::{Micros, Revision, Span};
use crate::options::Quota;
use crate::quota::Filler;
use crate::remedies::Remedies;
use crate::rolling;
use crate::schedule::{Capabilities, Schedule, Selection, Turn};
use crate::watcher::{WatchSpec, Watcher};

/// Time limit for a new cluster to elect a leader.
const START_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for the first write after a fault is healed.
const BACK_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for watchers to reach the final revision.
const WATCH_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for clients and maintenance tasks to stop. Covers their longest request and a pause.
const TASK_LIMIT: Duration = Duration::from_secs(60);
const STOP_LIMIT: Duration = Duration::from_secs(40);
const POLL: Duration = Duration::from_millis(50);

pub struct Plan {
    pub setup: Setup,
    pub course: Course,
    pub selection: Selection,
    pub clients_per_member: usize,
    pub lie: Option<Lie>,
    pub folder: PathBuf,
    /// The command line that repeats this episode.
    pub setting: String,
}

/// The kind of episode.
pub enum Course {
    /// Random faults for this duration.
    Faults(Duration),
    /// A rolling upgrade or downgrade through these programs, in order.
    Roll(Vec<Program>),
    /// This many damages to the files of Kelson's members, one after the other.
    Damage(usize),
}

/// Runs the episode and returns its history.
pub async fn run(plan: Plan, stop: watch::Receiver<bool>) -> Outcome<Vec<Record>> {
    std::fs::create_dir_all(&plan.folder).during(plan.folder.display())?;
    let recorder = Arc::new(Recorder::create(&plan.folder.join("history.jsonl"))?);
    recorder.note(Record::Run(RunRecord {
        seed: plan.setup.seed,
        members: plan.setup.programs.iter().map(|program| program.name.clone()).collect(),
        setting: plan.setting.clone(),
    }));
    let capabilities = Capabilities {
        selection: plan.selection,
        has_proxy: plan.setup.with_proxy,
        has_disks: plan.setup.programs.iter().any(|program| program.uses_libc),
    };
    let Setup { seed, quota, founders, .. } = plan.setup;
    let joiners = founders..plan.setup.programs.len() - 1;
    let cluster = Cluster::start(plan.setup, &plan.folder, Arc::clone(&recorder)).await?;
    wait_ready(&cluster, &stop).await?;
    for slot in joiners {
        if !membership::join(&cluster, slot).await? {
            return recorder.finish();
        }
    }
    let run = Run::begin(seed, cluster, quota, plan.clients_per_member, plan.lie);
    let mut stopping = stop.clone();
    tokio::select! {
        outcome = run_course(run, plan.course, capabilities, &stop) => outcome?,
        _ = stopping.wait_for(|stop| *stop) => return fail("interrupted"),
    }
    recorder.finish()
}

async fn run_course(
    run: Run,
    course: Course,
    capabilities: Capabilities,
    stop: &watch::Receiver<bool>,
) -> Outcome {
    let verifies = matches!(course, Course::Damage(_));
    let state = match course {
        Course::Faults(time) => run.faults(time, capabilities, stop).await?,
        Course::Roll(programs) => run.roll(&programs, stop).await?,
        Course::Damage(count) => run.damage(count).await?,
    };
    let cluster = Arc::clone(&run.cluster);
    match state {
        State::Serving if verifies => run.end().await.and_then(|()| damage::verify(&cluster)),
        State::Serving => run.end().await,
        State::Lost => run.give_up().await,
    }
}

/// Whether the episode can continue.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Serving,
    /// The cluster did not recover from a fault.
    Lost,
}

async fn wait_ready(cluster: &Arc<Cluster>, stop: &watch::Receiver<bool>) -> Outcome {
    let end = Instant::now() + START_LIMIT;
    while Instant::now() < end && !*stop.borrow() {
        let statuses = cluster.statuses().await;
        let ready = statuses.iter().filter(|(_, status)| status.leader != 0).count();
        if ready == cluster.members().len() {
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
    fail(format!("the cluster does not serve within {} s of its start", START_LIMIT.as_secs()))
}

/// A cluster under load.
struct Run {
    seed: u64,
    cluster: Arc<Cluster>,
    memory: Arc<Memory>,
    work: JoinSet<Outcome>,
    watchers: JoinSet<Outcome>,
    enough: watch::Sender<bool>,
    goal: watch::Sender<Option<Revision>>,
    next_client: u32,
}

impl Run {
    fn begin(
        seed: u64,
        cluster: Arc<Cluster>,
        quota: Quota,
        clients_per_member: usize,
        lie: Option<Lie>,
    ) -> Run {
        let memory = Arc::new(Memory::default());
        let liar = Arc::new(Liar::new(lie));
        let (enough, stop) = watch::channel(false);
        let (goal, until) = watch::channel(None);
        let mut watchers = JoinSet::new();
        let members = cluster.members();
        for (id, spec) in watch_specs(members.len()).into_iter().enumerate() {
            let member = members[id % members.len()];
            let watcher = Watcher::new(id as u32, member, spec, seed, &cluster, &liar, until.clone());
            watchers.spawn(watcher.run(WATCH_LIMIT));
        }
        let mut work = JoinSet::new();
        let mut next_client = 0;
        let mut client = || {
            next_client += 1;
            Client::new(next_client, seed, &cluster, &memory, &liar)
        };
        for _ in 0..members.len() * clients_per_member {
            work.spawn(client().run(stop.clone()));
        }
        work.spawn(client().keep_leases(stop.clone()));
        let share = || (Arc::clone(&cluster), Arc::clone(&memory), stop.clone());
        let (its, known, stopped) = share();
        work.spawn(maintenance::compact(next_client + 1, seed, its, known, stopped));
        let (its, known, stopped) = share();
        work.spawn(maintenance::hash(seed, its, known, stopped));
        match quota {
            Quota::Default => work.spawn(maintenance::defragment(seed, Arc::clone(&cluster), stop.clone())),
            Quota::Small => {
                work.spawn(Filler::new(next_client + 2, seed, &cluster, &memory).run(stop.clone()))
            }
        };
        for slot in cluster.slots() {
            work.spawn(maintenance::note_leadership(slot, Arc::clone(&cluster), stop.clone()));
        }
        Run { seed, memory, work, watchers, enough, goal, next_client: next_client + 3, cluster }
    }

    /// Injects faults until `time` is up or the cluster fails to recover.
    async fn faults(
        &self,
        time: Duration,
        capabilities: Capabilities,
        stop: &watch::Receiver<bool>,
    ) -> Outcome<State> {
        let mut schedule = Schedule::new(self.seed, capabilities);
        let mut injector = Injector::new(self.seed, &self.cluster, &self.memory, stop.clone());
        let (end, mut remedies) = (Instant::now() + time, Remedies::default());
        let counts_remedies = capabilities.selection == Selection::Sick;
        while Instant::now() < end {
            if self.turn(&mut injector, &schedule.next_turn()).await? == State::Lost {
                return Ok(State::Lost);
            }
            if counts_remedies {
                remedies.sample(&self.cluster);
            }
        }
        if counts_remedies {
            println!("  {}", remedies.summary());
        }
        Ok(State::Serving)
    }

    /// Switches the members, one by one, to each of the programs.
    async fn roll(&self, programs: &[Program], stop: &watch::Receiver<bool>) -> Outcome<State> {
        let mut injector = Injector::new(self.seed, &self.cluster, &self.memory, stop.clone());
        let members = self.cluster.members().len();
        for turn in rolling::turns(programs, members) {
            if self.turn(&mut injector, &turn).await? == State::Lost {
                return Ok(State::Lost);
            }
        }
        tokio::time::sleep(rolling::QUIET).await;
        Ok(State::Serving)
    }

    /// Damages members until `count` damages are cured, or one is not. A harmless damage does not count.
    async fn damage(&self, count: usize) -> Outcome<State> {
        let mut damager = Damager::new(self.seed, &self.cluster, &self.memory).await?;
        for _ in 0..3 * count + 3 {
            let Some(FaultRecord { kind, detail, from, healed }) = damager.next().await? else {
                return Ok(State::Lost);
            };
            let (at, took) = (from as f64 / 1e6, (healed - from) as f64 / 1e6);
            println!("  {at:>6.1} s  {kind:<28} whole after {took:.2} s  ({detail})");
            if damager.cured == count {
                return Ok(State::Serving);
            }
        }
        fail(format!("only {} damages needed a cure, and the others were harmless", damager.cured))
    }

    async fn turn(&self, injector: &mut Injector, turn: &Turn) -> Outcome<State> {
        tokio::time::sleep(turn.quiet).await;
        let (looked_at, _) = self.writes_since(0, Micros::MAX);
        let played = injector.inject(turn).await?;
        let back = self.wait_write(looked_at, played.healed).await;
        self.report_recovery(&played, back);
        Ok(if back.is_none() { State::Lost } else { State::Serving })
    }

    fn report_recovery(&self, played: &FaultRecord, back: Option<Micros>) {
        let FaultRecord { kind, detail, from, healed } = played;
        let at = *from as f64 / 1e6;
        let recovery = match back {
            Some(back) => format!("a write {:.2} s after", back.saturating_sub(*healed) as f64 / 1e6),
            None => "no write after".to_owned(),
        };
        println!("  {at:>6.1} s  {kind:<28} {recovery}  ({detail})");
        if back.is_none() {
            let what = format!("{kind} ({detail}): no write within {} s of healing", BACK_LIMIT.as_secs());
            self.cluster.recorder.violation("it comes back", None, what);
        }
    }

    /// Waits for a write sent after `healed` and returns when it was acknowledged, or `None` on timeout.
    async fn wait_write(&self, mut looked_at: usize, healed: Micros) -> Option<Micros> {
        let end = Instant::now() + BACK_LIMIT;
        while Instant::now() < end {
            let (next, first) = self.writes_since(looked_at, healed);
            if first.is_some() {
                return first;
            }
            looked_at = next;
            tokio::time::sleep(POLL).await;
        }
        None
    }

    fn writes_since(&self, from: usize, called: Micros) -> (usize, Option<Micros>) {
        let mut first: Option<Micros> = None;
        let next = self.cluster.recorder.since(from, |record| {
            let Record::Operation(operation) = record else { return };
            let is_late = operation.called >= called;
            if is_late && operation.call.may_write() && operation.answered().is_some() {
                first = Some(first.map_or(operation.finished, |first| first.min(operation.finished)));
            }
        });
        (next, first)
    }

    async fn end(mut self) -> Outcome {
        self.stop_workload();
        join(&mut self.work, "clients").await?;
        let Some(revision) = convergence::check(&self.cluster, self.next_client).await? else {
            return Ok(());
        };
        self.goal.send_replace(Some(revision));
        join(&mut self.watchers, "watchers").await?;
        for slot in self.cluster.members() {
            if let Err(error) = self.cluster.stop(slot, STOP_LIMIT).await {
                self.cluster.recorder.violation("members stop", Some(slot), error.to_string());
            }
        }
        Ok(())
    }

    fn stop_workload(&self) {
        let at = self.cluster.recorder.now();
        self.cluster.recorder.note(Record::Enough(EnoughRecord { at }));
        self.enough.send_replace(true);
    }

    /// Stops the workload without the final checks. The history so far can still be checked.
    async fn give_up(mut self) -> Outcome {
        self.stop_workload();
        join(&mut self.work, "clients").await
    }
}

async fn join(tasks: &mut JoinSet<Outcome>, what: &str) -> Outcome {
    let all = async {
        while let Some(ended) = tasks.join_next().await {
            ended.during(what)??;
        }
        Ok(())
    };
    match tokio::time::timeout(TASK_LIMIT.max(WATCH_LIMIT * 2), all).await {
        Ok(outcome) => outcome,
        Err(_) => fail(format!("the {what} do not end")),
    }
}

/// Returns one watch of the whole keyspace per member, some narrower ones, and those that fill caches.
fn watch_specs(members: usize) -> Vec<WatchSpec> {
    let everything = (0..members).map(|index| WatchSpec {
        span: Span::everything(),
        start_revision: 1,
        prev_kv: index % 2 == 0,
        deletes: true,
        asks: index % 3 != 2,
        cache: None,
    });
    let part = |span, start_revision, deletes| WatchSpec {
        span,
        start_revision,
        prev_kv: true,
        deletes,
        asks: true,
        cache: None,
    };
    let cache = |prefix, endpoints| WatchSpec {
        asks: false,
        cache: Some(endpoints),
        ..part(Span::prefix(prefix), 1, true)
    };
    let parts = [
        part(Span { key: "k/2".to_owned(), end: "k/5".to_owned() }, 1, true),
        part(Span::one("k/1"), 0, true),
        part(Span::prefix("k/"), 0, false),
        part(Span::one(ANCHOR), 0, true),
        // Nearly every revision has an event for the first cache. The others mostly need a notification.
        cache("k/", Endpoints::One),
        cache("k/1", Endpoints::One),
        cache("k/2", Endpoints::Two),
    ];
    everything.chain(parts).collect()
}
