//! Installs a snapshot from the leader.
//!
//! The backend replaces the database file with the received one, and a low-priority thread reads the state
//! from it. The apply stage then switches to that state in one step.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crossbeam_channel::{Receiver, TryRecvError, bounded};
use mvcc::IndexCompactionState;
use raft::{Snapshot, Term};

use super::ApplyStage;
use crate::background::DutyCycle;
use crate::error::Error;
use crate::stages::apply::old_members::corrections;
use crate::state::inputs::{BackendInput, Installed, RaftInput, Restored};
use crate::state::shared::{InFlight, Shared};

/// An installation that is running on other threads.
pub struct Installing {
    snapshot: Snapshot,
    installed: Receiver<Installed>,
}

impl Installing {
    /// Returns `Ok(None)` while the installation is running, and `Err` if the member stopped before the
    /// installation finished.
    pub fn poll(&self) -> Result<Option<Installed>, ()> {
        match self.installed.try_recv() {
            Ok(installed) => Ok(Some(installed)),
            Err(TryRecvError::Empty) => Ok(None),
            Err(TryRecvError::Disconnected) => Err(()),
        }
    }
}

impl ApplyStage {
    pub(super) fn begin_install(&mut self, snapshot: Snapshot) {
        let index = snapshot.index();
        // Raft ignores snapshots at or below its commit index, and only committed entries are applied.
        assert!(
            index > self.applied.index,
            "a snapshot at {index} is not past the applied index {}",
            self.applied.index
        );
        tracing::info!(
            current_applied_index = self.applied.index.0,
            incoming_leader_snapshot_index = index.0,
            incoming_leader_snapshot_term = snapshot.term().0,
            current_snapshot_index = self.snapshot_index.0,
            "applying snapshot"
        );
        self.shared.local.metrics.server.snapshot_apply_in_progress.inc();
        let (done, installed) = bounded(1);
        self.shared.files.to_backend.send(BackendInput::Install { index, done }).ok();
        self.installing = Some(Installing { snapshot, installed });
    }

    /// Switches to the state of the installed file. Readers of earlier views keep using the old file, which
    /// stays open until they finish.
    pub(super) fn finish_install(
        &mut self,
        installing: Installing,
        installed: Installed,
    ) -> Result<(), String> {
        let Installing { snapshot, .. } = installing;
        let Restored { mut state, lessor, storage_version, applied, unfinished_compaction } = installed?;
        if applied.index < snapshot.index() {
            return Err(format!(
                "the file of the snapshot at {} holds the state of {} only",
                snapshot.index(),
                applied.index
            ));
        }
        let shared = self.shared.clone();
        self.corrections = corrections(&mut state.cluster, storage_version, &snapshot);
        let members_before: Vec<_> = self.state.cluster.members().map(|member| member.id).collect();
        self.publish_auth(&state.auth);
        shared.store.usage.has_snapshot.store(true, Ordering::Release);
        let old = self.state.replace_with(state);
        self.free(old);
        shared.files.space.count_tombstones(&shared.store.views.load());
        // The leader may have sent its database file in the middle of a compaction.
        self.index_compaction = IndexCompactionState::Unfinished;
        *shared.store.lessor.lock() = lessor;
        shared.store.alarms.store(Arc::new(self.state.alarms.clone()));
        shared.consensus.publish_cluster(&self.state.cluster);
        shared.files.storage_version.store(storage_version.map(Arc::new));
        *shared.store.compaction_hashes.lock() = Default::default();
        for id in members_before {
            if self.state.cluster.member(id).is_none() {
                shared.local.forget_peer(id);
            }
        }
        for member in self.state.cluster.members() {
            shared.local.note_peer(member);
        }
        // A joining member may be connected to peers that were removed before the snapshot was taken.
        for id in self.state.cluster.removed() {
            shared.local.network.remove_peer(id);
        }

        self.applied = applied;
        self.snapshot_index = snapshot.index();
        self.conf_state = snapshot.metadata.conf_state.clone();
        let revision = self.state.store.revision();
        shared.store.hub.restore(revision);
        shared.consensus.raft.set_applied(applied.index, applied.term);
        shared.files.to_backend.send(BackendInput::Installed { unfinished_compaction }).ok();
        give_up_proposals(&shared, applied.term);
        shared.in_flight.apply_waiters.reached(applied.index);
        self.to_raft
            .send(RaftInput::Applied { index: snapshot.index(), conf_state: self.conf_state.clone() })
            .ok();
        shared.local.metrics.server.snapshot_apply_in_progress.dec();
        let view = shared.store.views.load();
        self.note_metrics(view.revision().to_wire(), view.key_count());
        tracing::info!(
            applied_index = applied.index.0,
            current_rev = revision.get(),
            current_snapshot_index = self.snapshot_index.0,
            current_applied_index = applied.index.0,
            incoming_leader_snapshot_index = snapshot.index().0,
            incoming_leader_snapshot_term = snapshot.term().0,
            "applied snapshot"
        );
        Ok(())
    }

    /// Drops the old store in the background, because freeing millions of keys would delay the next entries.
    fn free(&self, old: mvcc::Store) {
        if let Err(error) = self.shared.local.background.start("free", DutyCycle::Full, move |_| drop(old)) {
            tracing::warn!(%error, "failed to start a thread to free the state that a snapshot replaced");
        }
    }
}

/// Fails the pending proposals that a snapshot of `term` may contain, instead of letting them time out. The snapshot
/// replaces their entries, so this member cannot know whether they were committed, and must not propose them again.
fn give_up_proposals(shared: &Shared, term: Term) {
    let InFlight { waiters, snapshot_begun, .. } = &*shared.in_flight;
    waiters.drop_requests();
    waiters.answer_older(term, &Err(Error::TimeoutLeaderFailure));
    waiters.answer_before(snapshot_begun.load(Ordering::Relaxed), &Err(Error::Timeout));
}
