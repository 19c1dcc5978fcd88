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

/// Small limits, so that a run rotates and purges WAL segments and sends snapshots.
const LOG: wal::Options = wal::Options { segment_bytes: 16 << 10, zero_ahead_bytes: 512 };
const SNAPSHOT_COUNT: u64 = 100;
const CATCHUP_ENTRIES: u64 = 50;

/// A member's configuration, disk and injected faults, whether or not it is running.
pub struct Slot {
    pub url: String,
    pub config: Config,
    pub disk: MemDisk,
    pub process: Option<Process>,
    /// The process is paused and takes no turns until this time.
    pub paused_until: Duration,
    /// This stage takes no turns until this time, as if it were overloaded or its disk had stalled.
    pub stalled: (Stage, Duration),
    /// Whether the member has been removed from the cluster.
    pub is_retired: bool,
    /// Whether a disk fault is armed, in which case the member is expected to stop.
    pub disk_fails: bool,
}

/// A running member.
pub struct Process {
    pub server: Server,
    stages: Stages,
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
        config.initial_cluster = initial.iter().map(|&n| (format!("m{n}"), url(n))).collect();
        config.initial_cluster_state = state;
        config.snapshot_count = SNAPSHOT_COUNT;
        config.snapshot_catchup_entries = CATCHUP_ENTRIES;
        config.quota_backend_bytes = quota_bytes.unwrap_or_default();
        config.max_wals = 2;
        let disk = MemDisk::new();
        disk.start_recording();
        Slot {
            url: url(number),
            config,
            disk,
            process: None,
            paused_until: Duration::ZERO,
            stalled: (Stage::Log, Duration::ZERO),
            is_retired: false,
            disk_fails: false,
        }
    }

    pub fn id(&self) -> Option<MemberId> {
        self.process.as_ref().map(|process| process.server.member_id())
    }

    pub fn start(&mut self, wires: &Wires, clock: &Clock, runtime: &Handle) -> Result<(), BootError> {
        let environment = Environment {
            disk: Arc::new(self.disk.clone()),
            network: Arc::new(wires.end_of(&self.url)),
            metrics: Metrics::new(),
            clock: clock.clone(),
            log: LOG,
        };
        let config = self.config.clone();
        // Use a separate thread, because startup may block on peer requests. The simulation waits for it.
        let assembled = std::thread::scope(|scope| {
            let assembling = scope.spawn(|| Stages::assemble(config, environment, runtime));
            assembling.join().expect("assembling does not panic")
        });
        let (server, mut stages) = assembled?;
        wires.join(&self.url, &server);
        stages.begin();
        let mut tasks = stages.start_tasks(runtime);
        let publishing = server.clone();
        tasks.spawn_on(async move { publishing.become_ready().await }, runtime);
        let observer = observe(&server);
        self.process = Some(Process { server, stages, tasks, observer });
        Ok(())
    }

    /// Simulates a power cut, which loses all, none or a random subset of the unsynced writes.
    pub fn crash(&mut self, wires: &Wires, rng: &mut Rng) {
        match rng.index(3) {
            0 => self.stop(wires, |_| false),
            1 => self.stop(wires, |_| true),
            _ => self.stop(wires, |_| rng.chance(500)),
        }
        self.disk_fails = false;
    }

    /// Kills the process without losing any writes.
    pub fn end(&mut self, wires: &Wires) {
        self.stop(wires, |_| true);
    }

    /// Stops the process and replaces the disk with a crash image. Leftovers of the process, such as pending
    /// calls, can then only touch the old disk.
    fn stop(&mut self, wires: &Wires, survives: impl FnMut(usize) -> bool) {
        let Some(mut process) = self.process.take() else { return };
        process.tasks.abort_all();
        wires.leave(process.server.member_id());
        let recording = self.disk.recording();
        let crash = recording.crash_at(recording.last_point());
        let survived: Vec<bool> = (0..crash.pending().len()).map(survives).collect();
        self.disk = crash.image(&survived).disk;
        self.disk.start_recording();
    }
}

impl Process {
    /// Runs one turn of a stage. Returns `false` if the stage has stopped.
    pub fn turn(&mut self, stage: Stage) -> bool {
        self.stages.turn(stage)
    }

    /// Runs the background workers that are due.
    pub fn turn_workers(&mut self) {
        self.stages.turn_workers();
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
