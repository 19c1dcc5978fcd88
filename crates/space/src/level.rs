//! How much of the quota is used.

use std::collections::BTreeMap;

/// The used bytes in relation to the quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    #[default]
    Normal,
    /// From 100 %: new keys are refused.
    Reserve,
    /// From 105 %: the alarm also stays, if it was raised.
    UpperReserve,
    /// From 110 %: a put raises the alarm.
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

/// Returns a record's share of the file's pages, if its neighbours have its size.
pub fn stored_bytes(record_bytes: u64) -> u64 {
    const PAGE: u64 = 4096;
    /// Records are appended to a leaf until it is 90 % full. Large ones are stored in pairs.
    const LEAF_FILL: u64 = 3670;
    /// A revision, and its element in a leaf or a branch.
    const ELEMENT: u64 = 34;
    let bytes = record_bytes + ELEMENT;
    let per_leaf = (LEAF_FILL / bytes).max(2);
    ((16 + per_leaf * bytes).next_multiple_of(PAGE) + ELEMENT) / per_leaf
}

/// The stored bytes of the tombstones, by revision. They do not count as used, so that a deletion never fills the store.
#[derive(Default)]
pub struct Tombstones {
    by_revision: BTreeMap<u64, u64>,
    bytes: u64,
}

impl Tombstones {
    pub fn add(&mut self, revision: u64, record_bytes: u64) {
        let bytes = stored_bytes(record_bytes);
        *self.by_revision.entry(revision).or_default() += bytes;
        self.bytes += bytes;
    }

    /// Forgets the tombstones that a finished compaction has deleted. It keeps those of its own revision.
    pub fn compacted(&mut self, revision: u64) {
        let kept = self.by_revision.split_off(&revision);
        self.bytes -= std::mem::replace(&mut self.by_revision, kept).values().sum::<u64>();
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}
