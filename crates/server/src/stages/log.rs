//! The log stage: appends all queued entries to the write-ahead log with one write and one sync.
//!
//! New writes queue up during a sync, so batches grow with the load and no timer is needed. A message that
//! depends on a write is sent only after the sync has returned.
//!
//! The thread runs at normal priority. A higher priority, a shorter time slice or a real-time class gains at
//! most 3% in the put rate of one client, which mostly waits for the disk.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use raft::{ConfState, EntryId, HardState, Index, Persist, PersistAck, Snapshot, Term};
use storage::Applied;
use wal::{Preparation, Reserving, SnapshotRecord, Wal};

use crate::background::{DutyCycle, Job, Pace};
use crate::stages::backend::snap_file;
use crate::stages::log_load::LogLoad;
use crate::state::failure::FailureKind;
use crate::state::inlet::{Flow, Inlet, TakesTurns};
use crate::state::inputs::{ApplyInput, LogInput, RaftInput};
use crate::state::shared::{Consensus, Files, Local, Shared};
use crate::state::space::Counts;

/// A batch takes no more input once it has this many bytes. Bounds the latency of its first entry.
const BATCH_BYTES_MAX: u64 = 8 << 20;

/// A sync that takes longer than this is logged as a warning, as in etcd.
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// A commit index is synced after this time, unless a later write has done that. The fold of its entries may be postponed.
const COMMIT_SYNC_DELAY: Duration = Duration::from_millis(500);

/// Pause after each MiB of zeros written to the next segment.
const PREPARATION_PAUSE: Duration = Duration::from_millis(5);

/// Delay before a failed reservation or preparation is retried. The disk may be full.
const PREPARATION_RETRY: Duration = Duration::from_secs(10);

/// Owner of the write-ahead log.
pub struct LogStage {
    wal: Wal,
    local: Arc<Local>,
    consensus: Arc<Consensus>,
    files: Arc<Files>,
    inputs: Receiver<LogInput>,
    to_raft: Inlet<RaftInput>,
    to_apply: Inlet<ApplyInput>,
    /// The job that is preparing the next segment, if any.
    preparing: Option<Job<Prepared>>,
    /// Earliest time for another preparation after a failure.
    next_preparation: Duration,
    load: LogLoad,
    /// When to sync a commit index that was written without a sync.
    commit_sync_due: Option<Duration>,
}

/// An error that stops the log stage.
#[derive(Debug)]
enum LogError {
    Wal(wal::Error),
    SnapFile(std::io::Error),
}

impl fmt::Display for LogError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LogError::Wal(error) => error.fmt(f),
            LogError::SnapFile(error) => write!(f, "save .snap file of a received snapshot: {error}"),
        }
    }
}

impl From<wal::Error> for LogError {
    fn from(error: wal::Error) -> LogError {
        LogError::Wal(error)
    }
}

/// The next segment, and the error if its preparation did not finish.
type Prepared = (Preparation, Result<(), wal::Error>);

fn prepare(mut preparation: Preparation, pace: &mut Pace) -> Prepared {
    loop {
        match preparation.step() {
            Ok(false) if pace.after_slice().is_continue() => {}
            outcome => return (preparation, outcome.map(drop)),
        }
    }
}

impl TakesTurns for LogStage {
    type Input = LogInput;

    /// Writes one batch. A disk error stops the member, because the segment's contents are unknown after a
    /// failed sync.
    fn turn(&mut self) -> Flow {
        let written = match self.inputs.try_recv() {
            Ok(first) => self.write_batch(first),
            Err(_) if self.idle_for() == Some(Duration::ZERO) => self.sync_commit(),
            Err(_) => return Flow::Continue,
        };
        let flow = written.unwrap_or_else(|error| {
            self.local.fail(FailureKind::Log, format!("write-ahead log: {error}"));
            Flow::Stop
        });
        if flow == Flow::Continue
            && let Err(error) = self.reserve_space()
        {
            // Not fatal: the WAL can also take its space write by write.
            tracing::warn!(%error, "failed to reserve space for the write-ahead log");
            self.next_preparation = self.local.clock.elapsed() + PREPARATION_RETRY;
        }
        flow
    }

