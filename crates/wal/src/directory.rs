//! Which files of the log's directory belong to the log.
//!
//! The user chooses the directory (`--wal-dir`). It may be a mount point or a symbolic link, and it may hold other
//! files. So the log never removes or replaces the directory, and deletes only files with its own names.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use disk::{Disk, parent_of};

use crate::error::{Context, Error};
use crate::name::{DAMAGED_DIR, REPAIR_MARKER, segments};

/// Names that do not prevent a new log: the directory at the root of an ext4 file system, the file with which a starting
/// member tests for write access, and the directories of a repair.
const IGNORED: [&str; 4] = ["lost+found", ".touch", REPAIR_MARKER, DAMAGED_DIR];

/// Checks that a new log may be created in `dir`: the directory is absent, or holds no segment and no foreign file.
///
/// Compat: etcd deletes the directory with everything in it.
pub fn check_vacant(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    if !disk.exists(dir).context("look for", dir)? {
        return Ok(());
    }
    if !segments(disk, dir)?.is_empty() {
        return Err(Error::Exists { dir: dir.to_path_buf() });
    }
    let is_foreign =
        |name: &PathBuf| !is_unfinished(name) && !IGNORED.map(Path::new).contains(&name.as_path());
    match disk.list(dir).context("list", dir)?.into_iter().find(is_foreign) {
        Some(name) => Err(Error::ForeignFile { dir: dir.to_path_buf(), name }),
        None => Ok(()),
    }
}

/// Returns the path of a segment that does not have its header yet.
pub(crate) fn unfinished_path(dir: &Path, number: u8) -> PathBuf {
    dir.join(format!("next-{number}.tmp"))
}

/// Recognises unfinished segments, etcd's and ours.
fn is_unfinished(name: &Path) -> bool {
    matches!(name.to_str(), Some("0.tmp" | "1.tmp" | "next-0.tmp" | "next-1.tmp" | "next-2.tmp"))
}

/// Removes the unfinished segments of an earlier process.
pub(crate) fn remove_unfinished(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    for name in disk.list(dir).context("list", dir)?.iter().filter(|name| is_unfinished(name)) {
        let path = dir.join(name);
        disk.remove_file(&path).context("remove", &path)?;
    }
    Ok(())
}

/// Makes the names in `dir` durable, and the name of `dir` itself.
pub(crate) fn sync_names(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    disk.sync_dir(dir).context("sync", dir)?;
    let parent = parent_of(dir);
    // In a parent that is read-only or belongs to another user, `dir` was not created by this member.
    let not_ours = [ErrorKind::PermissionDenied, ErrorKind::InvalidInput, ErrorKind::ReadOnlyFilesystem];
    match disk.sync_dir(parent) {
        Err(error) if not_ours.contains(&error.kind()) => Ok(()),
        synced => synced.context("sync", parent),
    }
}
