//! The apply stage: the only writer of the replicated state.
//!
//! For each batch of committed entries it applies the entries, publishes one view, notifies the watch hub,
//! sends the batch to the backend, and answers the proposers. This order guarantees that a client sees its
//! write in its next request, and that a watcher created after the answer gets no event for that write.

mod auth_log;
mod conf_change;
mod install;
pub mod old_members;
mod request;

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use apply::{Effects, Fatal, Outcome, Request, State};
use crossbeam_channel::Receiver;
use membership::Version;
use mvcc::{ChangeKind, IndexCompactionState, MvccError, SourceError};
use raft::{ConfState, Entry, EntryKind, Index, Term};
use replay::tables::file_write;
use storage::{Applied, v2_store};
use tokio::runtime::Handle;

use crate::error::Error;
use crate::stages::commit_notices::CommitNotices;
use crate::state::failure::FailureKind;
use crate::state::inlet::{Flow, Inlet, TakesTurns};
use crate::state::inputs::{ApplyInput, BackendInput, Batch, Installed, Proposal, RaftInput, Unfolded};
use crate::state::shared::Shared;
use crate::state::version::own_version;
use install::Installing;

pub use conf_change::member_change_of;

/// A batch takes no more input once it has this many entries. Bounds the latency of its first entry.
const ENTRIES_PER_BATCH: usize = 4096;

/// Each turn removes the compacted history of about this many keys from the key index.
const INDEX_SLICE: usize = 512;
/// The pause between two slices of index compaction while no input arrives, so that a large index does not
/// occupy a CPU for seconds.
const INDEX_PAUSE: Duration = Duration::from_micros(500);

/// The applied index is reported to raft after this many applied bytes: a quarter of raft's limit on
/// unapplied entries.
const UNREPORTED_BYTES_MAX: usize = 256 << 10;

/// Limit on the bytes of applied entries that are not yet in the database file. Above it the stage pauses and
/// proposals back up, so that a slow disk cannot fill the memory.
const UNFOLDED_BYTES_MAX: u64 = 256 << 20;

/// How often the paused stage checks whether the backend has caught up.
const UNFOLDED_POLL: Duration = Duration::from_millis(1);

/// How often the stage checks whether a snapshot installation has finished.
const INSTALLATION_POLL: Duration = Duration::from_millis(2);

/// How often an idle stage checks whether it may compact the index.
const PLAN_POLL: Duration = Duration::from_millis(20);

/// Bytes counted per entry in addition to its data. Larger than raft's own overhead per entry, so that the
/// applied index is reported before raft reaches its limit.
const ENTRY_OVERHEAD_BYTES: usize = 32;

/// The first release that writes no v2 requests to the log.
const V2_REQUESTS_END: Version = Version::new(3, 6);

/// Owner of the replicated state.
pub struct ApplyStage {
    state: State,
    shared: Arc<Shared>,
    inputs: Receiver<ApplyInput>,
    to_raft: Inlet<RaftInput>,
    runtime: Handle,
    conf_state: ConfState,
    /// The last applied entry.
    applied: Applied,
    /// Index of the last snapshot record in the log.
    snapshot_index: Index,
    /// Set by a configuration change since the last batch.
    conf_state_changed: bool,
    /// Whether raft needs the applied index at once, because raft accepts no configuration change until it
    /// knows that the previous change is applied. Set by every configuration change, even a rejected one, and
    /// by the first entry of a term, which may follow a change from an earlier leader.
    raft_waits: bool,
    /// Whether the key index still holds compacted history.
    index_compaction: IndexCompactionState,
    /// The compaction plan that must drop its copy of the key index before the index is compacted. That copy
    /// would keep every replaced tree node in memory, which could double the size of the index.
    awaited_plan: Weak<()>,
    answers: Vec<(u64, Result<Outcome, Error>)>,
    /// Bytes of entries applied since the last report to raft.
    unreported_bytes: usize,
    /// Whether to take a checkpoint after this batch, regardless of `--snapshot-count`.
    snapshot_is_forced: bool,
    /// A snapshot that the backend thread is installing: nothing is applied meanwhile.
    installing: Option<Installing>,
    notices: CommitNotices,
    /// Corrected member records of an installed database file, written with the next batch. If the member
    /// restarts before that batch is folded, it computes the corrections again.
    corrections: Vec<storage::Write>,
    /// Index of the last request of the v2 API that the log still holds.
    last_v2_request: Option<Index>,
}

