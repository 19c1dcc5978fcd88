//! The backend stage: owns the database file, which is a checkpoint of the write-ahead log.
//!
//! It folds batches from the apply stage into the file when [`cadence`] says so. No put
//! waits for a fold. Between folds the stage deletes compacted records in slices. Hashing, reading a snapshot
//! and copying for a defragmentation run on other threads.
//!
//! # Order of work
//!
//! - A batch is folded only once the log has synced its entries, because a restart needs them. An input waits for the
//!   batches before it, and inputs that read the file cause a fold first.
//! - Otherwise only the installation of a snapshot delays folds.
//! - Compactions run one at a time, in revision order. They pause during a defragmentation.
//! - A compaction that needs a damaged page pauses until the file is sound again. A defragmentation fails instead.
//! - A defragmentation waits for the compactions that were unfinished when it was requested, for a running
//!   defragmentation, and for an installation. Requests that become due together share one run.
//! - An automatic defragmentation is cancelled when a caller waits for a compaction or defragmentation.
//! - The installation of a snapshot goes first. It drops waiting batches and compactions, and cancels and
//!   requeues a running defragmentation. Other inputs, except `Stop`, wait until the apply stage has switched
//!   to the new file.

mod cadence;
mod commit;
mod compaction;
mod copy;
mod defrag;
mod install;
mod open;
pub(crate) mod restore;
pub(crate) mod snap_file;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bolt::{Db, Position};
use crossbeam_channel::{Receiver, RecvTimeoutError, select};
use membership::Version;
use mvcc::RevisionPair;
use raft::{ConfState, Index};
use space::Room;
use storage::{
    Applied, Bucket, Buckets, CONF_STATE, CONSISTENT_INDEX, FileSource, STORAGE_VERSION, TERM, Write,
    conf_state_json, purge_snap_files,
};
use tokio::sync::oneshot;

use crate::background::DutyCycle;
use crate::error::Error;
use crate::state::failure::FailureKind;
use crate::state::file_hash::FileHasher;
use crate::state::inlet::{Flow, Inlet};
use crate::state::inputs::{BackendInput, Batch, LogInput, RaftInput};
use crate::state::open_database::OpenDatabase;
use crate::state::shared::{Consensus, Files, Local, Shared, Store};
use crate::state::snapshot_reader::SnapshotReader;
use cadence::Cadence;
use compaction::Compaction;
use defrag::{Defrag, DefragRequest};

pub(crate) use copy::copy_to;
pub(crate) use open::{options, seal, warn_of_small_mapping};

/// The longest time between two turns.
const IDLE: Duration = Duration::from_secs(1);

/// A turn measures the disks' free space if the last measurement is this old.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_millis(250);

/// How often the stage checks whether the log has synced the entries of a batch that is due.
const SYNC_POLL: Duration = Duration::from_millis(2);

/// The backend's connections to the other stages.
pub struct Queues {
    pub batches: Receiver<Box<Batch>>,
    pub inputs: Receiver<BackendInput>,
    pub to_log: Inlet<LogInput>,
}

/// Owner of the database file.
pub struct BackendStage {
    db: Db,
    path: PathBuf,
    local: Arc<Local>,
    consensus: Arc<Consensus>,
    store: Arc<Store>,
    files: Arc<Files>,
    /// From the apply stage. Only the first batch after a fold wakes the thread: see [`Self::next_input`].
    batches: Receiver<Box<Batch>>,
    inputs: Receiver<BackendInput>,
    /// Received inputs, oldest first, each with the index up to which the log must be synced first.
    held: VecDeque<(Index, BackendInput)>,
    to_log: Inlet<LogInput>,
    to_raft: Inlet<RaftInput>,
    waiting: Vec<Batch>,
    cadence: Cadence,
    /// The newest record folded into the database file.
    folded: Option<RevisionPair>,
    compaction: Option<Compaction>,
    /// Compactions queued after the running one.
    next_compactions: VecDeque<mvcc::CompactionPlan>,
    compaction_waiters: Vec<oneshot::Sender<()>>,
    mode: Mode,
    /// Requests for a defragmentation that has not begun, oldest first.
    defrag_requests: Vec<DefragRequest>,
    /// A request for an automatic defragmentation. It is dropped if the defragmentation cannot start at the
    /// end of this turn.
    automatic_request: Option<oneshot::Receiver<()>>,
    next_measurement: Duration,
}

