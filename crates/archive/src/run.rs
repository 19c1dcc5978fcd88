//! The conditions under which a restore runs: its pace, its progress, and its scratch file.

use std::cell::RefCell;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use disk::{Disk, File, LockKind, OpenMode, RealDisk};
use replay::Replay;

use crate::error::Error;

/// A run reports once per this many small steps, each of which handles about one record.
const STEPS_PER_REPORT: u32 = 64;
/// A background run syncs this often, because a flood of dirty pages would stall the syncs of the member's log.
const SYNC_BYTES: u64 = 8 << 20;

/// How far the current task has come. The sizes are 0 where they are not known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Step {
    pub task: &'static str,
    pub done_bytes: u64,
    pub total_bytes: u64,
}

/// May sleep. `Break` ends the run with [`Error::Stopped`].
pub type Report<'a> = dyn FnMut(Step) -> ControlFlow<()> + 'a;

pub struct Run<'a> {
    report: &'a mut Report<'a>,
    is_background: bool,
    /// Whether a snapshot must match its SHA-256, and a replay its mark.
    pub checks_hashes: bool,
    step: Step,
    small_steps: u32,
    unsynced_bytes: u64,
    is_stopped: bool,
}

impl<'a> Run<'a> {
    /// Returns a run that uses all cores.
    pub fn foreground(report: &'a mut Report<'a>) -> Run<'a> {
        Run {
            report,
            is_background: false,
            checks_hashes: true,
            step: Step::default(),
            small_steps: 0,
            unsynced_bytes: 0,
            is_stopped: false,
        }
    }

    /// Returns a run that computes on the calling thread only, and spares the disk.
    pub fn background(report: &'a mut Report<'a>) -> Run<'a> {
        Run { is_background: true, ..Run::foreground(report) }
    }

    pub(crate) fn begin(&mut self, task: &'static str, total_bytes: u64) -> Result<(), Error> {
        self.step = Step { task, done_bytes: 0, total_bytes };
        self.advance(0)
    }

    /// Reports progress. Fails if this or an earlier report has asked to stop.
    pub(crate) fn advance(&mut self, bytes: u64) -> Result<(), Error> {
        self.step.done_bytes += bytes;
        self.report();
        if self.is_stopped { Err(Error::Stopped) } else { Ok(()) }
    }

    /// Reports progress after about `bytes` were written to `scratch`.
    pub(crate) fn wrote(&mut self, scratch: &Scratch, bytes: u64) -> Result<(), Error> {
        self.unsynced_bytes += bytes;
        if self.is_background && self.unsynced_bytes >= SYNC_BYTES {
            self.unsynced_bytes = 0;
            scratch.file.sync_data().map_err(Error::io("sync", &scratch.path))?;
        }
        self.advance(bytes)
    }

    /// Follows a small step of work that cannot be stopped halfway.
    pub(crate) fn pause(&mut self) {
        self.small_steps = (self.small_steps + 1) % STEPS_PER_REPORT;
        if self.small_steps == 0 {
            self.report();
        }
    }

    fn report(&mut self) {
        self.is_stopped = self.is_stopped || (self.report)(self.step).is_break();
    }

    pub(crate) fn open_replay(&mut self, scratch: &Scratch) -> Result<Replay, replay::Error> {
        let file = scratch.file.clone();
        if !self.is_background {
            return Replay::open(file, &|limit, work| {
                disk::on_all_cores("index", limit, &|| work(&mut || ()))
            });
        }
        let run = RefCell::new(self);
        Replay::open(file, &|_, work| work(&mut || run.borrow_mut().pause()))
    }
}

/// The file into which a restore writes. Only its owner can read it, and dropping it removes it.
pub struct Scratch {
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn File>,
}

impl Scratch {
    /// Replaces what a killed process has left at `path`. Fails if a running one uses that file.
    pub fn create(path: &Path) -> Result<Scratch, Error> {
        let lock = |mode| {
            let file = RealDisk.open(path, mode)?;
            file.try_lock(LockKind::Exclusive).map(|()| file).map_err(|error| match error.kind() {
                io::ErrorKind::WouldBlock => io::Error::other("another process is writing it"),
                _ => error,
            })
        };
        let created = lock(OpenMode::CreateNew).or_else(|error| {
            if error.kind() != io::ErrorKind::AlreadyExists {
                return Err(error);
            }
            let _left = lock(OpenMode::ReadWrite)?;
            fs::remove_file(path)?;
            lock(OpenMode::CreateNew)
        });
        Ok(Scratch { path: path.to_path_buf(), file: created.map_err(Error::io("create", path))? })
    }

    /// Lets readers open the finished file by its path. No other writer can take it over until this is dropped.
    pub fn admit_readers(&self) -> Result<(), Error> {
        self.file.try_lock(LockKind::Shared).map_err(Error::io("lock", &self.path))
    }

    /// Empties the file. Fails unless its disk then has room for `size_bytes`.
    pub(crate) fn clear_for(&self, size_bytes: u64) -> Result<(), Error> {
        self.file.set_len(0).map_err(Error::io("truncate", &self.path))?;
        let dir = disk::parent_of(&self.path);
        match RealDisk.capacity(dir).map(|capacity| capacity.writable_bytes()) {
            Some(free_bytes) if free_bytes < size_bytes => {
                Err(Error::NoRoom { dir: dir.to_path_buf(), needed_bytes: size_bytes, free_bytes })
            }
            _ => Ok(()),
        }
    }

    /// Converts an error of a replay on this file, after the file has passed its checks.
    pub fn failed(&self, error: impl Into<replay::Error>) -> Error {
        match error.into() {
            replay::Error::Entry { index, reason } => Error::Unappliable { index, reason },
            replay::Error::Database(bolt::Error::Io { action, error }) => {
                Error::io(action, &self.path)(io::Error::new(error.kind(), error))
            }
            error => Error::io("replay onto", &self.path)(io::Error::other(error)),
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        fs::remove_file(&self.path).ok();
    }
}
