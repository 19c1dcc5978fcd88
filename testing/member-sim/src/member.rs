//! A simulated member: a disk that survives restarts, and a process that can crash.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use disk::MemDisk;
use membership::MemberId;
use mvcc::watch::{CancelReason, Filters, Output, Stream, WatchSpec, WatchStart};
use server::{BootError, Clock, ClusterState, Config, Environment, Metrics, Server, Stage, Stages};
use support::random::Rng;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::network::Wires;
use crate::progress::Coped;

/// Small limits, so that a run rotates and purges WAL segments and sends snapshots.
pub const LOG: wal::Options = wal::Options { segment_bytes: 16 << 10, zero_ahead_bytes: 512 };
const SNAPSHOT_COUNT: u64 = 100;
const CATCHUP_ENTRIES: u64 = 50;
/// Short enough that the scrubber often finds damage before a start does.
const SCRUB_INTERVAL: Duration = Duration::from_secs(5);

/// A member's configuration, disk and injected faults, whether or not it is running.
pub struct Slot {
    pub url: String,
    pub config: Config,
    pub disk: MemDisk,
    pub process: Option<Process>,
    /// The id with which the member last ran.
    pub last_id: Option<MemberId>,
    /// The process is paused and takes no turns until this time.
    pub paused_until: Duration,
    /// This stage takes no turns until this time, as if it were overloaded or its disk had stalled.
    pub stalled: (Stage, Duration),
    /// Whether the member has been removed from the cluster.
    pub is_retired: bool,
    /// Whether a disk fault is armed, in which case the member is expected to stop.
    pub disk_fails: bool,
    /// The counts of all processes that have ended.
    pub coped: Coped,
}

/// A running member.
pub struct Process {
    pub server: Server,
    stages: Stages,
    /// The stages that have stopped. Their threads would have ended.
    ended: Vec<Stage>,
    tasks: JoinSet<()>,
    /// A watcher on all keys.
    observer: Stream,
}

pub fn url(number: usize) -> String {
    format!("http://127.0.0.1:{}", 20_000 + number)
}

impl Slot {
    pub fn new(number: usize, initial: &[usize], state: ClusterState, quota_bytes: Option<i64>) -> Slot {
        let mut config = Config::single(&format!("m{number}"), "/data".into());
        config.initial_advertise_peer_urls = vec![url(number)];
        config.initial_cluster_state = state;
        config.snapshot_count = SNAPSHOT_COUNT;
        config.snapshot_catchup_entries = CATCHUP_ENTRIES;
        config.quota_backend_bytes = quota_bytes.unwrap_or_default();
        config.max_wals = 2;
        config.scrub_interval = Some(SCRUB_INTERVAL);
        let disk = MemDisk::new();
        disk.start_recording();
        let mut slot = Slot {
            url: url(number),
            config,
            disk,
            process: None,
            last_id: None,
            paused_until: Duration::ZERO,
            stalled: (Stage::Log, Duration::ZERO),
            is_retired: false,
            disk_fails: false,
            coped: Coped::default(),
        };
        slot.name_members(initial);
        slot
    }

    /// Sets `--initial-cluster`.
    pub fn name_members(&mut self, numbers: &[usize]) {
        self.config.initial_cluster = numbers.iter().map(|&n| (format!("m{n}"), url(n))).collect();
    }

    pub fn id(&self) -> Option<MemberId> {
        self.process.as_ref().map(|process| process.server.member_id())
    }

    pub fn start(&mut self, wires: &Wires, clock: &Clock, runtime: &Handle) -> Result<(), BootError> {
        let (server, stages) = self.assemble(wires, clock, runtime)?;
        self.launch(server, stages, wires, runtime);
        Ok(())
    }

    /// Reads the data directory. No other member learns of this start before [`Slot::launch`].
    pub fn assemble(
        &self,
        wires: &Wires,
        clock: &Clock,
        runtime: &Handle,
    ) -> Result<(Server, Stages), BootError> {
        let environment = Environment {
            disk: Arc::new(self.disk.clone()),
            network: Arc::new(wires.end_of(&self.url)),
            metrics: Metrics::new(),
            clock: clock.clone(),
            log: LOG,
        };
        let config = self.config.clone();
        // Use a separate thread, because startup may block on peer requests. The simulation waits for it.
        std::thread::scope(|scope| {
            let assembling = scope.spawn(|| Stages::assemble(config, environment, runtime));
            assembling.join().expect("assembling does not panic")
        })
    }