impl TakesTurns for ApplyStage {
    type Input = ApplyInput;

    /// Applies one batch and compacts one slice of the key index. A fatal error stops the member.
    ///
    /// The index is also compacted in turns without input. Otherwise, with many keys and few writes, the next
    /// compaction would restart the index compaction before it had finished.
    fn turn(&mut self) -> Flow {
        if let Some(installing) = self.installing.take() {
            match installing.poll() {
                Ok(None) => {
                    self.installing = Some(installing);
                    return Flow::Continue;
                }
                Ok(Some(installed)) => return self.take_over(installing, installed),
                Err(()) => return Flow::Stop,
            }
        }
        let mut entries = Vec::new();
        let mut flow = Flow::Continue;
        let mut snapshot = None;
        while entries.len() < ENTRIES_PER_BATCH {
            match self.inputs.try_recv() {
                Ok(ApplyInput::Entries { entries: more, notices }) => {
                    if entries.is_empty() {
                        entries = more;
                    } else {
                        entries.extend(more);
                    }
                    self.notices.enqueue(notices, self.shared.local.clock.elapsed());
                }
                // Later entries stay in the queue until the snapshot is installed.
                Ok(ApplyInput::Snapshot(received)) => {
                    snapshot = Some(received);
                    break;
                }
                Ok(ApplyInput::Stop) => {
                    flow = Flow::Stop;
                    break;
                }
                Err(_) => break,
            }
        }
        if let Err(error) = self.apply_batch(entries) {
            let is_damage = matches!(error, Fatal::File(SourceError::Unreadable(_)));
            let kind = if is_damage { FailureKind::Damage } else { FailureKind::Apply };
            self.shared.local.fail(kind, format!("apply: {error}"));
            return Flow::Stop;
        }
        self.send_notices();
        self.compact_index();
        if let Some(snapshot) = snapshot {
            self.begin_install(*snapshot);
        }
        flow
    }

    fn idle_for(&self) -> Option<Duration> {
        match (&self.installing, self.index_compaction) {
            (Some(_), _) => Some(INSTALLATION_POLL),
            (None, IndexCompactionState::Unfinished) if self.awaited_plan.strong_count() > 0 => {
                self.notices.due_in(self.shared.local.clock.elapsed()).or(Some(PLAN_POLL))
            }
            (None, IndexCompactionState::Unfinished) => Some(INDEX_PAUSE),
            (None, IndexCompactionState::Done) => self.notices.due_in(self.shared.local.clock.elapsed()),
        }
    }

    fn end(self: Box<Self>) {}
}

impl ApplyStage {
    pub fn new(
        state: State,
        shared: Arc<Shared>,
        inputs: Receiver<ApplyInput>,
        to_raft: Inlet<RaftInput>,
        runtime: Handle,
        start: Start,
    ) -> ApplyStage {
        shared.files.space.count_tombstones(&shared.store.views.load());
        let is_below_its_release =
            state.cluster.version().is_some_and(|version| version < own_version().without_patch());
        ApplyStage {
            state,
            shared,
            inputs,
            to_raft,
            runtime,
            conf_state: start.conf_state,
            applied: start.applied,
            snapshot_index: start.snapshot_index,
            conf_state_changed: false,
            raft_waits: false,
            // The restart may have interrupted a compaction. If not, the first slice finds nothing to do.
            index_compaction: IndexCompactionState::Unfinished,
            awaited_plan: Weak::new(),
            answers: Vec::new(),
            unreported_bytes: 0,
            // The member may have stopped before it took the checkpoint that a downgrade requires.
            snapshot_is_forced: is_below_its_release,
            installing: None,
            notices: CommitNotices::default(),
            corrections: Vec::new(),
            last_v2_request: start.last_v2_request,
        }
    }

    fn send_notices(&mut self) {
        let due = self
            .notices
            .take_due(self.shared.consensus.raft.sent_commit(), self.shared.local.clock.elapsed());
        if !due.is_empty() {
            self.shared.local.network.send(due);
        }
    }

