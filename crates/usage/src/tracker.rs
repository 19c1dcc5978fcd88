//! Keeps all counters in step with the store.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::ControlFlow::{self, Continue};
use std::time::Duration;

use mvcc::{Revision, Sizes, ViewCell};
use proto::kelsonpb::UsageReport;

use crate::census::Census;
use crate::clients::{ClientWrites, Clients, Credits};
use crate::counts::{Counts, Moment, Row, Turns};
use crate::details::{Details, forget_growth};
use crate::groups::{Groups, Tables};
use crate::hot_keys::{HotKeys, Merge};
use crate::large_keys::{LargeKeys, Largest};
use crate::object::Object;
use crate::place::Place;
use crate::report::{Figures, OTHER, RANKED_MAX, Ranking, Report};
use crate::walk::{Pause, Visitor, Write, sum_store};
use crate::writers::{StoredSample, Writers, WrittenSample};

/// A recount defers the next one by this long per record, which bounds their share of the CPU time.
const RECOUNT_DELAY_MICROS: u64 = 4;
/// In a store of very many small names, each write to an untracked name calls for a recount. Such a recount is also
/// deferred by this long per lookup of the last one. A lookup takes about 1.3 µs.
const SEARCH_DELAY_MICROS: u64 = 32;

/// The counters of one store.
#[derive(Default)]
pub struct Tracker {
    /// The newest revision that is counted.
    revision: Revision,
    /// The compact revision at the last recount, or `None` before the first.
    compact_revision: Option<Revision>,
    next_recount: Duration,
    /// The earliest time of a recount that only searches for untracked names.
    next_search: Duration,
    /// Whether writes were compacted before they were counted. The sizes are then wrong until a recount.
    has_gap: bool,
    /// Whether the next turn's report differs even without a write: values remain to be read, or rates fall.
    is_unsettled: bool,
    turns: Turns,
    now: Moment,
    /// The time of the first count.
    counted_since: Duration,
    total: Row,
    groups: Tables<Groups>,
    /// The kinds that are known to be Kubernetes'. Others could be parts of private keys, and get no metric.
    confirmed_kinds: BTreeSet<String>,
    writers: Writers,
    clients: Clients,
    hot_keys: HotKeys,
    large_keys: LargeKeys,
}

/// Counts a store that does not change. Rates and growth are absent, and so are the header and the file's sizes.
pub fn count_once(views: &ViewCell, pause: &mut Pause<'_>) -> ControlFlow<(), UsageReport> {
    let mut tracker = Tracker::default();
    tracker.recount(&views.load().sizes(), pause)?;
    loop {
        let (mut report, has_unread) = tracker.report(views, pause)?;
        if !has_unread {
            forget_growth(&mut report.details);
            return Continue(report.details);
        }
    }
}

impl Tracker {
    /// Starts over if the store has always been empty. Call this before a turn once a snapshot is installed: the keys
    /// that a new or repaired member receives are neither writes nor growth.
    pub fn note_snapshot(&mut self) {
        if self.total.figures(self.now) == Figures::default() {
            *self = Tracker::default();
        }
    }

    /// Catches up with the current view. Returns a report, unless nothing changed or the sizes await a recount.
    /// Breaks if `pause` does; the tracker must then be dropped.
    ///
    /// `clients` holds the writes that this member has answered since the last turn.
    ///
    /// A snapshot that replaces a store with keys needs no special handling, because it continues the same history.
    pub fn turn(
        &mut self,
        views: &ViewCell,
        clients: &ClientWrites,
        now: Duration,
        pause: &mut Pause<'_>,
    ) -> ControlFlow<(), Option<Report>> {
        let sizes = views.load().sizes();
        let previous = std::mem::replace(&mut self.now, self.turns.begin(now));
        let has_advanced = (sizes.revision(), self.now.period()) != (self.revision, previous.period());
        let mut credits = Credits::of(clients);
        if has_advanced && self.compact_revision.is_some() {
            self.count_writes(&sizes, views, &mut credits, pause)?;
        }
        self.clients.add(credits, self.now);
        self.revision = sizes.revision();
        let is_recount_due = now >= self.next_recount && self.needs_recount(&sizes);
        if is_recount_due {
            self.recount(&sizes, pause)?;
            self.next_recount = now + Duration::from_micros(self.total.stored.records * RECOUNT_DELAY_MICROS);
        }
        // The reads below may wait for the disk, and an old index keeps replaced nodes in memory.
        drop(sizes);
        if self.has_gap || !(has_advanced || is_recount_due || self.is_unsettled) {
            return Continue(None);
        }
        let (report, has_unread) = self.report(views, pause)?;
        self.is_unsettled =
            has_unread || report.details.total.and_then(|total| total.writes_per_second) != Some(0.0);
        Continue(Some(report))
    }

