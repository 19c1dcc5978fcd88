//! The most-written keys. A key is tracked once a sample of the writes picks it, and is counted exactly from then on.

use std::collections::BTreeMap;
use std::collections::btree_map::IterMut;
use std::iter::Peekable;
use std::ops::ControlFlow::{self, Continue};

use mvcc::{Revision, Sizes};

use crate::counts::{Counts, Moment, Row};
use crate::frequent::{Scored, evict_if_full};
use crate::report::RANKED_MAX;
use crate::sample::Sample;
use crate::walk::{Pause, sum_key};

/// Longer keys are never tracked, which bounds the table's memory.
pub const KEY_LEN_MAX: usize = 1024;

/// The untracked keys that one turn admits, weighted by their writes.
type Candidates<'s> = Sample<(&'s [u8], Counts), RANKED_MAX>;

/// The tracked keys, scored by writes.
#[derive(Default)]
pub struct HotKeys {
    rows: BTreeMap<Vec<u8>, Scored<Row>>,
}

/// Merges the written keys of one turn into the tracked keys. Both are sorted, so no lookup is needed.
pub struct Merge<'h, 's> {
    tracked: Peekable<IterMut<'h, Vec<u8>, Scored<Row>>>,
    pub candidates: Candidates<'s>,
}

impl HotKeys {
    pub fn merge<'s>(&mut self) -> Merge<'_, 's> {
        Merge { tracked: self.rows.iter_mut().peekable(), candidates: Sample::default() }
    }

    pub fn admit(
        &mut self,
        candidates: &Candidates<'_>,
        sizes: &Sizes,
        now: Moment,
        pause: &mut Pause<'_>,
    ) -> ControlFlow<()> {
        // Writes older than an hour do not protect a key from eviction.
        self.rows.retain(|_, row| {
            let writes = row.value.writes_last_hour(now);
            row.score = row.score.min(writes);
            writes > 0
        });
        for (_, (key, written), _) in candidates.iter() {
            let mut row = Row::default();
            row.add_activity(written.records, written.live_bytes, now);
            row.stored = stored(sizes, key, pause)?;
            evict_if_full(&mut self.rows);
            self.rows.insert(key.to_vec(), Scored { score: written.records, value: row });
        }
        Continue(())
    }

    pub fn recount(&mut self, sizes: &Sizes, now: Moment, pause: &mut Pause<'_>) -> ControlFlow<()> {
        for (key, row) in &mut self.rows {
            row.value.correct(stored(sizes, key, pause)?, now);
        }
        Continue(())
    }

    pub fn rows(&mut self) -> impl Iterator<Item = (&Vec<u8>, &mut Row)> {
        self.rows.iter_mut().map(|(key, row)| (key, &mut row.value))
    }
}

impl<'s> Merge<'_, 's> {
    /// Adds the writes of a key. Keys must ascend from call to call.
    pub fn add(&mut self, key: &'s [u8], written: Counts, now: Moment) {
        while let Some((tracked, row)) = self.tracked.next_if(|(tracked, _)| tracked.as_slice() <= key) {
            if tracked == key {
                row.score += written.records;
                row.value.add(written, now);
                return;
            }
        }
        if let Some(at) = written.newest_put.filter(|_| key.len() <= KEY_LEN_MAX) {
            self.candidates.offer(at, written.records, || (key, written));
        }
    }
}

fn stored(sizes: &Sizes, key: &[u8], pause: &mut Pause<'_>) -> ControlFlow<(), Counts> {
    sizes.get(key).map_or(Continue(Counts::default()), |sizes| sum_key(sizes, Revision::ZERO, pause, |_| ()))
}