    fn idle_for(&self) -> Option<Duration> {
        self.commit_sync_due.map(|due| due.saturating_sub(self.local.clock.elapsed()))
    }

    fn end(mut self: Box<Self>) {
        if let Some((prepared, _)) = self.preparing.take().map(Job::join) {
            // The WAL deletes the prepared segment if it is incomplete, or if another segment is ready.
            self.wal.finish_preparation(prepared).ok();
        }
        if let Err(error) = self.wal.close() {
            tracing::warn!(%error, "failed to close the write-ahead log");
        }
    }
}

impl LogStage {
    pub fn new(
        wal: Wal,
        shared: &Shared,
        inputs: Receiver<LogInput>,
        to_raft: Inlet<RaftInput>,
        to_apply: Inlet<ApplyInput>,
    ) -> LogStage {
        *shared.files.log_health.synced_end.lock() = Some(wal.synced_end());
        LogStage {
            wal,
            local: shared.local.clone(),
            consensus: shared.consensus.clone(),
            files: shared.files.clone(),
            inputs,
            to_raft,
            to_apply,
            preparing: None,
            next_preparation: Duration::ZERO,
            load: LogLoad::default(),
            commit_sync_due: None,
        }
    }

    /// Extends the current segment, and prepares the next one in the background, so that no write waits for either.
    fn reserve_space(&mut self) -> Result<(), wal::Error> {
        if self.preparing.as_ref().is_some_and(Job::is_finished) {
            let Some(preparing) = self.preparing.take() else { return Ok(()) };
            self.finish_preparation(preparing.join())?;
        }
        self.share_disk()?;
        if self.local.clock.elapsed() < self.next_preparation {
            return Ok(());
        }
        self.wal.reserve()?;
        if self.preparing.is_none()
            && self.wal.is_half_full()
            && let Some(preparation) = self.wal.start_preparation()?
        {
            // Zeroing is not urgent, so its pauses leave disk time for other writes.
            let duty_cycle = DutyCycle::Fixed(PREPARATION_PAUSE);
            match self.local.background.start_with("segment", duty_cycle, preparation, prepare) {
                Ok(job) if job.is_finished() => self.finish_preparation(job.join())?,
                Ok(job) => self.preparing = Some(job),
                Err((error, preparation)) => {
                    tracing::warn!(
                        %error,
                        "failed to start a thread to prepare the next segment of the write-ahead log"
                    );
                    self.next_preparation = self.local.clock.elapsed() + PREPARATION_RETRY;
                    self.wal.finish_preparation(preparation)?;
                }
            }
        }
        Ok(())
    }

    /// Publishes the space that the log has reserved, and decides how much it takes next. A busy log takes whole segments.
    /// So does one on a disk that is running low, so that writes continue if another program fills it.
    /// The database file's space comes first.
    fn share_disk(&mut self) -> Result<(), wal::Error> {
        let (options, wal) = (self.wal.options(), &mut self.wal);
        let room = self.files.space.update(|Counts { room, .. }| {
            (room.spare_bytes, room.tail_bytes) = (wal.spare_bytes(), wal.tail_room_bytes());
            *room
        });
        let wants_segments = self.load.is_busy() || room.is_log_threatened(options.segment_bytes);
        wal.set_reserving(match room {
            _ if wants_segments && room.allows_reserving(options.segment_bytes) => Reserving::Segments,
            _ if room.allows_reserving(options.step_bytes()) => Reserving::Steps,
            _ => Reserving::Nothing,
        })
    }

    /// Passes a prepared segment to the WAL. The WAL deletes an incomplete segment to free its space.
    fn finish_preparation(&mut self, (preparation, outcome): Prepared) -> Result<(), wal::Error> {
        self.wal.finish_preparation(preparation)?;
        outcome
    }