/// The state of the database file.
enum Mode {
    Serving,
    /// The file is being copied. Folds continue and compactions pause.
    Defragmenting(Defrag),
    /// A received snapshot has replaced the file, but the apply stage has not switched to it yet.
    Installing {
        /// Inputs to handle after the switch.
        deferred: Vec<BackendInput>,
    },
    /// An operation on the database file failed. Nothing may be written to the file any more.
    Failed,
}

impl Mode {
    fn is_installing(&self) -> bool {
        matches!(self, Mode::Installing { .. })
    }

    fn defrag(&self) -> Option<&Defrag> {
        match self {
            Mode::Defragmenting(defrag) => Some(defrag),
            Mode::Serving | Mode::Installing { .. } | Mode::Failed => None,
        }
    }

    /// Returns the running defragmentation and switches to `Serving`. Leaves any other mode unchanged.
    fn take_defrag(&mut self) -> Option<Defrag> {
        match std::mem::replace(self, Mode::Serving) {
            Mode::Defragmenting(defrag) => Some(defrag),
            other => {
                *self = other;
                None
            }
        }
    }
}

impl BackendStage {
    pub fn new(
        db: Db,
        path: PathBuf,
        shared: &Shared,
        queues: Queues,
        unfinished_compaction: Option<mvcc::CompactionPlan>,
    ) -> BackendStage {
        let Queues { batches, inputs, to_log } = queues;
        let compaction = unfinished_compaction.map(|plan| Compaction::resume(plan, &shared.local.clock));
        shared.local.page_checks.add(&db);
        let mut stage = BackendStage {
            db,
            path,
            local: shared.local.clone(),
            consensus: shared.consensus.clone(),
            store: shared.store.clone(),
            files: shared.files.clone(),
            batches,
            inputs,
            held: VecDeque::new(),
            to_log,
            to_raft: shared.consensus.to_raft.clone(),
            waiting: Vec::new(),
            cadence: Cadence::new(&shared.local.config),
            folded: None,
            compaction,
            next_compactions: VecDeque::new(),
            compaction_waiters: Vec::new(),
            mode: Mode::Serving,
            defrag_requests: Vec::new(),
            automatic_request: None,
            next_measurement: Duration::ZERO,
        };
        stage.publish_database();
        stage.note_sizes();
        stage
    }

