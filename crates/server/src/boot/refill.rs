//! Sets a member's damaged files aside, and begins the empty log that the leader refills.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use disk::OpenMode;
use raft::{Answer, Standing};

use super::{Booted, Dir, Result, io};
use crate::state::repair::{Marker, Resumed, Step, history};

impl Dir<'_> {
    /// Takes the steps that remain before the refill, and starts a member that abstains. The marker must not be silent.
    pub(super) fn start_refill(&self, mut marker: Marker) -> Result<Booted> {
        let lock = self.lock_db()?;
        loop {
            marker.step = match marker.step {
                Step::Clearing(answer) if self.has_files()? => self.clear().map(|()| Step::Moving(answer))?,
                Step::Clearing(answer) => Step::Creating(answer),
                Step::Moving(answer) => self.set_aside().map(|()| Step::Creating(answer))?,
                Step::Creating(answer) => {
                    self.begin_log(&marker, answer).map(|()| Step::Refilling(answer))?
                }
                Step::Refilling(_) | Step::Silent => break,
            };
            self.save_marker(&marker)?;
        }
        drop(lock);
        // Without its log, the member has lost the term and the entries that it has acknowledged since.
        let booted = self.restart()?;
        if let Step::Refilling(answer) = marker.step
            && booted.hard_state.term < answer.term
        {
            return Err(super::BootError::Data(format!(
                "the log in {} has lost its term",
                self.wal_dir.display()
            )));
        }
        Ok(self.under_repair(booted, Standing::Abstaining, Resumed { marker, _lock: None }))
    }

    /// Returns whether there is anything to set aside. Files may have appeared in a directory that was empty.
    fn has_files(&self) -> Result<bool> {
        Ok(self.db_bytes() > 0 || !self.log_files()?.is_empty())
    }

    fn db_bytes(&self) -> u64 {
        self.disk.open(&self.db_path, OpenMode::ReadOnly).and_then(|file| file.len()).unwrap_or(0)
    }

    /// Deletes the files that an earlier repair has set aside.
    fn clear(&self) -> Result<()> {
        for dir in [self.config.damaged_dir(), self.wal_dir.join(wal::DAMAGED_DIR)] {
            if self.exists(&dir)? {
                let removed =
                    self.disk.remove_dir_all(&dir).and_then(|()| self.disk.sync_dir(disk::parent_of(&dir)));
                removed.map_err(io(format!("remove {}", dir.display())))?;
            }
        }
        Ok(())
    }

    fn set_aside(&self) -> Result<()> {
        let damaged = self.config.damaged_dir();
        let db_bytes = self.db_bytes();
        let needed_bytes = db_bytes + 2 * self.log.segment_bytes;
        if self.disk.capacity(&self.snap_dir).is_some_and(|disk| disk.writable_bytes() < needed_bytes) {
            tracing::warn!(path = %self.db_path.display(), "deleting the damaged database file: the refill needs its space");
            self.remove_if_present(&self.db_path)?;
        } else if db_bytes == 0 {
            // Taking the lock has created this file, perhaps after an interrupted move of the real one.
            self.remove_if_present(&self.db_path)?;
        }
        let moved = |from: &Path, names: Vec<PathBuf>, to: PathBuf, fallback: PathBuf| {
            let moved = match self.move_files(from, &names, &to) {
                Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                    self.move_files(from, &names, &fallback)
                }
                moved => moved,
            };
            moved.map_err(io(format!("move the files of {} to {}", from.display(), to.display())))
        };
        moved(
            &self.snap_dir,
            self.snap_files()?,
            damaged.join("snap"),
            self.snap_dir.join(wal::DAMAGED_DIR),
        )?;
        moved(&self.wal_dir, self.log_files()?, damaged.join("wal"), self.wal_dir.join(wal::DAMAGED_DIR))?;
        tracing::warn!(
            path = %damaged.display(),
            help = "they are not used again: delete them once the repair has ended",
            "moved the damaged files aside"
        );
        Ok(())
    }

    fn move_files(&self, from: &Path, names: &[PathBuf], to: &Path) -> io::Result<()> {
        disk::make_dirs(self.disk.as_ref(), to)?;
        names.iter().try_for_each(|name| self.disk.rename(&from.join(name), &to.join(name)))?;
        self.disk.sync_dir(to)?;
        self.disk.sync_dir(from)
    }

    fn begin_log(&self, marker: &Marker, answer: Answer) -> Result<()> {
        if let Err(error) =
            history::record(self.disk.as_ref(), self.config, self.clock.unix_time(), answer.term)
        {
            tracing::warn!(path = %self.config.repair_history().display(), %error, "failed to record the repair");
        }
        // An interrupted attempt may have left a log.
        self.delete_files()?;
        self.remove_if_present(&self.config.lost_data_mark())?;
        let mut wal = self.create_log(marker.member_id, marker.cluster_id)?;
        wal.append(Some(&answer.hard_state()), &[])?;
        Ok(wal.sync()?)
    }

    /// Deletes the database file, the snapshots and then the log, which must hold no client's data.
    pub(super) fn delete_files(&self) -> Result<()> {
        for (dir, names) in [(&self.snap_dir, self.snap_files()?), (&self.wal_dir, self.log_files()?)] {
            let removed = names.iter().try_for_each(|name| self.disk.remove_file(&dir.join(name)));
            removed.and_then(|()| self.disk.sync_dir(dir)).map_err(io(format!("empty {}", dir.display())))?;
        }
        Ok(())
    }

    fn snap_files(&self) -> Result<Vec<PathBuf>> {
        self.names_in(&self.snap_dir, |name| {
            name == "db" || name.ends_with(".snap") || name.ends_with(".snap.db")
        })
    }

    /// Returns the segments and their `.broken` copies. The directory may hold other people's files too.
    fn log_files(&self) -> Result<Vec<PathBuf>> {
        self.names_in(&self.wal_dir, |name| name.contains(".wal") && name != wal::REPAIR_MARKER)
    }

    fn names_in(&self, dir: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<PathBuf>> {
        let names = self.disk.list(dir).map_err(io(format!("list {}", dir.display())))?;
        Ok(names.into_iter().filter(|name| name.to_str().is_some_and(&is_wanted)).collect())
    }
}
