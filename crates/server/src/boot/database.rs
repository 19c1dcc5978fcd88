//! Opening the database file.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bolt::Db;
use disk::OpenMode;
use storage::ReplaceError;

use super::{Dir, Result, io};
use crate::stages::backend;

/// While another process locks the database file: the longest wait, the delay before a warning, and the retry
/// interval.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(30);
const LOCK_WAIT_QUIET: Duration = Duration::from_secs(1);
const LOCK_POLL: Duration = Duration::from_millis(20);

/// Whether the database file may be unborn, that is, left half created by a power cut.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FileAge {
    MayBeUnborn,
    Old,
}

impl Dir<'_> {
    /// Opens the database file. Waits up to [`LOCK_WAIT_MAX`] for its lock, which an exiting process may
    /// still hold.
    pub(super) fn try_open_db(&self) -> std::result::Result<Db, bolt::Error> {
        let started = Instant::now();
        let mut has_warned = false;
        loop {
            match self.try_open_db_now() {
                Err(bolt::Error::Locked) if started.elapsed() < LOCK_WAIT_MAX => {}
                opened => return opened,
            }
            if !has_warned && started.elapsed() > LOCK_WAIT_QUIET {
                has_warned = true;
                tracing::warn!(
                    path = %self.db_path.display(),
                    "db file is locked by another process, possibly another etcd; waiting for it to end"
                );
            }
            std::thread::sleep(LOCK_POLL);
        }
    }

    fn try_open_db_now(&self) -> std::result::Result<Db, bolt::Error> {
        let file = self
            .disk
            .open(&self.db_path, OpenMode::Create)
            .map_err(|error| bolt::Error::Io { action: "open", error: Arc::new(error) })?;
        Db::open(file, backend::options(self.config))
    }

    pub(super) fn open_db(&self, age: FileAge) -> Result<Db> {
        let started = Instant::now();
        let db = match self.try_open_db() {
            Err(bolt::Error::Unborn { .. }) if age == FileAge::MayBeUnborn => {
                tracing::warn!(
                    path = %self.db_path.display(),
                    "recreating the database file: its creation was interrupted"
                );
                self.disk
                    .remove_file(&self.db_path)
                    .map_err(io(format!("remove {}", self.db_path.display())))?;
                self.try_open_db()
            }
            opened => opened,
        };
        let db = db.map_err(|error| self.file_error(error))?;
        storage::verify_without_keys(&db.begin_read()).map_err(|error| self.file_error(error))?;
        self.disk
            .sync_dir(&self.snap_dir)
            .map_err(io(format!("sync directory {}", self.snap_dir.display())))?;
        tracing::info!(path = %self.db_path.display(), took = ?started.elapsed(), "opened backend db");
        let db = self.defragment_when_sparse(db)?;
        backend::warn_of_small_mapping(&db, self.config);
        storage::make_buckets(&db).map_err(|error| self.file_error(error))?;
        Ok(db)
    }

    /// Replaces the database file, which must be closed.
    pub(super) fn replace_db_with(&self, replacement: &Path) -> Result<()> {
        storage::replace_database(self.disk.as_ref(), replacement, &self.db_path)
            .map_err(ReplaceError::into_io)
            .map_err(io(format!("rename {}", replacement.display())))
    }

    /// Defragments the database file if its free space reaches `--bootstrap-defrag-threshold-megabytes`.
    fn defragment_when_sparse(&self, db: Db) -> Result<Db> {
        let threshold = self.config.bootstrap_defrag_threshold_megabytes;
        if threshold == 0 {
            return Ok(db);
        }
        let stats = db.stats();
        let free_megabytes = (stats.size_bytes() - stats.in_use_bytes()) >> 20;
        if free_megabytes < threshold {
            tracing::info!(free_megabytes, threshold, "Skipping defragmentation");
            return Ok(db);
        }
        // The copy gets new branch pages, which would hide damage from the checks that follow.
        db.begin_read().verify(None).map_err(|error| self.file_error(error))?;
        let copy = self.snap_dir.join("db.tmp.bootstrap");
        let copied =
            backend::copy_to(self.disk.as_ref(), &db.begin_read(), &copy, &mut || ControlFlow::Continue(()));
        if let Err(error) = copied {
            tracing::warn!(%error, "failed to defragment the database file; continuing without");
            // If the removal fails, the next start removes the copy.
            let _ = self.disk.remove_file(&copy);
            return Ok(db);
        }
        drop(db);
        self.replace_db_with(&copy)?;
        tracing::info!(free_megabytes, "finished defragmenting directory");
        self.try_open_db().map_err(|error| self.file_error(error))
    }
}
