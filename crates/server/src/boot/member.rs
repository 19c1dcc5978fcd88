//! Assembles a member, and starts and stops its threads.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Once};
use std::thread::{self, JoinHandle};

use arc_swap::{ArcSwap, ArcSwapOption};
use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use golang::number::human_bytes;
use mvcc::watch::{Hub, HubConfig};
use parking_lot::Mutex;
use proto::version::RELEASE;
use raft::{Index, Term};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::background::{Background, InlineWorkers, WorkerThreads};
use crate::boot::{BootError, Booted};
use crate::config::Config;
use crate::requests::server::Server;
use crate::stages::apply::ApplyStage;
use crate::stages::backend::{BackendStage, Queues};
use crate::stages::log::LogStage;
use crate::stages::raft::RaftStage;
use crate::stages::watch_history::WatchHistoryStage;
use crate::state::conditions::Conditions;
use crate::state::environment::Environment;
use crate::state::inlet::{Flow, Inlet, TakesTurns};
use crate::state::inputs::{ApplyInput, BackendInput, Batch, LogInput, RaftInput, WatchHistoryInput};
use crate::state::kept_log::KeptLog;
use crate::state::lessor::SharedLessor;
use crate::state::log_health::LogHealth;
use crate::state::lost_data::Origin;
use crate::state::metrics::Metrics;
use crate::state::passwords::Passwords;
use crate::state::progress::{FileProgress, RaftProgress};
use crate::state::read_waiters::{ApplyWaiters, ReadQueue};
use crate::state::repair::RepairState;
use crate::state::request_id::RequestIds;
use crate::state::shared::{Accounts, Consensus, Files, InFlight, Local, Shared, StopReason, Store};
use crate::state::slow_syncs::SlowSyncs;
use crate::state::space::Space;
use crate::state::tokens::Tokens;
use crate::state::usage::Usage;
use crate::state::waiters::Waiters;
use crate::tasks;

/// Capacity of the batch queue from apply to backend. If it is full, the apply stage blocks and proposals
/// back up. The slots are allocated up front, so the batches are boxed.
const BATCH_QUEUE: usize = 8_192;

/// A member and its threads. Dropping it without [`Member::stop`] leaves the directory as a crash would.
pub struct Member {
    pub server: Server,
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    to_log: Inlet<LogInput>,
    to_apply: Inlet<ApplyInput>,
    to_watch_history: Sender<WatchHistoryInput>,
    tasks: JoinSet<()>,
    workers: WorkerThreads,
}

/// The stages and workers of a member without threads. The simulator runs their turns in an order of its choice.
pub struct Stages {
    pub(super) shared: Arc<Shared>,
    workers: InlineWorkers,
    pub(super) raft: RaftStage,
    log: LogStage,
    apply: ApplyStage,
    backend: BackendStage,
    watch_history: WatchHistoryStage,
    to_log: Inlet<LogInput>,
    to_apply: Inlet<ApplyInput>,
    to_watch_history: Sender<WatchHistoryInput>,
}

/// One of [`Stages`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Raft,
    Log,
    Apply,
    Backend,
    WatchHistory,
}

impl Stage {
    pub const ALL: [Stage; 5] = [Stage::Raft, Stage::Log, Stage::Apply, Stage::Backend, Stage::WatchHistory];
}

impl Stages {
    /// Reads the data directory and assembles a member that starts no thread: a background job runs within the
    /// turn that starts it. Blocks for a time that grows with the database file.
    pub fn assemble(
        config: Config,
        environment: Environment,
        runtime: &Handle,
    ) -> Result<(Server, Stages), BootError> {
        let (server, mut stages) = Stages::assemble_with(config, environment, Background::Inline, runtime)?;
        stages.workers = InlineWorkers::new(tasks::workers(&stages.shared));
        Ok((server, stages))
    }

