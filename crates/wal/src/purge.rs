//! Removal of obsolete segments.

use std::path::Path;

use disk::{Disk, OpenMode};
use raft::Index;

use crate::error::{Context, Error};
use crate::name::segments;
use crate::wal::{Wal, lock};

/// Removes the oldest segments until `segments_max` are left (0: no limit), and returns the number removed.
/// Stops at the first segment locked by any process; [`Wal::release_to`] releases our locks.
///
/// May run concurrently with the writer, which is useful because freeing 64 MB can be slow.
pub fn purge(disk: &dyn Disk, dir: &Path, segments_max: usize) -> Result<usize, Error> {
    purge_before(disk, dir, segments_max, Index::MAX)
}

/// Works like [`purge`], but also keeps the segments that hold the entries from `needed` on.
pub fn purge_before(disk: &dyn Disk, dir: &Path, segments_max: usize, needed: Index) -> Result<usize, Error> {
    if segments_max == 0 {
        return Ok(0);
    }
    let all = segments(disk, dir)?;
    let unneeded = all.iter().rposition(|segment| segment.first_index <= needed).unwrap_or(0);
    let surplus = all.len().saturating_sub(segments_max).min(unneeded);
    let mut removed = 0;
    for name in &all[..surplus] {
        let path = name.path_in(dir);
        let file = disk.open(&path, OpenMode::ReadWrite).context("open", &path)?;
        match lock(&*file, &path) {
            Ok(()) => disk.remove_file(&path).context("remove", &path)?,
            Err(Error::Locked { .. }) => break,
            Err(error) => return Err(error),
        }
        removed += 1;
    }
    if removed > 0 {
        disk.sync_dir(dir).context("sync", dir)?;
    }
    Ok(removed)
}

impl Wal {
    /// Runs [`purge`] on this log's directory.
    pub fn purge(&self, segments_max: usize) -> Result<usize, Error> {
        purge(&*self.disk, &self.dir, segments_max)
    }
}
