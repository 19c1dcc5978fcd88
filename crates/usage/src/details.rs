//! Builds the tables that `etcdctl top` shows.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::ControlFlow::{self, Continue};
use std::time::Duration;

use mvcc::ViewCell;
use proto::kelsonpb::{UsageFigures, UsageReport, UsageRow};

use crate::clients::Clients;
use crate::counts::{Moment, Row};
use crate::groups::{Groups, Tables};
use crate::object::Object;
use crate::place::Place;
use crate::report::{Figures, RANKED_MAX};
use crate::walk::Pause;
use crate::writers::Writers;

/// The table of parts serves all kinds and namespaces, so it holds more than the others.
const LARGEST_PARTS_MAX: usize = 1000;
/// The number of rows that a table holds for their writes alone.
const BUSIEST_MAX: usize = 200;

/// Maximum number of values that one turn reads for the writers of kinds, and of keys.
const READS_PER_TABLE: usize = 32;
/// A row's newest value is read at most this often.
const REREAD_INTERVAL: Duration = Duration::from_secs(30);

pub struct Details<'d, 'p> {
    pub views: &'d ViewCell,
    pub pause: &'d mut Pause<'p>,
    pub now: Moment,
    /// Whether rows remain whose newest value was never read.
    pub has_unread: bool,
}