    fn take_over(&mut self, installing: Installing, installed: Installed) -> Flow {
        match self.finish_install(installing, installed) {
            Ok(()) => Flow::Continue,
            Err(error) => {
                self.shared
                    .local
                    .fail(FailureKind::Snapshot, format!("install a snapshot from the leader: {error}"));
                Flow::Stop
            }
        }
    }

    fn compact_index(&mut self) {
        if self.index_compaction == IndexCompactionState::Done || self.awaited_plan.strong_count() > 0 {
            return;
        }
        let started = Instant::now();
        self.index_compaction = self.state.store.compact_index(INDEX_SLICE);
        let millis = started.elapsed().as_secs_f64() * 1000.0;
        self.shared.local.metrics.mvcc.index_compaction_pause.observe(millis);
    }

    fn apply_batch(&mut self, entries: Vec<Entry>) -> Result<(), Fatal> {
        if entries.is_empty() {
            return Ok(());
        }
        let term_before = self.applied.term;
        let mut bytes = 0;
        for entry in entries {
            let entry_bytes = entry.data.len() + ENTRY_OVERHEAD_BYTES;
            self.unreported_bytes += entry_bytes;
            bytes += entry_bytes as u64;
            self.apply_entry(entry)?;
        }
        // This holds after applying entries, but not right after an installation: a received database file
        // may be ahead of raft's commit index.
        let (applied, committed) = (self.applied.index, self.shared.consensus.raft.committed());
        assert!(applied <= committed, "applied index {applied} is past the commit index {committed}");
        self.publish(bytes)?;
        if self.applied.term > term_before {
            self.settle_older_proposals();
        }
        self.checkpoint_when_due();
        self.wait_for_backend();
        Ok(())
    }

    /// Blocks while too many applied bytes are not yet folded.
    fn wait_for_backend(&self) {
        let shared = &self.shared;
        shared.local.background.wait_while(UNFOLDED_POLL, || {
            shared.files.database.unfolded_bytes() > UNFOLDED_BYTES_MAX
                && shared.local.stop.borrow().is_none()
        });
    }

    /// Repeats or fails the pending proposals of earlier terms, so that their clients need not wait for a timeout.
    ///
    /// All entries of earlier leaders precede the first entry of this term. A proposal that is still
    /// unanswered is therefore lost for good if only its own term's leader could append it. Any other proposal may still
    /// be in transit, because etcd forwards it to the next leader.
    fn settle_older_proposals(&self) {
        let (term, waiters) = (self.applied.term, &self.shared.in_flight.waiters);
        for (id, data) in waiters.take_lost(term) {
            self.shared.local.metrics.server.proposals_repeated.inc();
            self.to_raft.send(RaftInput::Propose { id, proposal: Proposal::Request(data) }).ok();
        }
        let lost = waiters.answer_older(term, &Err(Error::TimeoutLeaderFailure));
        if lost > 0 {
            tracing::info!(
                term = term.0,
                proposals = lost,
                "gave up proposals that an earlier leader did not commit"
            );
        }
    }

    fn apply_entry(&mut self, entry: Entry) -> Result<(), Fatal> {
        let position = Applied { index: entry.index, term: entry.term };
        assert_eq!(position.index, self.applied.index.next(), "an entry was left out or applied twice");
        match entry.kind {
            // Compat: an empty entry is a leader's first entry, or stands for a configuration change that
            // raft dropped.
            EntryKind::Normal if entry.data.is_empty() => self.promote_lessor_if_leader(position.term),
            EntryKind::Normal => self.apply_request(position.index, entry.data)?,
            EntryKind::ConfChange | EntryKind::ConfChangeV2 => self.apply_conf_change(&entry)?,
        }
        self.raft_waits |= position.term > self.applied.term;
        self.applied = position;
        Ok(())
    }