    pub fn launch(&mut self, server: Server, mut stages: Stages, wires: &Wires, runtime: &Handle) {
        self.last_id = Some(server.member_id());
        wires.join(&self.url, &server);
        stages.begin();
        let mut tasks = stages.start_tasks(runtime);
        let publishing = server.clone();
        tasks.spawn_on(async move { publishing.become_ready().await }, runtime);
        let observer = observe(&server);
        self.process = Some(Process { server, stages, ended: Vec::new(), tasks, observer });
    }

    /// Cuts the power of a running member.
    pub fn crash(&mut self, wires: &Wires, rng: &mut Rng) {
        if self.process.is_some() {
            self.crash_at(self.disk.op_count(), wires, rng);
        }
    }

    /// Simulates a power cut after the first `point` disk operations, which loses all, none or a random subset of the
    /// unsynced writes.
    pub fn crash_at(&mut self, point: usize, wires: &Wires, rng: &mut Rng) {
        let image = match rng.index(3) {
            0 => self.image_at(point, |_| false),
            1 => self.image_at(point, |_| true),
            _ => self.image_at(point, |_| rng.chance(500)),
        };
        self.replace_disk(wires, image);
    }

    /// Kills the process without losing any writes.
    pub fn end(&mut self, wires: &Wires) {
        if self.process.is_some() {
            self.replace_disk(wires, self.image(|_| true));
        }
    }

    /// Stops the process and gives the member another disk. Leftovers of the process, such as pending calls, can then
    /// only touch the old disk.
    pub fn replace_disk(&mut self, wires: &Wires, disk: MemDisk) {
        if let Some(mut process) = self.process.take() {
            self.coped.add(Coped::of(&process.server));
            process.tasks.abort_all();
            wires.leave(process.server.member_id());
        }
        disk.start_recording();
        (self.disk, self.disk_fails) = (disk, false);
    }

    /// Returns a copy of the disk with those unsynced writes that `survives` selects.
    pub fn image(&self, survives: impl FnMut(usize) -> bool) -> MemDisk {
        self.image_at(self.disk.op_count(), survives)
    }

    pub fn image_at(&self, point: usize, survives: impl FnMut(usize) -> bool) -> MemDisk {
        let crash = self.disk.recording().crash_at(point);
        let survived: Vec<bool> = (0..crash.pending().len()).map(survives).collect();
        crash.image(&survived).disk
    }
}

impl Process {
    /// Runs one turn of a stage, unless it has stopped.
    pub fn turn(&mut self, stage: Stage) {
        if !self.ended.contains(&stage) && !self.stages.turn(stage) {
            self.ended.push(stage);
        }
    }

    /// Runs the background workers that are due.
    pub fn turn_workers(&mut self) {
        self.stages.turn_workers();
    }

    pub fn expire_page_checks(&self) {
        self.stages.expire_page_checks();
    }

    /// Returns the watch events since the last call, in batches of whole revisions.
    pub fn observed(&mut self) -> Vec<Vec<Bytes>> {
        let mut all = Vec::new();
        loop {
            match self.observer.poll_next(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Output::Events(batch)) => all.push(batch.events),
                // A snapshot skipped revisions that other members have observed. Watch again from here.
                Poll::Ready(Output::Canceled {
                    reason: CancelReason::Compacted { .. } | CancelReason::Unreadable,
                    ..
                }) => {
                    self.observer = observe(&self.server);
                }
                Poll::Ready(_) => {}
                Poll::Pending => return all,
            }
        }
    }
}

fn observe(server: &Server) -> Stream {
    let view = server.view();
    let mut stream = server.watch_hub().open_stream();
    let spec = WatchSpec {
        range: mvcc::KeyRange::all(),
        start: WatchStart::From(view.revision().next()),
        prev_kv: true,
        filters: Filters::default(),
        progress_notify: false,
        fragment: false,
        id: None,
    };
    stream.create(spec, view.revision()).expect("a range of everything is not empty");
    stream
}
