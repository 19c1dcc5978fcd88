//! The measurements that the space policy judges: see the crate `space`.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use mvcc::{PendingRecord, Revision, View};
use parking_lot::Mutex;
use space::{Activity, Admission, Level, Room, Tombstones};

use crate::config::{Config, Maintenance};

/// kube-apiserver writes this key before each of its compactions.
pub const COMPACT_REV_KEY: &[u8] = b"compact_rev_key";

/// The member's used bytes, disk room and maintenance state. With `--maintenance=etcd`, the level is always
/// normal and every put is admitted.
#[derive(Default)]
pub struct Space {
    is_automatic: bool,
    quota_bytes: Option<u64>,
    counts: Mutex<Counts>,
    /// `used_bytes` and `is_short` are derived from `counts`, so that the check of a write takes no lock.
    /// `is_short` is set while the disks have too little room to admit all puts.
    used_bytes: AtomicU64,
    is_short: AtomicBool,
    /// Whether a compaction is unfinished in the database file.
    pub is_compacting: AtomicBool,
    /// Whether a caller or another compaction waits for the running maintenance.
    pub is_awaited: AtomicBool,
    pub activity: Mutex<Activity>,
    /// Writes up to this revision may be old ones, which the member replayed at its start.
    pub ready_revision: OnceLock<Revision>,
}

#[derive(Default)]
pub struct Counts {
    pub room: Room,
    pub tombstones: Tombstones,
}

impl Space {
    pub fn new(config: &Config) -> Space {
        let is_automatic = config.maintenance == Maintenance::Auto;
        let quota_bytes = config.quota().filter(|_| is_automatic).map(i64::unsigned_abs);
        Space { is_automatic, quota_bytes, ..Space::default() }
    }

    pub fn update<T>(&self, change: impl FnOnce(&mut Counts) -> T) -> T {
        let mut counts = self.counts.lock();
        let result = change(&mut counts);
        let Counts { room, tombstones } = &*counts;
        let used_bytes = (room.live_bytes + room.unfolded_bytes).saturating_sub(tombstones.bytes());
        self.used_bytes.store(used_bytes, Ordering::Relaxed);
        self.is_short.store(self.is_automatic && room.admission() > Admission::All, Ordering::Relaxed);
        result
    }

    /// Counts applied records, and returns the bytes that they add to [`Room::unfolded_bytes`].
    pub fn add_records(&self, records: &[PendingRecord]) -> u64 {
        let bytes = records.iter().map(|record| space::stored_bytes(record.value.len() as u64)).sum();
        self.update(|counts| {
            counts.room.unfolded_bytes += bytes;
            for record in records.iter().filter(|record| record.key.tombstone) {
                counts.tombstones.add(record.key.revision.main.get(), record.value.len() as u64);
            }
        });
        bytes
    }

    /// Counts the tombstones of a database file that was just opened.
    pub fn count_tombstones(&self, view: &View) {
        let mut tombstones = Tombstones::default();
        view.sizes().tombstones(&mut |revision, bytes| tombstones.add(revision.get(), bytes.into()));
        self.update(|counts| counts.tombstones = tombstones);
    }

    pub fn room(&self) -> Room {
        self.counts.lock().room
    }

    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }

    pub fn level(&self) -> Level {
        self.quota_bytes.map_or(Level::Normal, |quota| Level::of(self.used_bytes(), quota))
    }

    /// Returns which puts the disks would still allow after a write of `cost` bytes, if this member is the sole voter.
    pub fn admission(&self, cost: u64) -> Admission {
        if !self.is_short.load(Ordering::Relaxed) {
            return Admission::All;
        }
        let room = self.room();
        Room { unfolded_bytes: room.unfolded_bytes + cost, ..room }.admission()
    }

    /// Returns the pause after a step of a compaction or defragmentation.
    pub fn pause_after(&self, worked: Duration) -> Duration {
        let is_urgent = self.is_awaited.load(Ordering::Relaxed) || self.level() >= Level::Reserve;
        if is_urgent { Duration::ZERO } else { space::pause_after(worked) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maintenance_pauses_unless_it_is_awaited_or_the_store_is_in_the_reserve() {
        let space = Space::new(&Config { quota_backend_bytes: 1000, ..Config::single("m", "/".into()) });
        for (live_bytes, is_awaited, worked, pause) in
            [(999, false, 8, 8), (999, false, 800, 50), (999, true, 8, 0), (1000, false, 8, 0)]
        {
            space
                .update(|counts| (counts.room.file_bytes, counts.room.live_bytes) = (live_bytes, live_bytes));
            space.is_awaited.store(is_awaited, Ordering::Relaxed);
            assert_eq!(space.pause_after(Duration::from_millis(worked)), Duration::from_millis(pause));
        }
    }
}
