//! Exchanges a member's files for new ones, so that no member can start from a half-done exchange.
//!
//! No directory of the member is renamed, because each may be a mount point, and because a member that finds no log
//! starts empty. The files move one by one, while a *blocker* lies beside the log's segments: a directory with the name
//! of a segment, on which every release of etcd and Kelson exits.
//!
//! 1. The new files are built in `member.recovering`. Until the blocker exists, a later run discards them.
//! 2. The blocker is created. From here on, a later run finishes the exchange.
//! 3. The old files move to `member.before-recover`, and the mark `moved` records that.
//! 4. The new files move into place, and the blocker is removed.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use disk::{Disk, LockKind, OpenMode};

use crate::error::{Error, Result};
use crate::export::{EXPORT_NAME, REPORT_NAME};
use crate::files::{self, Paths, exists, make_dirs, names, relocate, sync_dir};

const BLOCKER: &str = "fffffffffffffffe-fffffffffffffffe.wal";
const STAGING: &str = "member.recovering";
const KEPT: &str = "member.before-recover";

/// The files in [`STAGING`] that hold the name of the directory for the old files, and the path of the log.
const KEPT_NOTE: &str = "kept-in";
const WAL_NOTE: &str = "wal-dir";
const MOVED_MARK: &str = "moved";

/// The names in `member` that describe the old files.
const OLD_NAMES: [&str; 3] = [wal::DAMAGED_DIR, "lost-data", "revision-times"];

/// Returns a directory for the old files that no earlier recovery has used.
pub(crate) fn vacant_name(disk: &dyn Disk, paths: &Paths) -> Result<PathBuf> {
    Ok(kept_name(paths, earlier_count(disk, paths)? + 1))
}

/// Returns the directory with the old files of the latest recovery, if there is one.
pub(crate) fn last_kept(disk: &dyn Disk, paths: &Paths) -> Result<Option<PathBuf>> {
    let count = earlier_count(disk, paths)?;
    Ok((count > 0).then(|| kept_name(paths, count)))
}

fn earlier_count(disk: &dyn Disk, paths: &Paths) -> Result<u64> {
    let mut count = 0;
    while exists(disk, &kept_name(paths, count + 1))? {
        count += 1;
    }
    Ok(count)
}

fn kept_name(paths: &Paths, number: u64) -> PathBuf {
    paths.data_dir.join(if number == 1 { KEPT.to_owned() } else { format!("{KEPT}.{number}") })
}

/// Calls `build` to create the new files in a directory, and exchanges the old ones for them.
pub(crate) fn run(
    disk: &dyn Disk,
    paths: &Paths,
    kept: &Path,
    build: impl FnOnce(&Path) -> Result<()>,
) -> Result<()> {
    let staging = paths.data_dir.join(STAGING);
    discard(disk, &staging)?;
    let built = make_dirs(disk, &staging).and_then(|()| build(&staging)).and_then(|()| {
        files::write(disk, &staging.join(KEPT_NOTE), kept.file_name().unwrap_or_default().as_bytes())?;
        // The data directory may have another path in a later run, for example in a container.
        let wal_dir = paths.wal_dir.strip_prefix(&paths.data_dir).unwrap_or(&paths.wal_dir);
        files::write(disk, &staging.join(WAL_NOTE), wal_dir.as_os_str().as_bytes())
    });
    if built.is_err() {
        // The first error matters more, and a later run discards the rest.
        discard(disk, &staging).ok();
        return built;
    }
    make_dirs(disk, &paths.wal_dir.join(BLOCKER))?;
    exchange(disk, paths, kept)
}

/// Returns whether a recovery was interrupted while it exchanged the files. No member can start then.
pub fn is_interrupted(disk: &dyn Disk, paths: &Paths) -> Result<bool> {
    Ok(interrupted(disk, paths)?.is_some())
}

/// Returns the paths of an interrupted exchange. `paths` need not name its log.
fn interrupted(disk: &dyn Disk, paths: &Paths) -> Result<Option<Paths>> {
    if exists(disk, &paths.wal_dir.join(BLOCKER))? {
        return Ok(Some(paths.clone()));
    }
    let note = paths.data_dir.join(STAGING).join(WAL_NOTE);
    if !exists(disk, &note)? {
        return Ok(None);
    }
    let wal_dir = paths.data_dir.join(OsStr::from_bytes(&files::read(disk, &note)?));
    Ok(exists(disk, &wal_dir.join(BLOCKER))?.then(|| Paths { wal_dir, ..paths.clone() }))
}

