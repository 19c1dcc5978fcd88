//! A count of the whole key index.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{self, Continue};

use mvcc::{Revision, Sizes};

use crate::counts::Counts;
use crate::frequent::{Scored, evict_if_full};
use crate::groups::Tables;
use crate::large_keys::Largest;
use crate::place::Place;
use crate::walk::{Pause, Visitor, Write, sum_store};
use crate::writers::StoredSample;

#[derive(Default)]
pub struct Census<'s> {
    pub total: Counts,
    pub tallies: Tables<Tally<'s>>,
    pub largest: Largest<'s>,
    pub sample: StoredSample,
    /// The number of times that a place was looked up in the tallies. With many names, that is most of the work.
    pub lookups: u64,
}

/// Counts by name, scored by bytes.
#[derive(Default)]
pub struct Tally<'s> {
    pub names: BTreeMap<Place<'s>, Scored<Counts>>,
    /// Whether names were evicted.
    pub is_partial: bool,
    /// Whether new names are ignored.
    is_closed: bool,
}

impl<'s> Census<'s> {
    /// Counts all records. If the names exceed a table, the first pass selects the largest, and a second pass
    /// counts those exactly.
    pub fn take(sizes: &'s Sizes, pause: &mut Pause<'_>) -> ControlFlow<(), Census<'s>> {
        let mut census = Census::default();
        census.total = sum_store(sizes, Revision::ZERO, pause, &mut census)?;
        if census.tallies.each().iter().any(|tally| tally.is_partial) {
            census.tallies.each().into_iter().for_each(Tally::begin_second_pass);
            sum_store(sizes, Revision::ZERO, pause, &mut census)?;
        }
        Continue(census)
    }
}

impl<'s> Visitor<'s> for Census<'s> {
    fn write(&mut self, _: Option<Place<'s>>, write: Write) {
        self.sample.offer(write);
    }

    fn key(&mut self, key: &'s [u8], counts: Counts) {
        self.largest.offer(key, counts);
    }

    fn place(&mut self, place: Place<'s>, counts: Counts) {
        self.lookups += 1;
        self.tallies.for_place(place, |tally, name| tally.add(name, counts));
    }
}

impl<'s> Tally<'s> {
    fn add(&mut self, name: Place<'s>, counts: Counts) {
        if let Some(row) = self.names.get_mut(&name) {
            row.score += counts.bytes;
            row.value += counts;
        } else if !self.is_closed && counts.records > 0 {
            self.is_partial |= evict_if_full(&mut self.names);
            self.names.insert(name, Scored { score: counts.bytes, value: counts });
        }
    }

    fn begin_second_pass(&mut self) {
        self.names.values_mut().for_each(|row| *row = Scored::default());
        self.is_closed = true;
    }
}