    fn write_batch(&mut self, first: LogInput) -> Result<Flow, LogError> {
        let mut persists = Vec::new();
        let mut snapshot = None;
        let mut commit = None;
        let mut flow = Flow::Continue;
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some(input) = next {
            match input {
                LogInput::Persist(persist) => {
                    bytes += persist.entries.iter().map(|entry| entry.payload_bytes()).sum::<u64>();
                    persists.push(persist);
                }
                LogInput::Commit(hard_state) => self.wal.append(Some(&hard_state), &[])?,
                LogInput::Snapshot { index, term, conf_state } => snapshot = Some((index, term, conf_state)),
                LogInput::SyncCommit { index, done } => commit = Some((index, done)),
                LogInput::Stop => {
                    flow = Flow::Stop;
                    break;
                }
            }
            next = if bytes < BATCH_BYTES_MAX { self.inputs.try_recv().ok() } else { None };
        }
        self.load.add(bytes, self.wal.options().step_bytes(), self.local.clock.elapsed());
        self.persist(persists)?;
        if let Some((index, done)) = commit {
            self.raise_commit(index)?;
            self.wal.sync()?;
            done.send(()).ok();
        }
        if let Some((index, term, conf_state)) = snapshot {
            self.save_snapshot(index, term, &conf_state)?;
            self.set_damage_aside(index);
        }
        if let Some(damaged) =
            self.files.log_health.damaged_segment().filter(|_| self.local.may_set_log_aside())
        {
            self.wal.leave_segment(damaged)?;
        }
        self.write_commit()?;
        *self.files.log_health.synced_end.lock() = Some(self.wal.synced_end());
        if flow == Flow::Stop {
            // The raft stage has ended, and every entry that it handed out was in one of its writes.
            self.consensus.raft.set_synced(Index::MAX);
        }
        Ok(flow)
    }

    /// Writes a commit index that needed no sync, so that it outlives the process.
    fn write_commit(&mut self) -> Result<(), wal::Error> {
        self.wal.write_unsynced()?;
        self.commit_sync_due =
            (self.wal.waiting_bytes() > 0).then(|| self.local.clock.elapsed() + COMMIT_SYNC_DELAY);
        Ok(())
    }

    fn sync_commit(&mut self) -> Result<Flow, LogError> {
        self.commit_sync_due = None;
        self.files.log_syncs.begin();
        self.wal.sync()?;
        self.files.log_syncs.finish();
        *self.files.log_health.synced_end.lock() = Some(self.wal.synced_end());
        Ok(Flow::Continue)
    }

    fn persist(&mut self, persists: Vec<Persist>) -> Result<(), LogError> {
        if persists.is_empty() {
            return Ok(());
        }
        let started = Instant::now();
        let mut must_sync = false;
        let mut received = Vec::new();
        for persist in &persists {
            if let Some(snapshot) = &persist.snapshot {
                self.record_received(snapshot)?;
                // First mark the snapshot as committed, or a restart could not read the entries after it. Do
                // not raise the commit index further yet, because a torn write could lose those entries.
                let commit = snapshot.index();
                let at_snapshot = persist.hard_state.map(|state| HardState { commit, ..state });
                self.wal.append(at_snapshot.as_ref(), &[])?;
                self.wal.append(persist.hard_state.as_ref(), &persist.entries)?;
                received.push(snapshot.clone());
            } else {
                self.wal.append(persist.hard_state.as_ref(), &persist.entries)?;
            }
            must_sync |= persist.must_sync;
        }
        let metrics = &self.local.metrics.disk;
        if must_sync {
            metrics.wal_write_bytes.add(self.wal.waiting_bytes() as i64);
            let syncing = Instant::now();
            self.files.log_syncs.begin();
            self.wal.sync()?;
            self.files.log_syncs.finish();
            let took = syncing.elapsed();
            metrics.wal_fsync.observe(took.as_secs_f64());
            if took > SLOW_SYNC {
                tracing::warn!(?took, expected_duration = ?SLOW_SYNC, "slow fdatasync");
            }
        }
        metrics.wal_write.observe(started.elapsed().as_secs_f64());
        let mut messages = Vec::new();
        let acks = persists
            .into_iter()
            .map(|persist| {
                let synced = persist.synced();
                messages.extend(synced.messages);
                synced.ack
            })
            .collect();
        if !messages.is_empty() {
            self.local.network.send(messages);
        }
        // Send received snapshots to the apply stage first. Once raft has the report, it sends the apply
        // stage the entries that follow a snapshot.
        for snapshot in received {
            self.to_apply.send(ApplyInput::Snapshot(Box::new(snapshot))).ok();
        }
        self.report_persisted(acks);
        Ok(())
    }