    fn count_writes(
        &mut self,
        sizes: &Sizes,
        views: &ViewCell,
        credits: &mut Credits<'_>,
        pause: &mut Pause<'_>,
    ) -> ControlFlow<()> {
        self.has_gap |= sizes.compact_revision() > self.revision;
        let now = self.now;
        let mut writes = NewWrites {
            now,
            groups: &mut self.groups,
            stored: &mut self.writers.sample,
            written: WrittenSample::default(),
            credits,
            keys: self.hot_keys.merge(),
            largest: self.large_keys.challengers(),
        };
        let after = self.revision.max(sizes.compact_revision());
        self.total.add(sum_store(sizes, after, pause, &mut writes)?, now);
        let (written, candidates, largest) = (writes.written, writes.keys.candidates, writes.largest);
        self.hot_keys.admit(&candidates, sizes, now, pause)?;
        self.large_keys.add_writes(sizes, after, now, pause)?;
        self.large_keys.admit(largest, sizes, now, pause)?;
        self.writers.add_activity(&written, views, now, pause)
    }

    fn needs_recount(&mut self, sizes: &Sizes) -> bool {
        self.compact_revision != Some(sizes.compact_revision())
            || (self.now.at >= self.next_search
                && self.groups.each().iter().any(|groups| groups.needs_recount()))
    }

    fn recount(&mut self, sizes: &Sizes, pause: &mut Pause<'_>) -> ControlFlow<()> {
        let mut census = Census::take(sizes, pause)?;
        self.next_search = self.now.at + Duration::from_micros(census.lookups * SEARCH_DELAY_MICROS);
        match self.compact_revision.replace(sizes.compact_revision()) {
            Some(_) => self.total.correct(census.total, self.now),
            None => (self.total.stored, self.counted_since) = (census.total, self.now.at),
        }
        for (groups, tally) in self.groups.each().into_iter().zip(census.tallies.each()) {
            groups.replace(std::mem::take(tally), self.now);
        }
        let kinds: BTreeSet<_> = self.groups.kinds.rows.keys().map(|name| &name.kind).collect();
        self.confirmed_kinds.retain(|kind| kinds.contains(kind));
        self.large_keys.replace(census.largest, self.now);
        self.writers.sample = census.sample;
        self.has_gap = false;
        self.hot_keys.recount(sizes, self.now, pause)
    }

    /// Checks the newest put of the largest unconfirmed kinds, once per put. Returns whether unchecked ones remain.
    fn confirm_kinds(&mut self, views: &ViewCell, pause: &mut Pause<'_>) -> ControlFlow<(), bool> {
        let mut unchecked: Vec<_> = self.groups.kinds.rows.iter_mut().collect();
        unchecked
            .retain(|(name, row)| row.unread_put().is_some() && !self.confirmed_kinds.contains(&name.kind));
        unchecked.sort_by_key(|(_, row)| Reverse(row.stored.bytes));
        for (name, row) in unchecked.iter_mut().take(RANKED_MAX) {
            pause()?;
            if Object::read_newest(views, row, self.now).is_some_and(|object| object.fits_key) {
                self.confirmed_kinds.insert(name.kind.clone());
            }
        }
        Continue(unchecked.len() > RANKED_MAX)
    }

    /// Reads some values, for kinds and writers. Returns the report, and whether unread values remain.
    fn report(&mut self, views: &ViewCell, pause: &mut Pause<'_>) -> ControlFlow<(), (Report, bool)> {
        let mut has_unread = self.confirm_kinds(views, pause)?;
        has_unread |= self.writers.read_names(views, pause)?;
        let (now, total) = (self.now, self.total.figures(self.now));
        let mut details = Details { views, pause, now, has_unread: false };
        let keys = self.large_keys.rows().chain(self.hot_keys.rows());
        let tables = details.tables(total, &mut self.groups, keys, &self.writers, &self.clients)?;
        let is_public =
            |kind: &str| kind != OTHER && (k8s::is_common_kind(kind) || self.confirmed_kinds.contains(kind));
        let public = self.groups.kinds.rows.iter().filter(|(name, _)| is_public(&name.kind));
        let report = Report {
            revision: self.revision,
            compact_revision: self.compact_revision.unwrap_or_default(),
            total,
            kinds: Ranking::new(public.map(|(name, row)| (&*name.kind, row.figures(now))).collect(), total),
            growth_since: self.counted_since.max(now.hour_start()),
            details: tables,
        };
        Continue((report, has_unread || details.has_unread))
    }
}

/// Passes the writes of one turn to the tables.
struct NewWrites<'t, 's, 'c> {
    now: Moment,
    groups: &'t mut Tables<Groups>,
    stored: &'t mut StoredSample,
    written: WrittenSample,
    credits: &'t mut Credits<'c>,
    keys: Merge<'t, 's>,
    largest: Largest<'s>,
}

impl<'s> Visitor<'s> for NewWrites<'_, 's, '_> {
    fn write(&mut self, place: Option<Place<'s>>, write: Write) {
        self.stored.offer(write);
        self.credits.note(place, write);
        if let Some(put) = write.put() {
            self.written.offer(put.key.revision, 1, || write.counts().live_bytes);
        }
    }

    fn key(&mut self, key: &'s [u8], counts: Counts) {
        self.keys.add(key, counts, self.now);
        self.largest.offer(key, counts);
    }

    fn place(&mut self, place: Place<'s>, counts: Counts) {
        self.groups.for_place(place, |groups, name| groups.add(name, counts, self.now));
    }
}