    /// Promotes the lessor if this member leads in `term`. From then on this member decides when leases
    /// expire.
    fn promote_lessor_if_leader(&mut self, term: Term) {
        // Check the leadership under the lessor's lock. The raft stage publishes a loss of leadership before
        // it demotes the lessor, so a promotion cannot undo that demotion.
        let mut lessor = self.shared.store.lessor.lock();
        if self.shared.consensus.is_leader()
            && self.shared.consensus.raft.term() == term
            && !lessor.is_primary()
        {
            lessor.promote(self.shared.local.clock.now(), self.shared.local.config.election_timeout);
        }
    }

    // --- effects ---

    fn publish(&mut self, bytes: u64) -> Result<(), Fatal> {
        let effects = self.state.take_effects();
        if effects.auth_changed {
            self.publish_auth(&self.state.auth);
        }
        let chunk = self.state.store.publish();
        if let Some(plan) = &effects.compaction {
            tracing::info!(revision = plan.revision().get(), "compact tree index");
            // An unfinished index compaction does not wait for this newer plan. Otherwise overlapping
            // compactions could postpone the index compaction for ever.
            if self.index_compaction == IndexCompactionState::Done {
                self.awaited_plan = plan.lifetime();
            }
            self.index_compaction = IndexCompactionState::Unfinished;
        }
        let view = self.shared.store.views.load();
        self.publish_side_state(&effects);
        match self.shared.store.hub.publish(&*view, &effects.changes) {
            Ok(()) => {}
            // Only watchers wanted the damaged page, and the hub has dealt with them.
            Err(MvccError::Source(SourceError::Unreadable(error))) => self.shared.local.suspect_damage(error),
            Err(MvccError::Source(error)) => return Err(Fatal::File(error)),
            Err(other) => unreachable!("publishing reads no given revision: {other}"),
        }
        let configured = std::mem::take(&mut self.conf_state_changed);
        let conf_state = configured.then(|| self.conf_state.clone());
        let unreadable = self.take_obsolete_v2_index();
        let batch = Batch {
            unfolded: Some(Unfolded::new(&self.shared.files, bytes, chunk.as_deref())),
            chunk,
            writes: self.corrections.drain(..).chain(effects.writes.into_iter().map(file_write)).collect(),
            applied: self.applied,
            conf_state,
            compaction: effects.compaction,
        };
        self.shared.files.batches_to_backend.send(Box::new(batch)).ok();
        // Publish the applied index only after sending the batch. A caller that sees the index may rely on
        // the backend having the batch.
        self.shared.consensus.raft.set_applied(self.applied.index, self.applied.term);
        if let Some(index) = unreadable {
            let (applied, conf_state) = (self.applied.index, self.conf_state.clone());
            self.to_raft.send(RaftInput::ForgetLog { index, applied, conf_state }).ok();
        }
        for (id, answer) in self.answers.drain(..) {
            self.shared.in_flight.waiters.answer(id, answer);
        }
        self.shared.in_flight.apply_waiters.reached(self.applied.index);
        self.report_applied();
        self.note_metrics(view.revision().to_wire(), view.key_count());
        Ok(())
    }

    /// Reports the applied index to raft if a report is due.
    ///
    /// Waking raft for every batch is costly, so normally there is one report per [`UNREPORTED_BYTES_MAX`].
    /// The report is sent at once if raft needs it to hand out a large entry for applying, to accept a
    /// configuration change, or to start an election.
    fn report_applied(&mut self) {
        let raft = &self.shared.consensus.raft;
        let is_awaited =
            std::mem::take(&mut self.raft_waits) || raft.waits_for_applied() || raft.leader().is_none();
        if !is_awaited && self.unreported_bytes < UNREPORTED_BYTES_MAX {
            return;
        }
        self.unreported_bytes = 0;
        let (index, conf_state) = (self.applied.index, self.conf_state.clone());
        self.to_raft.send(RaftInput::Applied { index, conf_state }).ok();
    }

    /// Returns the index of the last v2 request and forces a checkpoint, once no 3.5 member is left. The log
    /// must be dropped up to that index, because etcd 3.7 cannot read a v2 request, from disk or from its
    /// leader.
    fn take_obsolete_v2_index(&mut self) -> Option<Index> {
        let is_gone = self.state.cluster.version().is_some_and(|version| version >= V2_REQUESTS_END);
        let last = self.last_v2_request.filter(|_| is_gone)?;
        self.last_v2_request = None;
        self.snapshot_is_forced = true;
        Some(last)
    }

