//! Sums the records of the key index, by key and by place.

use std::ops::ControlFlow::{self, Continue};

use mvcc::{KeySizes, RecordSize, Revision, Sizes};

use crate::counts::Counts;
use crate::place::Place;

/// Called after each small step of work. It may sleep, and it breaks to abandon the work.
pub type Pause<'p> = dyn FnMut() -> ControlFlow<()> + 'p;

/// One record, as a change of its key.
#[derive(Clone, Copy)]
pub struct Write {
    pub record: RecordSize,
    /// The put that it superseded, unless that is compacted.
    pub replaced: Option<RecordSize>,
    pub is_newest: bool,
}

impl Write {
    pub fn put(&self) -> Option<RecordSize> {
        Some(self.record).filter(|record| !record.key.tombstone)
    }

    pub fn counts(&self) -> Counts {
        let bytes = |put: Option<RecordSize>| put.map_or(0, |put| i64::from(put.bytes));
        Counts {
            objects: i64::from(self.put().is_some()) - i64::from(self.replaced.is_some()),
            live_bytes: bytes(self.put()) - bytes(self.replaced),
            bytes: self.record.bytes.into(),
            records: 1,
            newest_put: self.put().map(|put| put.key.revision),
        }
    }
}

/// Visits and sums the writes of one key after revision `after`.
pub fn sum_key(
    sizes: KeySizes<'_>,
    after: Revision,
    pause: &mut Pause<'_>,
    mut visit: impl FnMut(Write),
) -> ControlFlow<(), Counts> {
    let mut sum = Counts::default();
    let mut records = sizes.records();
    let mut next = records.next();
    loop {
        pause()?;
        let Some(record) = next.filter(|record| record.key.revision.main > after) else {
            return Continue(sum);
        };
        next = records.next();
        let write =
            Write { record, replaced: next.filter(|old| !old.key.tombstone), is_newest: sum.records == 0 };
        visit(write);
        sum += write.counts();
    }
}

/// Receives the results of [`sum_store`], in key order.
pub trait Visitor<'s> {
    /// Receives each write, with the place of its key.
    fn write(&mut self, place: Option<Place<'s>>, write: Write);

    /// Receives the sum of each key.
    fn key(&mut self, key: &'s [u8], counts: Counts);

    /// Receives the sum of consecutive keys that have the same place.
    fn place(&mut self, place: Place<'s>, counts: Counts);
}

/// Consecutive keys that have the same place. They share one lookup in each table.
#[derive(Default)]
struct Run<'s> {
    place: Option<Place<'s>>,
    /// The last key without its name. Other names in that directory need no parsing.
    directory: Option<&'s [u8]>,
    counts: Counts,
}

impl<'s> Run<'s> {
    /// Ends the run unless `key` continues it.
    fn advance(&mut self, key: &'s [u8], visitor: &mut impl Visitor<'s>) {
        let name = self.directory.and_then(|directory| key.strip_prefix(directory));
        if name.is_some_and(|name| !name.contains(&b'/')) {
            return;
        }
        let name_at = key.iter().rposition(|byte| *byte == b'/').map(|slash| slash + 1);
        self.directory = name_at.filter(|at| *at < key.len()).map(|at| &key[..at]);
        let place = Place::of(key);
        if place != self.place {
            self.end(visitor);
            self.place = place;
        }
    }

    fn end(&mut self, visitor: &mut impl Visitor<'s>) {
        let counts = std::mem::take(&mut self.counts);
        if let Some(place) = self.place {
            visitor.place(place, counts);
        }
    }
}

/// Visits and sums all writes after revision `after`.
pub fn sum_store<'s>(
    sizes: &'s Sizes,
    after: Revision,
    pause: &mut Pause<'_>,
    visitor: &mut impl Visitor<'s>,
) -> ControlFlow<(), Counts> {
    let (mut total, mut run) = (Counts::default(), Run::default());
    sizes.walk_changed(after, |key, sizes| {
        run.advance(key, visitor);
        let counts = sum_key(sizes, after, pause, |write| visitor.write(run.place, write))?;
        run.counts += counts;
        visitor.key(key, counts);
        total += counts;
        Continue(())
    })?;
    run.end(visitor);
    Continue(total)
}
