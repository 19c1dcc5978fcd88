//! Replaces the database file, and names the files that can take its place.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use bolt::{Db, Layout, Options};
use disk::{Disk, OpenMode};
use raft::Index;

/// The name of a defragmented copy until it replaces the database file. A starting member removes a leftover.
pub const DEFRAG_COPY_NAME: &str = "db.tmp.defrag";

const RECEIVED_SUFFIX: &str = ".snap.db";

/// The step at which [`replace_database`] failed.
#[derive(Debug)]
pub enum ReplaceError {
    /// The old database file is still in place, and may stay in use.
    Rename(io::Error),
    /// The new file is in place, but a power cut can bring back the old one. Neither may be written to.
    SyncDir(io::Error),
}

impl ReplaceError {
    pub fn into_io(self) -> io::Error {
        match self {
            ReplaceError::Rename(error) | ReplaceError::SyncDir(error) => error,
        }
    }
}

impl fmt::Display for ReplaceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReplaceError::Rename(error) => write!(f, "rename the new database file: {error}"),
            ReplaceError::SyncDir(error) => write!(f, "sync the directory of the database file: {error}"),
        }
    }
}

impl std::error::Error for ReplaceError {}

/// Puts `replacement` in the place of `database`, atomically and durably. A crash leaves one of the two files whole
/// under the name `database`.
///
/// `replacement` must be synced, and lie in the same directory. Open handles of both files stay valid.
pub fn replace_database(disk: &dyn Disk, replacement: &Path, database: &Path) -> Result<(), ReplaceError> {
    disk.rename(replacement, database).map_err(ReplaceError::Rename)?;
    disk.sync_dir(disk::parent_of(database)).map_err(ReplaceError::SyncDir)
}

/// Returns the path of the database file that came with the leader's snapshot at `index`.
pub fn received_snapshot(snap_dir: &Path, index: Index) -> PathBuf {
    snap_dir.join(format!("{:016x}{RECEIVED_SUFFIX}", index.0))
}

/// Checks all pages of a snapshot from the leader, without writing to it.
pub fn verify_received(disk: &dyn Disk, path: &Path) -> bolt::Result<()> {
    let file = disk
        .open(path, OpenMode::ReadOnly)
        .map_err(|error| bolt::Error::Io { action: "open", error: Arc::new(error) })?;
    let db = Db::open(file, Options { read_only: true, layout: Layout::Flat, ..Options::default() })?;
    db.begin_read().verify(None)
}

/// Deletes the received snapshots up to `index`. A restart only needs one that is newer than the database file.
pub fn purge_received_snapshots(disk: &dyn Disk, snap_dir: &Path, index: Index) -> io::Result<()> {
    for name in disk.list(snap_dir)? {
        let text = name.to_string_lossy();
        let at = text.strip_suffix(RECEIVED_SUFFIX).and_then(|at| u64::from_str_radix(at, 16).ok());
        if at.is_some_and(|at| Index(at) <= index) {
            disk.remove_file(&snap_dir.join(&name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use disk::OpenMode;
    use disk::mem::{Fault, FaultPoint, MemDisk};

    use super::*;

    #[test]
    fn the_error_tells_which_file_is_in_place() {
        let disk = MemDisk::new();
        let (copy, database) = (Path::new("/snap/copy"), Path::new("/snap/db"));
        disk.create_dir_all("/snap".as_ref()).unwrap();
        disk.open(copy, OpenMode::CreateNew).unwrap().write_at(b"new", 0).unwrap();
        disk.open(database, OpenMode::CreateNew).unwrap();
        let is_replaced = || !disk.open(database, OpenMode::ReadOnly).unwrap().is_empty().unwrap();

        disk.inject(Fault::eio(FaultPoint::Rename));
        assert!(matches!(replace_database(&disk, copy, database), Err(ReplaceError::Rename(_))));
        assert!(!is_replaced());
        disk.inject(Fault::eio(FaultPoint::SyncDir));
        assert!(matches!(replace_database(&disk, copy, database), Err(ReplaceError::SyncDir(_))));
        assert!(is_replaced());
    }
}