    fn assemble_with(
        config: Config,
        environment: Environment,
        background: Background,
        runtime: &Handle,
    ) -> Result<(Server, Stages), BootError> {
        let mut booted = super::boot(&config, &environment, runtime)?;
        // These queues need no bound: proposals and peer messages are limited before they are queued, and
        // other inputs come once per batch, read round or write.
        let (to_raft, raft_inputs) = inlet();
        let (to_log, log_inputs) = inlet();
        let (to_apply, apply_inputs) = inlet();
        let (batches_to_backend, batches) = bounded(BATCH_QUEUE);
        let (to_backend, backend_inputs) = unbounded();
        let (to_watch_history, watch_history_inputs) = bounded(1);
        let shared = share(
            config,
            environment,
            background,
            &mut booted,
            Inlets {
                to_raft: to_raft.clone(),
                batches_to_backend,
                to_backend,
                to_watch_history: to_watch_history.clone(),
            },
        );
        let shared = Arc::new(shared);
        let Booted { db, db_path, wal, node, state, unfinished_compaction, start, .. } = booted;
        let queues = Queues { batches, inputs: backend_inputs, to_log: to_log.clone() };
        let stages = Stages {
            shared: shared.clone(),
            workers: InlineWorkers::default(),
            backend: BackendStage::new(db, db_path, &shared, queues, unfinished_compaction),
            log: LogStage::new(wal, &shared, log_inputs, to_raft.clone(), to_apply.clone()),
            apply: ApplyStage::new(state, shared.clone(), apply_inputs, to_raft, runtime.clone(), start),
            raft: RaftStage::new(node, &shared, raft_inputs, to_log.clone(), to_apply.clone()),
            watch_history: WatchHistoryStage::new(&shared, watch_history_inputs),
            to_log,
            to_apply,
            to_watch_history,
        };
        log_start(&shared);
        let server = Server::new(shared.clone());
        for member in server.cluster().members() {
            shared.local.note_peer(member);
        }
        Ok((server, stages))
    }

    /// Initialises the stages. Call this before the first turn.
    pub fn begin(&mut self) {
        self.raft.begin();
    }

    /// Spawns the member's tasks. Dropping the set aborts them.
    pub fn start_tasks(&self, runtime: &Handle) -> JoinSet<()> {
        tasks::spawn(&Server::new(self.shared.clone()), &self.shared, runtime)
    }

    /// Runs one turn of each background worker that is due by the member's clock.
    pub fn turn_workers(&mut self) {
        self.workers.turn(self.shared.local.clock.elapsed());
    }

    /// Makes the next read of each page check it again, which otherwise happens once a second.
    pub fn expire_page_checks(&self) {
        self.shared.local.page_checks.expire();
    }

    /// Runs one turn of `stage` without waiting for input. Returns `false` if the stage has stopped.
    pub fn turn(&mut self, stage: Stage) -> bool {
        let flow = match stage {
            Stage::Raft => self.raft.turn(),
            Stage::Log => self.log.turn(),
            Stage::Apply => self.apply.turn(),
            Stage::Backend => self.backend.turn(None),
            Stage::WatchHistory => self.watch_history.turn(),
        };
        flow == Flow::Continue
    }
}

impl Member {
    /// Reads the data directory and starts the threads and tasks. Blocks for a time that grows with the
    /// database file. Await [`Member::ready`] before serving requests.
    pub fn start(config: Config, environment: Environment, runtime: &Handle) -> Result<Member, BootError> {
        let (server, stages) = Stages::assemble_with(config, environment, Background::Threads, runtime)?;
        if server.config().initial_corrupt_check && server.raft().applied() > Index::ZERO {
            let check = tasks::corruption::check_at_start(&server, &stages.shared.local);
            runtime.block_on(check).map_err(BootError::Corrupt)?;
        }
        let Stages {
            shared,
            mut raft,
            log,
            apply,
            backend,
            watch_history,
            to_log,
            to_apply,
            to_watch_history,
            ..
        } = stages;
        let (raft_turns, log_turns, apply_turns) =
            (shared.consensus.to_raft.clone(), to_log.clone(), to_apply.clone());
        let threads = vec![
            spawn("backend", move || backend.run())?,
            spawn("log", move || log_turns.run(log))?,
            spawn("apply", move || apply_turns.run(apply))?,
            spawn("raft", move || {
                raft.begin();
                raft_turns.run(raft);
            })?,
            spawn("watch-history", move || watch_history.run())?,
        ];
        let mut workers = WorkerThreads::default();
        for worker in tasks::workers(&shared) {
            let action = format!("start thread {}", worker.name());
            workers.start(worker).map_err(|error| BootError::Io { action, error })?;
        }
        let tasks = tasks::spawn(&server, &shared, runtime);
        Ok(Member { server, shared, threads, to_log, to_apply, to_watch_history, tasks, workers })
    }

