//! How much the log and the database file can still grow.

use disk::Capacity;

/// The largest step in which the database file grows. A small file doubles.
const GROWTH_BYTES_MAX: u64 = 16 << 20;
const GROWTH_BYTES_MIN: u64 = 2 << 20;

/// One of the two things that a member stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    File,
    Log,
}

/// The puts that the sole voter of a cluster accepts. Other members accept all, because their cluster can do
/// without them. Deletes and compactions always pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Admission {
    All,
    /// The next growth would not fit.
    NoNewKeys,
    /// An eighth of it would not fit. The rest is kept for the compaction that frees space.
    NoPuts,
}

/// The measurements of the disks. A disk that reports no size has unlimited room.
#[derive(Clone, Copy, Debug, Default)]
pub struct Room {
    pub file_disk: Option<Capacity>,
    pub log_disk: Option<Capacity>,
    pub file_bytes: u64,
    /// The part of the file that holds data. The rest is free pages.
    pub live_bytes: u64,
    /// Applied since the disks were measured. It takes space in both the log and the file.
    pub unfolded_bytes: u64,
    /// The log's spare segment, which is given up when the file needs the space.
    pub spare_bytes: u64,
    /// The reserved space that is left in the log's current segment.
    pub tail_bytes: u64,
}

impl Room {
    /// Returns the disk of `store`, and the bytes that `store` can still take.
    pub fn of(&self, store: Store) -> Option<(Capacity, u64)> {
        let (disk, own) = match store {
            Store::File => (self.file_disk?, self.file_bytes - self.live_bytes),
            Store::Log => (self.log_disk?, self.tail_bytes),
        };
        let bytes = disk.writable_bytes().saturating_add(own + self.spare_bytes);
        Some((disk, bytes.saturating_sub(2 * self.unfolded_bytes)))
    }

    /// Returns the room below which `disk` is low: 2 % of it, at most 1 GiB, and at least the next growth.
    pub fn low_limit(&self, disk: Capacity) -> u64 {
        (disk.total_bytes / 50).clamp(self.growth_bytes(), 1 << 30)
    }

    /// Returns the store with a low disk, if there is one.
    pub fn low(&self) -> Option<Store> {
        let is_low = |store: &Store| self.of(*store).is_some_and(|(disk, room)| room < self.low_limit(disk));
        [Store::File, Store::Log].into_iter().find(is_low)
    }

    pub fn admission(&self) -> Admission {
        match self.bytes(Store::File).min(self.bytes(Store::Log)) {
            room if room < self.growth_bytes() / 8 => Admission::NoPuts,
            room if room < self.growth_bytes() => Admission::NoNewKeys,
            _ => Admission::All,
        }
    }

    /// Returns whether the log may reserve `bytes`, because the file can grow beside them.
    pub fn allows_reserving(&self, bytes: u64) -> bool {
        self.bytes(Store::File) >= bytes + GROWTH_BYTES_MAX && self.bytes(Store::Log) >= bytes
    }

    /// Returns whether the log's disk is so low that the log should reserve a whole segment while it still can.
    pub fn is_log_threatened(&self, segment_bytes: u64) -> bool {
        self.of(Store::Log).is_some_and(|(disk, room)| room < self.low_limit(disk).max(3 * segment_bytes))
    }

    fn bytes(&self, store: Store) -> u64 {
        self.of(store).map_or(u64::MAX, |(_, bytes)| bytes)
    }

    fn growth_bytes(&self) -> u64 {
        self.file_bytes.clamp(GROWTH_BYTES_MIN, GROWTH_BYTES_MAX)
    }
}
