//! The largest keys, history included: those of the last recount, and those that one turn has written as much to.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::ControlFlow::{self, Continue};

use mvcc::{Revision, Sizes};

use crate::counts::{Counts, Moment, Row};
use crate::hot_keys::KEY_LEN_MAX;
use crate::report::RANKED_MAX;
use crate::walk::{Pause, sum_key};

/// Finds the largest keys during a recount, or the keys with the most bytes written during a turn.
#[derive(Default)]
pub struct Largest<'s> {
    keys: BTreeMap<(u64, &'s [u8]), Counts>,
    /// Keys of at most this size are ignored.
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

    /// Returns a search for the keys whose new writes alone are larger than the smallest tracked key.
    pub fn challengers<'s>(&self) -> Largest<'s> {
        let smallest = self.rows.values().map(|row| row.stored.bytes).min();
        let threshold_bytes = smallest.filter(|_| self.rows.len() >= RANKED_MAX).unwrap_or(0);
        Largest { threshold_bytes, ..Largest::default() }
    }

    /// Tracks the keys that [`LargeKeys::challengers`] has found, in place of the smallest ones. A store that is never
    /// compacted is never recounted, so it gets its large keys only here.
    pub fn admit(
        &mut self,
        written: Largest<'_>,
        sizes: &Sizes,
        now: Moment,
        pause: &mut Pause<'_>,
    ) -> ControlFlow<()> {
        for ((_, key), written) in written.keys {
            if let Some(sizes) = sizes.get(key).filter(|_| !self.rows.contains_key(key)) {
                let mut row = Row::holding(sum_key(sizes, Revision::ZERO, pause, |_| ())?);
                row.add_activity(written.records, written.live_bytes, now);
                self.rows.insert(key.to_vec(), row);
            }
        }
        if self.rows.len() > RANKED_MAX {
            let mut rows: Vec<_> = std::mem::take(&mut self.rows).into_iter().collect();
            rows.sort_by_key(|(_, row)| Reverse(row.stored.bytes));
            self.rows.extend(rows.into_iter().take(RANKED_MAX));
        }
        Continue(())
    }

    pub fn rows(&mut self) -> impl Iterator<Item = (&Vec<u8>, &mut Row)> {
        self.rows.iter_mut()
    }
}