    /// Reports durable writes to raft. If no write is queued, runs the raft stage on this thread. On a lone
    /// member this thread also runs the apply stage, because a slow apply turn cannot delay other members.
    fn report_persisted(&self, acks: Vec<PersistAck>) {
        if self.to_raft.enqueue(RaftInput::Persisted(acks)).is_err() {
            return tracing::debug!("the raft thread has stopped");
        }
        if !self.inputs.is_empty() {
            return self.to_raft.wake();
        }
        let deferred = self.consensus.is_alone().then(|| self.to_apply.defer_wake());
        self.to_raft.turn_here();
        if let Some(deferred) = deferred
            && self.inputs.is_empty()
        {
            deferred.turn_here();
        }
    }

    /// Records a received snapshot in the WAL. The snapshot's database file is already durable. The record
    /// becomes valid once the commit index reaches the snapshot's index: see [`wal::valid_snapshots`].
    fn record_received(&mut self, snapshot: &Snapshot) -> Result<(), LogError> {
        let local = &self.local;
        let metadata = &snapshot.metadata;
        let id = snapshot.entry_id();
        // Compat: etcd 3.6 and older start from a `.snap` file, which holds the snapshot's data (the v2
        // store). Newer leaders may send no such data.
        if !snapshot.data.is_empty() {
            let dir = local.config.snap_dir();
            let applied = Applied { index: id.index, term: id.term };
            let (conf_state, data) = (&metadata.conf_state, &snapshot.data);
            snap_file::save(local.disk.as_ref(), &dir, applied, conf_state, data, &local.metrics.disk)
                .map_err(LogError::SnapFile)?;
        }
        self.wal.save_snapshot(&SnapshotRecord {
            index: id.index,
            term: id.term,
            conf_state: Some(metadata.conf_state.clone()),
        })?;
        tracing::info!(snapshot_index = id.index.0, "applied incoming Raft snapshot");
        Ok(())
    }

    /// Appends a commit index of at least `applied`. That is safe, because the entries up to it are committed and written.
    fn raise_commit(&mut self, applied: Index) -> Result<(), wal::Error> {
        let hard_state = self.wal.hard_state();
        if hard_state.commit < applied {
            self.wal.append(Some(&HardState { commit: applied, ..hard_state }), &[])?;
        }
        Ok(())
    }

    /// Takes a damaged segment out of the log, if the checkpoint at `index` has made that segment obsolete.
    fn set_damage_aside(&mut self, index: Index) {
        let Some(segment) = self.files.log_health.damaged_segment() else { return };
        let path = segment.path_in(self.wal.dir());
        if !self.local.may_set_log_aside() {
            // The segment stays until it is purged like any other.
            if self.local.disk.exists(&path).is_ok_and(|exists| !exists) {
                self.files.log_health.clear(segment);
            }
            return;
        }
        match self.wal.set_aside(segment, index) {
            Ok(false) => {}
            Ok(true) => {
                tracing::warn!(
                    segment = %path.display(),
                    snapshot_index = index.0,
                    help = "no data is lost. Check the disk with dmesg; the files *.aside.broken may be deleted",
                    "set the write-ahead log aside up to its damaged segment"
                );
                self.files.log_health.clear(segment);
            }
            Err(error) => {
                tracing::warn!(%error, "failed to set a damaged segment of the write-ahead log aside")
            }
        }
    }

    fn save_snapshot(&mut self, index: Index, term: Term, conf_state: &ConfState) -> Result<(), wal::Error> {
        let id = EntryId::new(term, index);
        // A restart ignores snapshots past the commit index.
        self.raise_commit(id.index)?;
        self.wal.save_snapshot(&SnapshotRecord {
            index: id.index,
            term: id.term,
            conf_state: Some(conf_state.clone()),
        })?;
        self.wal.release_to(id.index);
        self.files.kept_log.purge(&self.local);
        tracing::info!(snapshot_index = index.0, "saved snapshot to disk");
        Ok(())
    }
}
