//! How full the store and its disks are. `docs/maintenance.md` lists the consequences.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use disk::Capacity;

use crate::config::{Config, Maintenance};

/// kube-apiserver writes this key before each of its compactions.
pub const COMPACT_REV_KEY: &[u8] = b"compact_rev_key";

/// The used bytes in relation to the quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Normal,
    /// From 100 %: new keys are refused.
    Reserve,
    /// From 105 %: the alarm also stays, if it was raised.
    UpperReserve,
    /// From 110 %: the alarm is raised.
    Full,
}

impl Level {
    pub fn of(used_bytes: u64, quota_bytes: u64) -> Level {
        match used_bytes.checked_sub(quota_bytes) {
            None => Level::Normal,
            Some(excess) if excess < quota_bytes / 20 => Level::Reserve,
            Some(excess) if excess < quota_bytes / 10 => Level::UpperReserve,
            Some(_) => Level::Full,
        }
    }
}

/// A nearly full disk.
pub struct LowDisk {
    pub dir: PathBuf,
    pub capacity: Capacity,
}

/// The measurements of the apply and backend stages. With `--maintenance=etcd`, the level is always normal and no
/// disk is low.
pub struct Space {
    quota_bytes: Option<u64>,
    file_bytes: AtomicU64,
    /// Bytes of applied records that the file does not hold yet.
    unfolded_bytes: AtomicU64,
    low_disk: ArcSwapOption<LowDisk>,
}

impl Space {
    pub fn new(config: &Config) -> Space {
        let quota_bytes =
            config.quota().filter(|_| config.maintenance == Maintenance::Auto).map(i64::unsigned_abs);
        let (file_bytes, unfolded_bytes, low_disk) = Default::default();
        Space { quota_bytes, file_bytes, unfolded_bytes, low_disk }
    }

    pub fn used_bytes(&self) -> u64 {
        // A fold lowers the second figure before it raises the first. In this order, no record is counted twice.
        self.file_bytes.load(Ordering::Acquire) + self.unfolded_bytes.load(Ordering::Relaxed)
    }

    pub fn level(&self) -> Level {
        self.quota_bytes.map_or(Level::Normal, |quota| Level::of(self.used_bytes(), quota))
    }

    /// Returns whether at most 1 % of the quota is left before [`Level::Full`].
    pub fn is_near_alarm(&self) -> bool {
        self.quota_bytes.is_some_and(|quota| Level::of(self.used_bytes() + quota / 100, quota) == Level::Full)
    }

    pub fn refuses_new_keys(&self) -> bool {
        self.level() >= Level::Reserve || self.low_disk.load().is_some()
    }

    /// Returns whether a fold should not wait for its interval. Records take more room in the file than outside it,
    /// so a large fold could use up the whole reserve of a small quota.
    pub fn wants_fold(&self) -> bool {
        let unfolded = self.unfolded_bytes.load(Ordering::Relaxed);
        self.quota_bytes.is_some_and(|quota| unfolded > quota / 100 && self.used_bytes() > quota / 2)
    }

    pub fn set_file_bytes(&self, bytes: u64) {
        self.file_bytes.store(bytes, Ordering::Release);
    }

    pub fn add_unfolded(&self, bytes: u64) {
        self.unfolded_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn subtract_unfolded(&self, bytes: u64) {
        self.unfolded_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub fn low_disk(&self) -> Option<Arc<LowDisk>> {
        self.low_disk.load_full()
    }

    pub fn set_low_disk(&self, disk: Option<LowDisk>) {
        self.low_disk.store(disk.map(Arc::new));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_begin_at_100_105_and_110_percent() {
        use Level::*;
        let levels = [999, 1000, 1049, 1050, 1099, 1100].map(|used| Level::of(used, 1000));
        assert_eq!(levels, [Normal, Reserve, Reserve, UpperReserve, UpperReserve, Full]);
    }

    #[test]
    fn a_store_is_near_the_alarm_from_109_percent() {
        let space = Space::new(&Config { quota_backend_bytes: 1000, ..Config::single("m", "/".into()) });
        for (used_bytes, expected) in [(1089, false), (1090, true)] {
            space.set_file_bytes(used_bytes);
            assert_eq!(space.is_near_alarm(), expected);
        }
    }
}