    /// Waits until this member has published its attributes and the cluster version is decided. Returns early
    /// if the member stops; check [`Server::stopping`].
    pub async fn ready(&self) {
        self.server.become_ready().await;
    }

    /// Stops the stages in pipeline order, so that all acknowledged writes reach the database file. Blocks
    /// until their threads have ended.
    pub fn stop(mut self) {
        let shared = &self.shared;
        shared.local.stop_with(StopReason::Asked);
        self.tasks.abort_all();
        drop(std::mem::take(&mut self.workers));
        // Join each stage before stopping the next, so that the next stage still processes the last output of
        // the stage before it.
        shared.consensus.to_raft.send(RaftInput::Stop).ok();
        self.join("raft");
        self.to_log.send(LogInput::Stop).ok();
        self.join("log");
        self.to_apply.send(ApplyInput::Stop).ok();
        self.join("apply");
        drop_waiters(&self.shared);
        self.shared.files.to_backend.send(BackendInput::Stop).ok();
        self.join("backend");
        self.to_watch_history.send(WatchHistoryInput::Stop).ok();
        self.join("watch-history");
    }

    fn join(&mut self, name: &str) {
        let at = self.threads.iter().position(|thread| thread.thread().name() == Some(name));
        let thread = self.threads.swap_remove(at.expect("every thread is joined once"));
        if thread.join().is_err() {
            tracing::error!(thread = name, "a thread ended by a panic");
        }
    }
}

fn log_start(shared: &Shared) {
    let (cluster_id, local_member_id) = (shared.local.cluster_id, shared.local.member_id);
    let cluster = shared.consensus.cluster.load();
    for member in cluster.members() {
        tracing::info!(
            %cluster_id,
            %local_member_id,
            recovered_remote_peer_id = %member.id,
            recovered_remote_peer_urls = ?member.peer_urls,
            recovered_remote_peer_is_learner = member.is_learner,
            "recovered/added member from store"
        );
    }
    let cluster_version = cluster.version().map(|version| version.major_minor());
    if cluster_version.is_some() {
        tracing::info!(cluster_version, "set cluster version from store");
        tracing::info!(cluster_version, "enabled capabilities for version");
    }
    if let Some(quota) = shared.local.config.quota().map(i64::unsigned_abs) {
        let default = if shared.local.config.quota_backend_bytes == 0 { " with default value" } else { "" };
        tracing::info!(
            quota_name = "v3-applier",
            quota_size_bytes = quota,
            quota_size = human_bytes(quota),
            "enabled backend quota{default}"
        );
    }
    tracing::info!(
        %local_member_id,
        local_server_version = RELEASE,
        %cluster_id,
        cluster_version = cluster_version.as_deref().unwrap_or("to_be_decided"),
        "starting etcd server"
    );
}

fn drop_waiters(shared: &Shared) {
    shared.in_flight.waiters.clear();
    shared.in_flight.apply_waiters.clear();
    // These reads were queued after the last turn of the raft stage.
    drop(shared.in_flight.reads.take());
}

fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, BootError> {
    let thread = thread::Builder::new().name(name.to_owned()).spawn(run);
    thread.map_err(|error| BootError::Io { action: format!("start thread {name}"), error })
}

fn inlet<I>() -> (Inlet<I>, Receiver<I>) {
    let (sender, receiver) = unbounded();
    (Inlet::new(sender), receiver)
}

/// The senders that go into the shared state.
struct Inlets {
    to_raft: Inlet<RaftInput>,
    batches_to_backend: Sender<Box<Batch>>,
    to_backend: Sender<BackendInput>,
    to_watch_history: Sender<WatchHistoryInput>,
}

