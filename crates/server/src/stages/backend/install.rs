//! Sends the database file to a follower as a snapshot, and installs one received from the leader.

use std::path::{Path, PathBuf};

use bolt::Db;
use crossbeam_channel::Sender;
use disk::OpenMode;
use golang::number::human_bytes;
use raft::{Index, Message, Snapshot, SnapshotMetadata, SnapshotStatus};
use storage::{applied, make_buckets, v2_store};

use super::{BackendStage, Mode, options, warn_of_small_mapping};
use crate::stages::backend::restore;
use crate::stages::low_priority::{self, Throttle};
use crate::state::inputs::{Installed, RaftInput};

/// A received file is named by its index, followed by this suffix.
const SUFFIX: &str = ".snap.db";

impl BackendStage {
    /// Sends the database file with a `Snap` message. The metadata comes from the file, which may be newer
    /// than the snapshot that raft chose.
    pub(super) fn send_snapshot(&mut self, mut message: Message) -> bolt::Result<()> {
        let to = membership::MemberId(message.to);
        let tx = self.db.begin_read();
        let at = applied(&tx)?;
        let cluster = match restore::cluster(&tx, &self.path) {
            Ok(cluster) => cluster,
            Err(error) => {
                tracing::error!(error, "failed to make a snapshot for another member");
                let report = RaftInput::SnapshotSent { id: to, status: SnapshotStatus::Failed };
                self.shared.to_raft.send(report).ok();
                return Ok(());
            }
        };
        let metadata =
            SnapshotMetadata { conf_state: restore::conf_state_of(&cluster), index: at.index, term: at.term };
        // Compat: etcd 3.6 and older take their members from the v2 store.
        let data = v2_store::dump(&cluster, at.index).into();
        message.snapshot = Some(Snapshot { data, metadata });
        let image = self.open_snapshot(tx)?;
        tracing::info!(
            snapshot_index = at.index.0,
            remote_peer_id = %to,
            bytes = image.size(),
            size = human_bytes(image.size()),
            "sending database snapshot"
        );
        self.shared.network.send_snapshot(message, image);
        Ok(())
    }

    /// Replaces the database file with the snapshot received for `index`. Drops waiting batches and
    /// compactions, which the snapshot supersedes.
    pub(super) fn install(&mut self, index: Index, done: Sender<Installed>) {
        self.abandon_defrag();
        self.waiting.clear();
        self.waiting_ops = 0;
        self.waiting_since = None;
        self.folded = None;
        self.compaction = None;
        self.next_compactions.clear();
        // The apply stage runs one installation at a time, so no deferred input is lost here.
        self.mode = Mode::Installing { deferred: Vec::new() };
        match self.replace_file(index) {
            Ok(db) => {
                warn_of_small_mapping(&db, &self.shared.config);
                self.shared.file.pins.note_replaced(self.db.stats().size_bytes());
                self.db = db;
                self.note_sizes();
                self.read_installed(done);
            }
            Err(why) => drop(done.send(Err(why))),
        }
    }

    /// Reads the state from the installed file on a throttled low-priority thread. Indexing all keys takes
    /// much CPU time and must not delay other work on this machine.
    fn read_installed(&self, done: Sender<Installed>) {
        let (tx, path, shared) = (self.db.begin_read(), self.path.clone(), self.shared.clone());
        let read = move || {
            let this_thread = |_, work: &mvcc::Work<'_>| {
                let mut throttle = Throttle::begin();
                work(&mut || throttle.sleep_when_due());
            };
            let restored = restore::parts(&tx, &path, &shared.config)
                .and_then(|parts| parts.with_keys(tx, &path, &this_thread));
            done.send(restored).ok();
        };
        if self.shared.clock.is_simulated() {
            return read();
        }
        if let Err((error, read)) = low_priority::spawn_with("install", read, |read| read()) {
            tracing::warn!(
                %error,
                "failed to start a thread; the backend reads the installed snapshot itself"
            );
            read();
        }
    }

    fn replace_file(&mut self, index: Index) -> Result<Db, String> {
        let received = self.path.with_file_name(format!("{:016x}{SUFFIX}", index.0));
        let failed =
            |action: &str, error: &dyn std::fmt::Display| format!("{action} {}: {error}", received.display());
        let exists = self.disk.exists(&received).map_err(|error| failed("look for", &error))?;
        if !exists {
            return Err(format!(
                "failed to find database snapshot file (snap: snapshot file doesn't exist): {}",
                received.display()
            ));
        }
        let file = self.disk.open(&received, OpenMode::ReadWrite).map_err(|error| failed("open", &error))?;
        let db = Db::open(file, options(&self.shared.config)).map_err(|error| failed("open", &error))?;
        storage::verify_without_keys(&db.begin_read()).map_err(|error| failed("check", &error))?;
        make_buckets(&db).map_err(|error| failed("complete", &error))?;
        self.disk.rename(&received, &self.path).map_err(|error| failed("rename", &error))?;
        let dir = self.snap_dir();
        self.disk.sync_dir(&dir).map_err(|error| failed("sync the directory of", &error))?;
        if let Err(error) = self.remove_older_received(&dir, index) {
            tracing::warn!(%error, "failed to remove older received snapshots");
        }
        Ok(db)
    }

    fn snap_dir(&self) -> PathBuf {
        self.path.parent().unwrap_or(Path::new(".")).to_path_buf()
    }

    /// Deletes received snapshots up to `index`. A restart only needs one that is newer than the database
    /// file.
    pub(super) fn remove_older_received(&self, dir: &Path, index: Index) -> std::io::Result<()> {
        for name in self.disk.list(dir)? {
            let text = name.to_string_lossy();
            let at = text.strip_suffix(SUFFIX).and_then(|at| u64::from_str_radix(at, 16).ok());
            if at.is_some_and(|at| Index(at) <= index) {
                self.disk.remove_file(&dir.join(&name))?;
            }
        }
        Ok(())
    }
}
