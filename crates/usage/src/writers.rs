//! Estimates by writer. Only a record's value names its writer, so these figures come from two samples: one of
//! the stored puts for the sizes, and one of each turn's puts for the activity.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow::{self, Continue};
use std::time::Duration;

use mvcc::{RecordSize, RevisionPair, ViewCell};

use crate::counts::{Moment, Row};
use crate::frequent::{Scored, evict_if_full};
use crate::groups::{Name, Tables};
use crate::object::Object;
use crate::place::Place;
use crate::report::Figures;
use crate::sample::Sample;
use crate::walk::{Pause, Write};

/// Maximum number of values that one turn reads for the stored sample.
const READS_PER_TURN: usize = 64;

/// The number of sampled puts that decide who writes a place most. They cover half a minute or more.
const RECENT_MAX: usize = 512;

/// Puts of one turn, with equal weights. The item is the growth in live bytes.
pub type WrittenSample = Sample<i64, 16>;

/// Stored puts, weighted by size.
#[derive(Default)]
pub struct StoredSample(Sample<StoredPut, 1024>);

struct StoredPut {
    bytes: u32,
    is_live: bool,
}

impl StoredSample {
    /// Offers the write's put, and marks the put that it replaced as history.
    pub fn offer(&mut self, write: Write) {
        for (put, is_live) in [(write.put(), write.is_newest), (write.replaced, false)] {
            if let Some(RecordSize { key, bytes }) = put {
                self.0.offer(key.revision, bytes.into(), || StoredPut { bytes, is_live });
            }
        }
    }
}

/// The place and the writer of one put.
struct Authorship {
    name: Name,
    writer: String,
}

#[derive(Default)]
pub struct Writers {
    pub sample: StoredSample,
    /// The sampled stored puts that have been read. `None` if the value names no writer.
    names: BTreeMap<RevisionPair, Option<Authorship>>,
    /// The sampled puts of the last turns, oldest first, each with its time and the number of puts that it represents.
    recent: VecDeque<(Duration, f64, Authorship)>,
    /// By writer and kind. Scored by writes.
    rows: BTreeMap<(String, String), Scored<Row>>,
}

/// For each place, the writer with the most writes.
pub type MainWriters<'w> = Tables<BTreeMap<Place<'w>, &'w str>>;

impl Writers {
    pub fn add_activity(
        &mut self,
        written: &WrittenSample,
        views: &ViewCell,
        now: Moment,
        pause: &mut Pause<'_>,
    ) -> ControlFlow<()> {
        // Round only the sums. Rounding each put would bias them.
        let mut sums = BTreeMap::<(String, String), (f64, f64)>::new();
        for (at, growth_bytes, factor) in written.iter() {
            pause()?;
            if let Some(put) = read_writer(views, at) {
                let sum = sums.entry((put.writer.clone(), put.name.kind.clone())).or_default();
                *sum = (sum.0 + factor, sum.1 + factor * *growth_bytes as f64);
                self.recent.push_back((now.at, factor, put));
            }
        }
        self.recent.drain(..self.recent.len().saturating_sub(RECENT_MAX));
        for (name, (writes, growth_bytes)) in sums {
            evict_if_full(&mut self.rows);
            let (row, writes) = (self.rows.entry(name).or_default(), writes.round() as u64);
            row.score += writes;
            row.value.add_activity(writes, growth_bytes.round() as i64, now);
        }
        Continue(())
    }

    /// Reads the writers of some puts that are new in the stored sample. Returns whether unread ones remain.
    pub fn read_names(&mut self, views: &ViewCell, pause: &mut Pause<'_>) -> ControlFlow<(), bool> {
        let mut known = std::mem::take(&mut self.names);
        let mut unread = Vec::new();
        for (at, ..) in self.sample.0.iter() {
            match known.remove(&at) {
                Some(name) => drop(self.names.insert(at, name)),
                None => unread.push(at),
            }
        }
        // The highest priorities come last, and stay in the sample longest.
        for at in unread.iter().rev().take(READS_PER_TURN) {
            pause()?;
            self.names.insert(*at, read_writer(views, *at));
        }
        Continue(unread.len() > READS_PER_TURN)
    }

    /// Returns the figures by writer and kind.
    pub fn figures(&self, now: Moment) -> BTreeMap<(&str, &str), Figures> {
        let rows =
            self.rows.iter().map(|((writer, kind), row)| ((&**writer, &**kind), row.value.figures(now)));
        let mut rows: BTreeMap<_, _> = rows.collect();
        let mut objects = BTreeMap::<_, f64>::new();
        for (put, factor, Authorship { name, writer }) in self.stored() {
            let name = (&**writer, &*name.kind);
            let (figures, bytes) = (rows.entry(name).or_default(), (f64::from(put.bytes) * factor) as u64);
            if put.is_live {
                let objects = objects.entry(name).or_default();
                *objects += factor;
                figures.objects = objects.round() as u64;
                figures.live_bytes += bytes;
            } else {
                figures.history_bytes += bytes;
            }
        }
        rows
    }

    /// Picks the writer of each sampled place: by the writes within the rates' window, then by the recent writes, then
    /// by the stored puts.
    pub fn main_writers(&self, now: Moment) -> MainWriters<'_> {
        let recent =
            self.recent.iter().map(|(at, factor, put)| (usize::from(*at <= now.window_start), *factor, put));
        let mut votes = Tables::<BTreeMap<(Place<'_>, &str), [f64; 3]>>::default();
        for (age, factor, put) in recent.chain(self.stored().map(|(_, factor, put)| (2, factor, put))) {
            votes.for_place(put.name.place(), |votes, name| {
                votes.entry((name, put.writer.as_str())).or_default()[age] += factor;
            });
        }
        let mut main = MainWriters::default();
        for (votes, main) in votes.each().into_iter().zip(main.each()) {
            let mut votes: Vec<_> = std::mem::take(votes).into_iter().collect();
            // The bits of positive numbers sort like the numbers. The last insertion for a place wins.
            votes.sort_by_key(|(_, votes)| votes.map(f64::to_bits));
            main.extend(votes.into_iter().map(|(name_and_writer, _)| name_and_writer));
        }
        main
    }

    /// Iterates over the sampled stored puts whose writer is known, each with the number of puts that it represents.
    fn stored(&self) -> impl Iterator<Item = (&StoredPut, f64, &Authorship)> {
        self.sample
            .0
            .iter()
            .filter_map(|(at, put, factor)| Some((put, factor, self.names.get(&at)?.as_ref()?)))
    }
}

fn read_writer(views: &ViewCell, at: RevisionPair) -> Option<Authorship> {
    let Object { name, writer, .. } = Object::read(views, at)?;
    Some(Authorship { name, writer: writer? })
}