fn share(
    config: Config,
    environment: Environment,
    background: Background,
    booted: &mut Booted,
    inlets: Inlets,
) -> Shared {
    let Environment { disk, network, metrics, clock, log: _ } = environment;
    let Inlets { to_raft, batches_to_backend, to_backend, to_watch_history } = inlets;
    let views = booted.state.store.cell().clone();
    // One queued wake-up is enough, because the watch history stage works until no watcher needs history.
    let wake = move || {
        to_watch_history.try_send(WatchHistoryInput::CatchUp).ok();
    };
    let hub = Hub::new(HubConfig::default(), booted.state.store.revision(), wake);
    let raft = RaftProgress::default();
    let applied = booted.applied();
    raft.set_applied(applied.index, applied.term);
    raft.set_synced(applied.index);
    raft.set_committed(booted.hard_state.commit);
    raft.set_term(booted.hard_state.term);
    let member_id = booted.member_id;
    let lessor = booted.lessor.take().expect("the lessor is taken once");
    set_identity_metrics(&metrics, &config, booted);
    let accounts = Accounts {
        auth: ArcSwap::from_pointee(booted.state.auth.clone()),
        tokens: Tokens::new(&config.auth_token),
        passwords: Passwords::new(),
    };
    let in_flight = InFlight {
        request_ids: RequestIds::new(member_id, clock.unix_time().as_millis() as u64),
        waiters: Waiters::default(),
        snapshot_begun: AtomicU64::new(0),
        reads: ReadQueue::default(),
        apply_waiters: ApplyWaiters::default(),
    };
    let store = Store {
        views,
        hub,
        lessor: SharedLessor::new(lessor),
        alarms: ArcSwap::from_pointee(booted.state.alarms.clone()),
        compaction_hashes: Mutex::default(),
        usage: Usage::default(),
    };
    let files = Files {
        database: FileProgress::default(),
        open_database: ArcSwapOption::empty(),
        storage_version: ArcSwapOption::new(booted.storage_version.map(Arc::new)),
        space: Space::new(&config),
        no_space_alarm_wanted: watch::Sender::new(false),
        log_syncs: SlowSyncs::new(clock.clone(), config.heartbeat_interval),
        log_health: LogHealth::default(),
        kept_log: KeptLog::default(),
        archive: ArcSwapOption::empty(),
        database_syncs: SlowSyncs::new(clock.clone(), config.heartbeat_interval),
        batches_to_backend,
        to_backend,
    };
    let is_newcomer =
        config.auto_repair && booted.origin == Origin::EmptyDirectory && booted.hard_state.term == Term(1);
    let local = Arc::new(Local {
        page_checks: Default::default(),
        conditions: Conditions::new(clock.clone(), metrics.server.condition.clone()),
        config,
        member_id,
        cluster_id: booted.cluster_id,
        origin: booted.origin,
        is_newcomer,
        clock,
        disk: booted.disk.clone(),
        repair: RepairState::new(disk, booted.repair.take()),
        network,
        background,
        metrics,
        file_health: watch::Sender::default(),
        suspicion_bell: Default::default(),
        stop: watch::Sender::new(None),
        loss_reported: Once::new(),
    });
    Shared {
        consensus: Arc::new(Consensus::new(local.clone(), booted.state.cluster.clone(), raft, to_raft)),
        local,
        in_flight: Arc::new(in_flight),
        store: Arc::new(store),
        accounts,
        files: Arc::new(files),
    }
}

fn set_identity_metrics(metrics: &Metrics, config: &Config, booted: &Booted) {
    let server = &metrics.server;
    let id = booted.member_id.to_string();
    server.id.with_label_values(&[&id]).set(1);
    server.version.with_label_values(&[RELEASE]).set(1);
    server.quota_backend_bytes.set(config.quota().unwrap_or(config.quota_backend_bytes));
    server.auth_revision.set(booted.state.auth.revision() as i64);
    if let Some(version) = booted.state.cluster.version() {
        server.cluster_version.with_label_values(&[&version.major_minor()]).set(1);
    }
}
