//! The keys that were the largest at the last recount, history included.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{self, Continue};

use mvcc::{Revision, Sizes};

use crate::counts::{Counts, Moment, Row};
use crate::hot_keys::KEY_LEN_MAX;
use crate::report::RANKED_MAX;
use crate::walk::{Pause, sum_key};

/// Finds the largest keys during a recount.
#[derive(Default)]
pub struct Largest<'s> {
    keys: BTreeMap<(u64, &'s [u8]), Counts>,
    /// The size of the largest key that was dropped.
    threshold_bytes: u64,
}

impl<'s> Largest<'s> {
    pub fn offer(&mut self, key: &'s [u8], counts: Counts) {
        if counts.bytes <= self.threshold_bytes || key.len() > KEY_LEN_MAX {
            return;
        }
        self.keys.insert((counts.bytes, key), counts);
        if self.keys.len() > RANKED_MAX
            && let Some(((bytes, _), _)) = self.keys.pop_first()
        {
            self.threshold_bytes = bytes;
        }
    }
}

#[derive(Default)]
pub struct LargeKeys {
    rows: BTreeMap<Vec<u8>, Row>,
}

impl LargeKeys {
    /// Takes the keys and counts of a recount, and keeps their activity.
    pub fn replace(&mut self, largest: Largest<'_>, now: Moment) {
        let mut old = std::mem::take(&mut self.rows);
        for ((_, key), counts) in largest.keys {
            let mut row = old.remove(key).unwrap_or_else(|| Row::holding(counts));
            row.correct(counts, now);
            self.rows.insert(key.to_vec(), row);
        }
    }

    /// Adds the writes after revision `after`.
    pub fn add_writes(
        &mut self,
        sizes: &Sizes,
        after: Revision,
        now: Moment,
        pause: &mut Pause<'_>,
    ) -> ControlFlow<()> {
        for (key, row) in &mut self.rows {
            if let Some(sizes) = sizes.get(key) {
                row.add(sum_key(sizes, after, pause, |_| ())?, now);
            }
        }
        Continue(())
    }

    pub fn rows(&mut self) -> impl Iterator<Item = (&Vec<u8>, &mut Row)> {
        self.rows.iter_mut()
    }
}
