//! How much of a disk the backups may use.
//!
//! They leave 15 % free, because the kubelet evicts pods below that. On the member's own disk they also leave the room
//! that a defragmentation and the log need.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use disk::{Capacity, Disk, RealDisk};
use server::Server;

const FREE_PERCENT_MIN: u64 = 15;

/// Backups may take this share of the free space below those 15 %. A large disk that is nine tenths full would
/// otherwise get no backup at all.
const SMALL_PERCENT: u64 = 1;

/// The log needs this many new segments before a checkpoint frees old ones.
const SEGMENTS_NEEDED: u64 = 2;

/// A disk as it is now.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    disk: Capacity,
    /// What the member itself must find free there.
    needed_bytes: u64,
}

impl Space {
    /// Returns `None` if the file system reports no size.
    pub fn of(server: &Server, dir: &Path) -> Option<Space> {
        let (dir, config) = (nearest_existing(dir)?, server.config());
        let if_here = |other: &Path, bytes| if is_same_disk(dir, other) { bytes } else { 0 };
        let needed_bytes = if_here(&config.data_dir, server.file().size_in_use().unsigned_abs())
            + if_here(&config.wal_dir(), SEGMENTS_NEEDED * wal::Options::default().segment_bytes);
        Some(Space { disk: RealDisk.capacity(dir)?, needed_bytes })
    }

    /// Returns how much backups may take, if `freed_bytes` of them are deleted first.
    pub fn allowed_bytes(self, freed_bytes: u64) -> u64 {
        let free_bytes = self.disk.free_bytes.saturating_add(freed_bytes);
        let allowed =
            free_bytes.saturating_sub(reserved_bytes(self.disk)).max(free_bytes / 100 * SMALL_PERCENT);
        allowed.min(free_bytes.saturating_sub(self.needed_bytes))
    }

    /// Returns how much must stay free without any exception.
    pub fn kept_bytes(self) -> u64 {
        reserved_bytes(self.disk).max(self.needed_bytes)
    }

    pub fn free_bytes(self) -> u64 {
        self.disk.free_bytes
    }

    /// Returns how much backups may take without any exception.
    pub fn spare_bytes(self) -> u64 {
        self.disk.free_bytes.saturating_sub(self.kept_bytes())
    }
}

/// The free space that one piece of work must leave on a disk.
pub struct Room<'a> {
    dir: &'a Path,
    floor_bytes: u64,
}

impl<'a> Room<'a> {
    /// `dir` must exist. A file system that reports no size has unlimited room.
    pub fn in_dir(server: &Server, dir: &'a Path) -> Room<'a> {
        let floor = |space: Space| space.disk.free_bytes - space.allowed_bytes(0);
        Room { dir, floor_bytes: Space::of(server, dir).map_or(0, floor) }
    }

    pub fn left_bytes(&self) -> u64 {
        RealDisk.capacity(self.dir).map_or(u64::MAX, |disk| disk.free_bytes.saturating_sub(self.floor_bytes))
    }
}

pub fn reserved_bytes(disk: Capacity) -> u64 {
    disk.total_bytes / 100 * FREE_PERCENT_MIN
}

/// Returns whether `dir` is, or would be created, on the disk of the member's database file or log.
pub fn is_on_own_disk(server: &Server, dir: &Path) -> bool {
    let own = [server.config().data_dir.clone(), server.config().wal_dir()];
    nearest_existing(dir).is_some_and(|dir| own.iter().any(|own| is_same_disk(dir, own)))
}

pub fn is_same_disk(first: &Path, second: &Path) -> bool {
    first
        .metadata()
        .ok()
        .zip(second.metadata().ok())
        .is_some_and(|(first, second)| first.dev() == second.dev())
}

fn nearest_existing(dir: &Path) -> Option<&Path> {
    dir.ancestors().chain([Path::new(".")]).find(|dir| dir.exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowed(free_bytes: u64, needed_bytes: u64) -> u64 {
        Space { disk: Capacity::new(100_000, free_bytes), needed_bytes }.allowed_bytes(0)
    }

    #[test]
    fn fifteen_percent_stay_free_except_for_small_files() {
        assert_eq!(
            [50_000, 16_000, 15_000, 10_000, 0].map(|free| allowed(free, 0)),
            [35_000, 1_000, 150, 100, 0]
        );
    }

    #[test]
    fn the_room_that_the_member_needs_stays_free_without_exception() {
        assert_eq!([50_000, 30_000, 10_000].map(|free| allowed(free, 30_000)), [20_000, 0, 0]);
    }
}