/// Finishes an interrupted recovery. Returns the directory of the old files, or `None` if there was nothing to finish.
pub fn finish_interrupted(disk: &dyn Disk, paths: &Paths) -> Result<Option<PathBuf>> {
    let Some(paths) = interrupted(disk, paths)? else { return Ok(None) };
    let note = paths.data_dir.join(STAGING).join(KEPT_NOTE);
    let kept = paths.data_dir.join(OsStr::from_bytes(&files::read(disk, &note)?));
    // The blocker may have been created, but not synced.
    sync_dir(disk, &paths.wal_dir)?;
    exchange(disk, &paths, &kept)?;
    Ok(Some(kept))
}

fn exchange(disk: &dyn Disk, paths: &Paths, kept: &Path) -> Result<()> {
    let (staging, member_dir) = (paths.data_dir.join(STAGING), paths.member_dir());
    // A second run must not take this one for an interrupted one.
    let note = staging.join(KEPT_NOTE);
    let lock = disk.open(&note, OpenMode::ReadOnly).map_err(Error::io("open", &note))?;
    lock.try_lock(LockKind::Exclusive).map_err(Error::io("lock", &note))?;
    let move_some = |from: &Path, to: &Path, is_moved: &dyn Fn(&str) -> bool| {
        let names = names(disk, from)?.into_iter().filter(|name| is_moved(&name.to_string_lossy()));
        names.into_iter().try_for_each(|name| relocate(disk, &from.join(&name), &to.join(&name)))
    };
    let sync_existing = |dirs: &[PathBuf]| {
        dirs.iter().try_for_each(|dir| if exists(disk, dir)? { sync_dir(disk, dir) } else { Ok(()) })
    };
    let live_dirs = [paths.snap_dir(), paths.wal_dir.clone(), member_dir.clone()];
    if !exists(disk, &staging.join(MOVED_MARK))? {
        make_dirs(disk, kept)?;
        // Once the old database file is kept, one in its place comes from a start of etcd that failed on the blocker.
        // The new file replaces that one.
        let is_database_kept = exists(disk, &kept.join("snap/db"))?;
        let is_old = |name: &str| name != "lost+found" && !(name == "db" && is_database_kept);
        move_some(&paths.snap_dir(), &kept.join("snap"), &is_old)?;
        let is_of_log =
            |name: &str| name.contains(".wal") || name.ends_with(".tmp") || name == wal::DAMAGED_DIR;
        move_some(&paths.wal_dir, &kept.join("wal"), &|name| name != BLOCKER && is_of_log(name))?;
        move_some(&member_dir, kept, &|name| OLD_NAMES.contains(&name))?;
        // An interrupted run may have moved a file without syncing its directories.
        sync_existing(&[kept.join("snap"), kept.join("wal"), kept.to_owned(), paths.data_dir.clone()])?;
        sync_existing(&live_dirs)?;
        files::write(disk, &staging.join(MOVED_MARK), b"")?;
    }
    sync_dir(disk, &staging)?;
    move_some(&staging, kept, &|name| name == EXPORT_NAME || name == REPORT_NAME)?;
    move_some(&staging.join("snap"), &paths.snap_dir(), &|_| true)?;
    move_some(&staging.join("wal"), &paths.wal_dir, &|_| true)?;
    sync_existing(&live_dirs)?;
    let blocker = paths.wal_dir.join(BLOCKER);
    disk.remove_dir(&blocker).map_err(Error::io("remove", &blocker))?;
    sync_dir(disk, &paths.wal_dir)?;
    discard(disk, &staging)
}

fn discard(disk: &dyn Disk, staging: &Path) -> Result<()> {
    if exists(disk, staging)? {
        disk.remove_dir_all(staging).map_err(Error::io("remove", staging))?;
        sync_dir(disk, disk::parent_of(staging))?;
    }
    Ok(())
}
