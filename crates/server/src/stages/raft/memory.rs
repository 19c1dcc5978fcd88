//! Trims the in-memory log, keeping enough entries for lagging followers.

use std::time::Duration;

use bytes::Bytes;
use membership::MemberId;
use raft::{ConfState, Index, SnapshotStatus};

use super::RaftStage;

/// Applied entries between two compactions of the in-memory log.
const MEMORY_COMPACTION_STEP: u64 = 100;

/// How long trimming pauses after a snapshot was sent, so that the follower can still get the entries that
/// follow the snapshot. Source: etcd `server/etcdserver/server.go`, `releaseDelayAfterSnapshot`.
const SNAPSHOT_HOLD: Duration = Duration::from_secs(30);

impl RaftStage {
    pub(super) fn note_snapshot_sent(&mut self, id: MemberId, status: SnapshotStatus) {
        self.snapshots_sending = self.snapshots_sending.saturating_sub(1);
        // Trimming does not pause after a failed transfer: the receiver needs a new snapshot anyway, and may
        // keep failing for hours.
        if status == SnapshotStatus::Finished {
            self.hold_until = self.local.clock.elapsed() + SNAPSHOT_HOLD;
        }
        // Trim now, because the next transfer may start before more entries are applied.
        if let Some((index, conf_state)) = self.compaction_due.take() {
            self.compact_memory(index, conf_state);
        }
        self.node.report_snapshot(id.0, status);
    }

    pub(super) fn forget_log(&mut self, index: Index, applied: Index, conf_state: ConfState) {
        self.note_applied(applied, conf_state.clone());
        let storage = self.node.storage_mut();
        // This fails if the storage already has a newer snapshot, which also covers the entries to drop.
        let _ = storage.create_snapshot(applied, conf_state, Bytes::new());
        if storage.compact(index).is_ok() {
            self.compacted = self.compacted.max(index);
        }
    }

    /// Trims the in-memory log to `snapshot_catchup_entries` before the applied `index`. Postpones the trim
    /// during a snapshot transfer and for [`SNAPSHOT_HOLD`] after it, because the follower will need the
    /// entries that follow the snapshot.
    pub(super) fn compact_memory(&mut self, index: Index, conf_state: ConfState) {
        let is_held = self.snapshots_sending > 0 || self.local.clock.elapsed() < self.hold_until;
        let keep = self.local.config.snapshot_catchup_entries;
        let target = Index(index.0.saturating_sub(keep).max(1));
        // Compat: every checkpoint trims the in-memory log, at least by the log's first entry (etcd's
        // `compactRaftLog`).
        let step = if self.has_new_checkpoint { 1 } else { MEMORY_COMPACTION_STEP };
        if target < self.compacted.plus(step) {
            return;
        }
        if is_held {
            self.compaction_due = Some((index, conf_state));
            return;
        }
        let storage = self.node.storage_mut();
        let made = storage.create_snapshot(index, conf_state, Bytes::new());
        if made.is_ok() && storage.compact(target).is_ok() {
            self.compacted = target;
            self.has_new_checkpoint = false;
        }
    }
}
