//! How much of a disk the backups may use. They leave 15 % free, because the kubelet evicts pods below that.

use std::path::Path;

use disk::{Capacity, Disk, RealDisk};

const FREE_PERCENT_MIN: u64 = 15;

/// A file of this share of the free space is always allowed. A large disk that is nine tenths full would otherwise
/// get no backup at all.
const SMALL_PERCENT: u64 = 1;

/// The free space that one piece of work must leave on a disk.
pub struct Room<'a> {
    dir: &'a Path,
    floor_bytes: u64,
}

impl<'a> Room<'a> {
    /// `dir` must exist. A file system that reports no size has unlimited room.
    pub fn in_dir(dir: &'a Path) -> Room<'a> {
        Room { dir, floor_bytes: RealDisk.capacity(dir).map_or(0, floor_bytes) }
    }

    pub fn left_bytes(&self) -> u64 {
        RealDisk.capacity(self.dir).map_or(u64::MAX, |disk| disk.free_bytes.saturating_sub(self.floor_bytes))
    }
}

fn floor_bytes(disk: Capacity) -> u64 {
    reserved_bytes(disk).min(disk.free_bytes - disk.free_bytes / 100 * SMALL_PERCENT)
}

pub fn reserved_bytes(disk: Capacity) -> u64 {
    disk.total_bytes / 100 * FREE_PERCENT_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fifteen_percent_stay_free_except_for_small_files() {
        let allowed = |free_bytes| free_bytes - floor_bytes(Capacity::new(100_000, free_bytes));
        assert_eq!([50_000, 16_000, 15_000, 10_000, 0].map(allowed), [35_000, 1_000, 150, 100, 0]);
    }
}
