//! Sends the database file to a follower as a snapshot, and installs one received from the leader.

use bolt::Db;
use crossbeam_channel::Sender;
use disk::OpenMode;
use golang::number::human_bytes;
use raft::{Index, Message, Snapshot, SnapshotMetadata, SnapshotStatus};
use storage::{ReplaceError, applied, make_buckets, v2_store};

use super::{BackendStage, Mode, options, seal};
use crate::background::DutyCycle;
use crate::stages::backend::restore;
use crate::state::inputs::{Installed, RaftInput};
use crate::state::snapshot_reader::SnapshotReader;

impl BackendStage {
    /// Sends the database file with a `Snap` message. The metadata comes from the file, which may be newer
    /// than the snapshot that raft chose.
    pub(super) fn send_snapshot(&mut self, message: Message) {
        let id = membership::MemberId(message.to);
        if let Err(error) = self.try_send_snapshot(message) {
            tracing::error!(error, "failed to make a snapshot for another member");
            self.to_raft.send(RaftInput::SnapshotSent { id, status: SnapshotStatus::Failed }).ok();
        }
    }

    fn try_send_snapshot(&self, mut message: Message) -> Result<(), String> {
        let to = membership::MemberId(message.to);
        let tx = self.db.begin_read();
        let at = applied(&tx).map_err(|error| self.local.file_error(&error).to_string())?;
        let cluster = restore::cluster(&tx, &self.path)
            .inspect_err(|error| self.local.suspect_damage(error.clone()))?;
        let metadata =
            SnapshotMetadata { conf_state: restore::conf_state_of(&cluster), index: at.index, term: at.term };
        // Compat: etcd 3.6 and older take their members from the v2 store.
        let data = v2_store::dump(&cluster, at.index).into();
        message.snapshot = Some(Snapshot { data, metadata });
        let reader = SnapshotReader::open(&tx, self.local.clone()).map_err(|error| error.to_string())?;
        tracing::info!(
            snapshot_index = at.index.0,
            remote_peer_id = %to,
            bytes = reader.size(),
            size = human_bytes(reader.size()),
            "sending database snapshot"
        );
        self.local.network.send_snapshot(message, reader);
        Ok(())
    }

    /// Replaces the database file with the snapshot received for `index`. Drops waiting batches and
    /// compactions, which the snapshot supersedes.
    pub(super) fn install(&mut self, index: Index, done: Sender<Installed>) {
        self.abandon_defrag();
        self.waiting.clear();
        self.cadence.restart(&[], self.local.clock.elapsed());
        self.folded = None;
        self.compaction = None;
        self.next_compactions.clear();
        // The apply stage runs one installation at a time, so this never overwrites the deferred inputs of an
        // earlier installation.
        self.mode = Mode::Installing { deferred: Vec::new() };
        match self.replace_file(index) {
            Ok(db) => {
                self.switch_to(db);
                self.local.forget_damage();
                self.note_sizes();
                self.read_installed(done);
            }
            Err(why) => drop(done.send(Err(why))),
        }
    }

    /// Reads the state from the installed file, and seals it, in a background job. It makes no pauses, because the
    /// cluster has no spare member until it ends.
    fn read_installed(&self, done: Sender<Installed>) {
        let (db, path, local) = (self.db.clone(), self.path.clone(), self.local.clone());
        let read = move || {
            let tx = db.begin_read();
            let restored = restore::parts(&tx, &path, &local.config)
                .and_then(|parts| parts.with_keys(tx, &path))
                .and_then(|restored| match seal(&db, &restored.state.store, &*local.disk, &local.config) {
                    Ok(()) => Ok(restored),
                    Err(error) => Err(format!("add checksums to {}: {error}", path.display())),
                });
            drop(db);
            done.send(restored).ok();
        };
        let started = self.local.background.start_with("install", DutyCycle::Full, read, |read, _| read());
        if let Err((error, read)) = started {
            tracing::warn!(
                %error,
                "failed to start a thread; the backend reads the installed snapshot itself"
            );
            read();
        }
    }

    fn replace_file(&mut self, index: Index) -> Result<Db, String> {
        let dir = disk::parent_of(&self.path);
        let received = storage::received_snapshot(dir, index);
        let failed =
            |action: &str, error: &dyn std::fmt::Display| format!("{action} {}: {error}", received.display());
        let exists = self.local.disk.exists(&received).map_err(|error| failed("look for", &error))?;
        if !exists {
            return Err(format!(
                "failed to find database snapshot file (snap: snapshot file doesn't exist): {}",
                received.display()
            ));
        }
        let file =
            self.local.disk.open(&received, OpenMode::ReadWrite).map_err(|error| failed("open", &error))?;
        let db = Db::open(file, options(&self.local.config)).map_err(|error| failed("open", &error))?;
        storage::verify_without_keys(&db.begin_read()).map_err(|error| failed("check", &error))?;
        make_buckets(&db).map_err(|error| failed("complete", &error))?;
        storage::replace_database(self.local.disk.as_ref(), &received, &self.path).map_err(|error| {
            match error {
                ReplaceError::Rename(error) => failed("rename", &error),
                ReplaceError::SyncDir(error) => failed("sync the directory of", &error),
            }
        })?;
        if let Err(error) = storage::purge_received_snapshots(self.local.disk.as_ref(), dir, index) {
            tracing::warn!(%error, "failed to remove older received snapshots");
        }
        Ok(db)
    }
}