    /// Runs until `Stop` arrives. An error on the database file stops the member.
    pub fn run(mut self) {
        loop {
            let input = match self.next_input() {
                Ok(input) => Some(input),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            if self.turn(input) == Flow::Stop {
                break;
            }
        }
        // Closing may write to the file, which is not allowed after an error.
        if matches!(self.mode, Mode::Failed) {
            return;
        }
        if let Err(error) = self.db.clone().close() {
            tracing::warn!(%error, "failed to close the database file");
        }
    }

    /// Handles one input (`first`, or else the next queued one) and any work that is due. Does not wait for
    /// input.
    pub fn turn(&mut self, first: Option<BackendInput>) -> Flow {
        let input = first.or_else(|| self.inputs.try_recv().ok());
        // Receive batches after the input, so that this turn includes every batch that was sent before the
        // input.
        self.receive_batches();
        self.work(input).unwrap_or_else(|error| {
            let kind = if error.is_damage() { FailureKind::Damage } else { FailureKind::Database };
            self.local.fail(kind, format!("database file {}: {error}", self.path.display()));
            self.mode = Mode::Failed;
            Flow::Stop
        })
    }

    fn work(&mut self, input: Option<BackendInput>) -> bolt::Result<Flow> {
        let stops = matches!(input, Some(BackendInput::Stop));
        if let Some(input) = input.filter(|_| !stops) {
            let applied = self.waiting.iter().map(|batch| batch.applied.index).max().unwrap_or_default();
            // While the log hangs, callers give up and try again without end.
            self.held.retain(|(_, input)| !input.is_abandoned());
            self.held.push_back((applied, input));
        }
        while let Some((_, input)) =
            self.held.pop_front_if(|(index, _)| *index <= self.consensus.raft.synced())
        {
            self.handle(input)?;
        }
        if stops {
            self.abandon_defrag();
            self.refuse_defrags(Error::Stopped);
            // During an installation the views do not match the new file, so nothing may be folded.
            if !self.mode.is_installing() {
                self.fold()?;
            }
            return Ok(Flow::Stop);
        }
        self.cancel_automatic_defrag_when_unwanted();
        self.finish_defrag_when_copied()?;
        if !self.mode.is_installing() && self.cadence.is_due(self.local.clock.elapsed()) {
            self.fold()?;
        }
        self.files.database.set_fold_postponed(self.cadence.is_postponed(self.local.clock.elapsed()));
        self.compact_when_due()?;
        self.answer_compaction_waiters();
        self.start_defrag_when_due();
        self.note_maintenance();
        if self.local.clock.elapsed() >= self.next_measurement {
            self.note_sizes();
        }
        Ok(Flow::Continue)
    }

    /// Waits for an input, the first batch, or the next deadline. Further batches are polled, because waking the thread
    /// would cost more than handling the batch.
    fn next_input(&mut self) -> Result<BackendInput, RecvTimeoutError> {
        let wait = self.time_to_next_task();
        if !self.waiting.is_empty() {
            return self.inputs.recv_timeout(wait);
        }
        let mut first = None;
        let input = select! {
            recv(self.batches) -> batch => {
                first = batch.ok();
                Err(RecvTimeoutError::Timeout)
            }
            recv(self.inputs) -> input => input.map_err(|_| RecvTimeoutError::Disconnected),
            default(wait) => Err(RecvTimeoutError::Timeout),
        };
        if let Some(batch) = first {
            self.enqueue_batch(*batch);
        }
        input
    }

    fn receive_batches(&mut self) {
        while let Ok(batch) = self.batches.try_recv() {
            self.enqueue_batch(*batch);
        }
    }

    fn enqueue_batch(&mut self, batch: Batch) {
        self.insert_batch(self.waiting.len(), batch);
    }

    fn insert_batch(&mut self, at: usize, batch: Batch) {
        self.cadence.add(&batch, self.local.clock.elapsed());
        self.waiting.insert(at, batch);
    }

    /// Returns the number of waiting batches whose entries the log has synced.
    fn synced_batches(&self) -> usize {
        let synced = self.consensus.raft.synced();
        self.waiting.iter().take_while(|batch| batch.applied.index <= synced).count()
    }

    /// Queues a write for the next fold. It does not come from a log entry, and so leaves the applied index as it is.
    fn enqueue_own_write(&mut self, write: Write) {
        self.insert_batch(
            self.synced_batches(),
            Batch {
                chunk: None,
                writes: vec![write],
                applied: Applied::default(),
                conf_state: None,
                compaction: None,
                unfolded: None,
            },
        );
    }

    fn time_to_next_task(&self) -> Duration {
        const COPYING: Duration = Duration::from_millis(20);
        let now = self.local.clock.elapsed();
        let fold = self.cadence.next_check_in(now).unwrap_or(IDLE);
        // A fold that is still due after a turn waits for the log.
        let fold = if fold.is_zero() || !self.held.is_empty() { SYNC_POLL } else { fold };
        // Compactions pause during a defragmentation.
        let other = match (self.mode.defrag(), &self.compaction) {
            (Some(_), _) => COPYING,
            (None, Some(compaction)) => compaction.next_slice.saturating_sub(now),
            (None, None) => IDLE,
        };
        fold.min(other).min(IDLE)
    }

    fn handle(&mut self, input: BackendInput) -> bolt::Result<()> {
        // During an installation the views still read from the old file.
        if let Mode::Installing { deferred } = &mut self.mode
            && !matches!(input, BackendInput::Install { .. } | BackendInput::Installed { .. })
        {
            deferred.push(input);
            return Ok(());
        }
        match input {
            BackendInput::Install { index, done } => self.install(index, done),
            BackendInput::Installed { unfinished_compaction } => {
                let Mode::Installing { deferred } = std::mem::replace(&mut self.mode, Mode::Serving) else {
                    unreachable!("`Installed` only follows `Install`")
                };
                if let Some(plan) = unfinished_compaction {
                    self.compaction = Some(Compaction::resume(plan, &self.local.clock));
                }
                self.note_sizes();
                self.renew_defrag_requests();
                for input in deferred {
                    self.handle(input)?;
                }
            }
            BackendInput::SetStorageVersion { version, done } => {
                self.set_storage_version(version)?;
                done.send(()).ok();
            }
            BackendInput::AwaitCompaction(done) => {
                self.compaction_waiters.push(done);
                self.fold()?;
            }
            BackendInput::Checkpoint { applied, conf_state, v2_store } => {
                self.fold()?;
                self.checkpoint(applied, conf_state, &v2_store);
            }
            BackendInput::Defragment(reply) => {
                self.fold()?;
                self.request_defrag(reply);
            }
            BackendInput::DefragmentAutomatically(wanted) => self.automatic_request = Some(wanted),
            BackendInput::Fold(done) => {
                self.fold()?;
                done.send(()).ok();
            }
            BackendInput::Hash(done) => {
                self.fold()?;
                let revision = self.store.views.load().revision();
                done.send(FileHasher::new(self.db.begin_read(), revision)).ok();
            }
            BackendInput::SendSnapshot(message) => {
                self.fold()?;
                self.send_snapshot(*message);
            }
            BackendInput::Snapshot(done) => {
                self.fold()?;
                done.send(SnapshotReader::open(&self.db.begin_read(), self.local.clone())).ok();
            }
            BackendInput::Stop => unreachable!("`Stop` is handled by the caller"),
        }
        Ok(())
    }

    /// Writes the storage version, and publishes it only once it is durable. In a downgrade, operators
    /// replace the program as soon as they see the lower version, and an older etcd refuses a file that still
    /// has the higher one.
    fn set_storage_version(&mut self, version: Option<Version>) -> bolt::Result<()> {
        self.enqueue_own_write(match version {
            Some(version) => Write::meta(STORAGE_VERSION, version.to_string()),
            None => Write::remove_meta(STORAGE_VERSION),
        });
        self.fold()?;
        self.files.storage_version.store(version.map(Arc::new));
        Ok(())
    }

    /// Writes the synced batches in one transaction, then lets the views read them from the database file.
    fn fold(&mut self) -> bolt::Result<()> {
        let mut batches: Vec<Batch> = self.waiting.drain(..self.synced_batches()).collect();
        if batches.is_empty() {
            return Ok(());
        }
        let now = self.local.clock.elapsed();
        self.cadence.charge(now);
        self.cadence.restart(&self.waiting, now);
        let mut tx = self.db.begin_write()?;
        let buckets = Buckets::open(&mut tx)?;
        write_batches(&mut tx, &buckets, &batches)?;
        commit::measured(tx, &self.local.metrics.disk, &self.files.database_syncs)?;
        batches.iter_mut().for_each(|batch| batch.unfolded = None);
        if let Some(chunk) = batches.iter().rev().find_map(|batch| batch.chunk.as_ref()) {
            self.folded = Some(chunk.last());
        }
        self.rebase_views()?;
        for plan in batches.into_iter().filter_map(|batch| batch.compaction) {
            self.start_compaction(plan);
        }
        Ok(())
    }

    /// Continues with `db`, which has replaced the database file. Open readers keep the old file.
    fn switch_to(&mut self, db: Db) {
        warn_of_small_mapping(&db, &self.local.config);
        self.files.database.pins.note_replaced(self.db.stats().size_bytes());
        self.local.page_checks.add(&db);
        self.db = db;
        self.publish_database();
    }

    fn publish_database(&self) {
        self.files.open_database.store(Some(OpenDatabase::new(
            self.local.disk.as_ref(),
            &self.path,
            &self.db,
        )));
    }

    /// Points the views at the latest commit of the database file.
    fn rebase_views(&mut self) -> bolt::Result<()> {
        let source = FileSource::new(self.db.begin_read())?;
        self.store.views.rebase(Arc::new(source), self.folded.unwrap_or_default());
        self.note_sizes();
        Ok(())
    }

    fn note_sizes(&mut self) {
        let stats = self.db.stats();
        let (size, in_use) = (stats.size_bytes() as i64, stats.in_use_bytes() as i64);
        self.files.database.set(size, in_use, stats.open_readers as i64);
        self.files.database.pins.set_pending_bytes(stats.in_use_bytes() - stats.live_bytes());
        let config = &self.local.config;
        let (file_disk, log_disk) =
            (self.local.disk.capacity(&config.snap_dir()), self.local.disk.capacity(&config.wal_dir()));
        self.next_measurement = self.local.clock.elapsed() + MEASUREMENT_AGE_MAX;
        // The room is not updated during an installation, because the count of tombstones still describes the
        // old database file.
        if !self.mode.is_installing() {
            let (file_bytes, live_bytes) = (stats.size_bytes(), stats.live_bytes());
            self.files
                .space
                .update(|it| it.room = Room { file_disk, log_disk, file_bytes, live_bytes, ..it.room });
        }
        let metrics = &self.local.metrics.mvcc;
        metrics.db_total_size.set(size);
        metrics.db_total_size_in_use.set(in_use);
        metrics.db_open_read_transactions.set(stats.open_readers as i64);
    }

    fn note_maintenance(&self) {
        let (space, is_compacting) = (&self.files.space, self.compaction.is_some());
        let compaction_waits =
            !self.next_compactions.is_empty() || (is_compacting && self.mode.defrag().is_some());
        space.is_compacting.store(is_compacting, Ordering::Relaxed);
        space.is_awaited.store(self.caller_waits() || compaction_waits, Ordering::Relaxed);
    }

    /// Returns whether a caller waits for a compaction, or for a defragmentation that has not begun.
    fn caller_waits(&self) -> bool {
        (self.compaction.is_some() && !self.compaction_waiters.is_empty()) || !self.defrag_requests.is_empty()
    }

    /// Records that the database file is durable up to `applied`: first in a `.snap` file, then in the WAL,
    /// as etcd does.
    fn checkpoint(&mut self, applied: Applied, conf_state: ConfState, v2_store: &[u8]) {
        if let Err(error) = self.save_snap_file(applied, &conf_state, v2_store) {
            if disk::is_full(&error) {
                tracing::warn!(%error, "no disk space for a .snap file; keeping the WAL segments");
                return;
            }
            self.local.fail(FailureKind::Log, format!("save .snap file at index {}: {error}", applied.index));
            return;
        }
        let Applied { index, term } = applied;
        self.to_log.send(LogInput::Snapshot { index, term, conf_state }).ok();
    }

    fn save_snap_file(
        &self,
        applied: Applied,
        conf_state: &ConfState,
        v2_store: &[u8],
    ) -> std::io::Result<()> {
        let dir = self.path.parent().expect("the file lies in the snap directory");
        let started = Instant::now();
        let metrics = &self.local.metrics.disk;
        snap_file::save(self.local.disk.as_ref(), dir, applied, conf_state, v2_store, metrics)?;
        purge_snap_files(self.local.disk.as_ref(), dir, self.local.config.max_snapshots)?;
        // The database file now covers the received snapshots up to this index, so no restart needs them.
        storage::purge_received_snapshots(self.local.disk.as_ref(), dir, applied.index)?;
        metrics.snap_save_total.observe(started.elapsed().as_secs_f64());
        Ok(())
    }
}

impl Drop for BackendStage {
    fn drop(&mut self) {
        self.files.open_database.store(None);
    }
}

/// Returns the duty cycle of a compaction's hash or an automatic defragmentation. The space policy sets the pauses.
fn maintenance_duty_cycle(files: &Arc<Files>) -> DutyCycle {
    let files = files.clone();
    DutyCycle::Adaptive(Box::new(move |worked| files.space.pause_after(worked)))
}

fn write_batches(tx: &mut bolt::WriteTx, buckets: &Buckets, batches: &[Batch]) -> bolt::Result<()> {
    let keys = buckets.id(Bucket::Key);
    let meta = buckets.id(Bucket::Meta);
    for batch in batches {
        for record in batch.chunk.iter().flat_map(|chunk| chunk.records()) {
            tx.put(keys, record.key.to_bytes().as_ref(), &record.value)?;
        }
        if let Some(chunk) = &batch.chunk {
            tx.set_position(Position { revision: chunk.last().main.get(), ..tx.position() });
        }
        for write in &batch.writes {
            buckets.apply(tx, write)?;
        }
        if let Some(conf_state) = &batch.conf_state {
            tx.put(meta, CONF_STATE, &conf_state_json(conf_state))?;
        }
    }
    let applied = batches.iter().map(|batch| batch.applied).max().unwrap_or_default();
    if applied.index > Index::ZERO {
        buckets.apply(tx, &Write::meta(CONSISTENT_INDEX, applied.index.0.to_be_bytes().to_vec()))?;
        tx.put(meta, TERM, &applied.term.0.to_be_bytes())?;
    }
    Ok(())
}