    fn publish_auth(&self, auth: &auth::Store) {
        self.shared.local.metrics.server.auth_revision.set(auth.revision() as i64);
        self.shared.accounts.auth.store(Arc::new(auth.clone()));
    }

    fn publish_side_state(&mut self, effects: &Effects) {
        if effects.alarms_changed {
            self.shared.store.alarms.store(Arc::new(self.state.alarms.clone()));
        }
        if effects.cluster_changed {
            let (before, now) =
                (self.shared.consensus.cluster.load().version(), self.state.cluster.version());
            if now < before {
                // The log after the last snapshot must hold nothing that the older release cannot read.
                tracing::info!("Cluster version downgrade detected, forcing snapshot");
                self.snapshot_is_forced = true;
            }
            self.shared.consensus.publish_cluster(&self.state.cluster);
        }
        let put_bytes: usize = effects.changes.iter().map(put_bytes).sum();
        self.shared.local.metrics.mvcc.total_put_size.add(put_bytes as f64);
        let metrics = &self.shared.local.metrics.lease;
        for ttl_secs in &effects.granted_ttls_secs {
            metrics.granted.inc();
            metrics.ttl.observe(*ttl_secs as f64);
        }
        metrics.revoked.inc_by(effects.revoked_leases);
    }

    fn note_metrics(&self, revision: i64, keys: usize) {
        let metrics = &self.shared.local.metrics;
        metrics.server.proposals_applied.set(self.applied.index.0 as i64);
        metrics.mvcc.current_revision.set(revision);
        metrics.mvcc.keys.set(keys as i64);
        let compacted = self.state.store.compact_revision().map_or(-1, |revision| revision.to_wire());
        metrics.mvcc.compact_revision.set(compacted);
    }

    /// Starts a checkpoint after more than `--snapshot-count` entries, or if one is forced.
    fn checkpoint_when_due(&mut self) {
        let is_due = self.applied.index > self.snapshot_index.plus(self.shared.local.config.snapshot_count);
        let is_requested = self.shared.files.log_health.take_checkpoint_request();
        let is_forced = std::mem::take(&mut self.snapshot_is_forced) || is_requested;
        if !is_due && !is_forced {
            return;
        }
        tracing::info!(
            local_member_id = %self.shared.local.member_id,
            local_member_applied_index = self.applied.index.0,
            local_member_snapshot_index = self.snapshot_index.0,
            local_member_snapshot_count = self.shared.local.config.snapshot_count,
            snapshot_forced = is_forced,
            "triggering snapshot"
        );
        self.snapshot_index = self.applied.index;
        let checkpoint = BackendInput::Checkpoint {
            applied: self.applied,
            conf_state: self.conf_state.clone(),
            v2_store: v2_store::dump(&self.state.cluster, self.applied.index),
        };
        self.shared.files.to_backend.send(checkpoint).ok();
        let (index, conf_state) = (self.applied.index, self.conf_state.clone());
        self.to_raft.send(RaftInput::Checkpoint { index, conf_state }).ok();
    }
}

/// Checks that an entry forwarded by another member can be decoded. A malformed entry would stop every member
/// once it is committed.
pub fn check_proposed(entry: &Entry) -> Result<(), Fatal> {
    match entry.kind {
        EntryKind::Normal if entry.data.is_empty() => Ok(()),
        EntryKind::Normal => Request::decode(entry.data.clone()).map(drop).map_err(Fatal::Command),
        EntryKind::ConfChange | EntryKind::ConfChangeV2 => member_change_of(entry).map(drop),
    }
}

/// The position of the replicated state when the stage starts.
pub struct Start {
    pub conf_state: ConfState,
    pub applied: Applied,
    pub snapshot_index: Index,
    /// Index of the last v2 request after the snapshot.
    pub last_v2_request: Option<Index>,
}

/// Returns the bytes of key and value, or 0 for a delete.
fn put_bytes(change: &mvcc::Change) -> usize {
    match change.kind {
        ChangeKind::Put { .. } => {
            change.key.len() + mvcc::Record::parse(&change.kv).map_or(0, |record| record.value.len())
        }
        ChangeKind::Delete => 0,
    }
}