impl Details<'_, '_> {
    /// Returns the largest and the busiest rows of all tables. Of two rows for one key, the later one counts.
    pub fn tables<'k>(
        &mut self,
        total: Figures,
        groups: &mut Tables<Groups>,
        keys: impl Iterator<Item = (&'k Vec<u8>, &'k mut Row)>,
        writers: &Writers,
        clients: &Clients,
    ) -> ControlFlow<(), UsageReport> {
        let main = writers.main_writers(self.now);
        let mut kinds = self.kinds(&mut groups.kinds, &main.kinds)?;
        kinds.extend(self.places(&groups.prefixes, &main.prefixes, RANKED_MAX));
        let (writers, kinds_by_writer) =
            self.actors(writers.figures(self.now), |writer, row| UsageRow { writer, ..row });
        let (clients, kinds_by_client) = self.actors(clients.figures(self.now), |client, row| {
            let without_sizes =
                |figures| UsageFigures { objects: None, live_bytes: None, history_bytes: None, ..figures };
            UsageRow { client, figures: row.figures.map(without_sizes), ..row }
        });
        Continue(UsageReport {
            total: Some(self.figures(total)),
            kinds,
            namespaces: self.places(&groups.namespaces, &main.namespaces, RANKED_MAX),
            parts: self.places(&groups.parts, &main.parts, LARGEST_PARTS_MAX),
            keys: self.keys(keys.collect())?,
            writers,
            kinds_by_writer,
            clients,
            kinds_by_client,
            ..UsageReport::default()
        })
    }

    fn places(&self, groups: &Groups, writers: &BTreeMap<Place<'_>, &str>, largest: usize) -> Vec<UsageRow> {
        let rows = groups.rows.iter().map(|(name, row)| (name.place(), row.figures(self.now)));
        let row = |(place, figures)| self.row(place, figures, writers.get(&place).copied());
        select(rows.collect(), largest).into_iter().map(row).collect()
    }

    /// Returns the rows of Kubernetes' kinds. A kind that the samples missed gets the writer of its newest put.
    fn kinds(
        &mut self,
        groups: &mut Groups,
        writers: &BTreeMap<Place<'_>, &str>,
    ) -> ControlFlow<(), Vec<UsageRow>> {
        let rows = self.select_and_read(groups.rows.iter_mut())?;
        let rows = rows.into_iter().map(|((name, row), figures)| {
            self.row(name.place(), figures, writers.get(&name.place()).copied().or(last_writer(row)))
        });
        Continue(rows.collect())
    }

    fn keys(&mut self, keys: BTreeMap<&Vec<u8>, &mut Row>) -> ControlFlow<(), Vec<UsageRow>> {
        let rows = self.select_and_read(keys.into_iter())?;
        let rows = rows.into_iter().map(|((key, row), figures)| UsageRow {
            key: key.clone().into(),
            ..self.row(Place::of(key).unwrap_or_default(), figures, last_writer(row))
        });
        Continue(rows.collect())
    }

    /// Selects the rows of a table, and reads the newest values of some of them, for their writers.
    fn select_and_read<'r, N>(
        &mut self,
        rows: impl Iterator<Item = (N, &'r mut Row)>,
    ) -> ControlFlow<(), Selection<(N, &'r mut Row)>> {
        let now = self.now;
        let with_figures = rows.map(|(name, row)| {
            let figures = row.figures(now);
            ((name, row), figures)
        });
        let mut rows = select(with_figures.collect(), RANKED_MAX);
        let read_at = |row: &Row| row.last_read.as_ref().map(|read| read.at);
        let mut due: Vec<&mut Row> = rows.iter_mut().map(|((_, row), _)| &mut **row).collect();
        due.retain(|row| {
            row.unread_put().is_some() && read_at(row).is_none_or(|at| at + REREAD_INTERVAL <= now.at)
        });
        due.sort_by_key(|row| read_at(row));
        self.has_unread |= due.len() > READS_PER_TABLE;
        for row in due.into_iter().take(READS_PER_TABLE) {
            (self.pause)()?;
            Object::read_newest(self.views, row, now);
        }
        Continue(rows)
    }

    /// Turns the figures of writers or clients by kind into the table of their sums, and the table by kind.
    fn actors(
        &self,
        by_kind: BTreeMap<(&str, &str), Figures>,
        named: impl Fn(String, UsageRow) -> UsageRow,
    ) -> (Vec<UsageRow>, Vec<UsageRow>) {
        let mut sums = BTreeMap::<_, Figures>::new();
        for ((actor, _), figures) in &by_kind {
            *sums.entry((*actor, "")).or_default() += *figures;
        }
        let table = |rows: Vec<((&str, &str), Figures)>| {
            let rows = select(rows, RANKED_MAX).into_iter().map(|((actor, kind), figures)| {
                named(actor.to_owned(), self.row(Place { kind, part: "" }, figures, None))
            });
            rows.collect()
        };
        let with_kind = by_kind.into_iter().filter(|((_, kind), _)| !kind.is_empty());
        (table(sums.into_iter().collect()), table(with_kind.collect()))
    }

    fn row(&self, place: Place<'_>, figures: Figures, most_writes_by: Option<&str>) -> UsageRow {
        UsageRow {
            kind: place.kind.to_owned(),
            part: place.part.to_owned(),
            figures: Some(self.figures(figures)),
            most_writes_by: most_writes_by.unwrap_or_default().to_owned(),
            ..UsageRow::default()
        }
    }

    fn figures(&self, figures: Figures) -> UsageFigures {
        let window = Some(self.now.window()).filter(|window| !window.is_zero());
        UsageFigures {
            objects: Some(figures.objects),
            live_bytes: Some(figures.live_bytes),
            history_bytes: Some(figures.history_bytes),
            writes_per_second: window.map(|window| figures.writes_in_window as f64 / window.as_secs_f64()),
            growth_bytes: Some(figures.growth_bytes),
        }
    }
}

type Selection<T> = Vec<(T, Figures)>;

/// Keeps the busiest rows, busiest first, and after them the `largest` largest of the others.
fn select<T>(mut rows: Selection<T>, largest: usize) -> Selection<T> {
    rows.retain(|(_, figures)| figures.is_of_interest());
    rows.sort_by_key(|(_, figures)| Reverse((figures.writes_in_window, figures.writes_last_hour)));
    let busy = rows.iter().take(BUSIEST_MAX).take_while(|(_, figures)| figures.writes_last_hour > 0).count();
    rows[busy..].sort_by_key(|(_, figures)| Reverse(figures.bytes()));
    rows.truncate(busy + largest);
    rows
}

fn last_writer(row: &Row) -> Option<&str> {
    row.last_read.as_ref()?.writer.as_deref()
}

/// Marks the growth as unknown. The rates of a single turn are unknown already.
pub fn forget_growth(report: &mut UsageReport) {
    let UsageReport { total, kinds, namespaces, parts, keys, writers, kinds_by_writer, .. } = report;
    let rows = [kinds, namespaces, parts, keys, writers, kinds_by_writer].into_iter().flatten();
    for figures in rows.filter_map(|row| row.figures.as_mut()).chain(total) {
        figures.growth_bytes = None;
    }
}
