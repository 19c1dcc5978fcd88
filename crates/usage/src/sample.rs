//! Weighted samples of a fixed size (Duffield, Lund and Thorup, "Priority sampling", 2007).
//!
//! An item's priority is its weight divided by a uniform number, and the sample holds the highest priorities.
//! The number is a hash of the item's revision, so a recount picks mostly the same items again.

use std::collections::BTreeMap;

use mvcc::RevisionPair;

/// Up to `LEN` items. Each is identified by its revision and weight.
pub struct Sample<T, const LEN: usize> {
    /// By the bits of the priority, which sort like the positive number itself.
    items: BTreeMap<(u64, RevisionPair), (f64, T)>,
    /// The highest priority outside the sample.
    threshold: f64,
}

impl<T, const LEN: usize> Default for Sample<T, LEN> {
    fn default() -> Self {
        Sample { items: BTreeMap::new(), threshold: 0.0 }
    }
}

impl<T, const LEN: usize> Sample<T, LEN> {
    /// Adds or replaces an item, if its priority is high enough.
    #[inline]
    pub fn offer(&mut self, at: RevisionPair, weight: u64, item: impl FnOnce() -> T) {
        let weight = weight as f64;
        let priority = weight / uniform(at);
        if priority <= self.threshold {
            return;
        }
        self.items.insert((priority.to_bits(), at), (weight, item()));
        if self.items.len() > LEN
            && let Some(((lowest, _), _)) = self.items.pop_first()
        {
            self.threshold = f64::from_bits(lowest);
        }
    }

    /// Iterates over the items, each with the number of offered items that it represents.
    pub fn iter(&self) -> impl Iterator<Item = (RevisionPair, &T, f64)> {
        self.items.iter().map(|((_, at), (weight, item))| (*at, item, (self.threshold / weight).max(1.0)))
    }
}

/// Hashes a revision to a number in `(0, 1]`, with the mixing function of SplitMix64.
#[inline]
fn uniform(at: RevisionPair) -> f64 {
    let mut bits = (at.main.get() ^ (u64::from(at.sub) << 40)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    ((bits >> 11) + 1) as f64 / (1_u64 << 53) as f64
}
