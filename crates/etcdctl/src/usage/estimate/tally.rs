//! Sums objects, bytes and writes by name, and turns the sums into a report.

use std::collections::{BTreeMap, BTreeSet};

use k8s::Metadata;
use proto::kelsonpb::{UsageFigures, UsageReport, UsageRow};
use usage::Place;

/// Each table of a report lists this many of its largest rows, and as many of its busiest.
const ROWS_MAX: usize = 1000;

/// Kubernetes' limit for the name of a field manager.
const WRITER_LEN_MAX: usize = 128;

/// One row of one table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    Total,
    Kind(String),
    Namespace(String),
    Part(String, String),
    Key(Vec<u8>),
    Writer(String),
    KindByWriter(String, String),
}

impl Name {
    /// Returns the rows that count a key in this place, from the widest to the narrowest.
    pub fn of_place(kind: Option<&str>, part: Option<&str>) -> Vec<Name> {
        let mut names = vec![Name::Total];
        names.extend(kind.map(|kind| Name::Kind(kind.to_owned())));
        if let Some((kind, part)) = kind.zip(part) {
            names.extend(
                (!Place::is_prefix(kind) && !part.is_empty()).then(|| Name::Namespace(part.to_owned())),
            );
            names.push(Name::Part(kind.to_owned(), part.to_owned()));
        }
        names
    }

    /// Returns the rows that count an object of this writer.
    pub fn of_writer(kind: Option<&str>, writer: Option<&str>) -> Vec<Name> {
        let by_kind =
            kind.zip(writer).map(|(kind, writer)| Name::KindByWriter(kind.to_owned(), writer.to_owned()));
        writer.map(|writer| Name::Writer(writer.to_owned())).into_iter().chain(by_kind).collect()
    }
}

/// Returns the writer that a Kubernetes object names.
pub fn writer_of(value: &[u8]) -> Option<String> {
    Metadata::read(value)?.writer.filter(|name| name.len() <= WRITER_LEN_MAX)
}

/// The numbers are fractional, because a sample stands for several objects or writes.
#[derive(Default)]
struct Sum {
    objects: f64,
    bytes: f64,
    writes: f64,
    writes_by_writer: BTreeMap<String, f64>,
}

#[derive(Default)]
pub struct Tally(BTreeMap<Name, Sum>);

impl Tally {
    pub fn add_objects(&mut self, names: Vec<Name>, objects: f64, bytes: f64) {
        for name in names {
            let sum = self.0.entry(name).or_default();
            (sum.objects, sum.bytes) = (sum.objects + objects, sum.bytes + bytes);
        }
    }

    pub fn add_writes(&mut self, names: Vec<Name>, writes: f64, writer: Option<&str>) {
        for name in names {
            let sum = self.0.entry(name).or_default();
            sum.writes += writes;
            if let Some(writer) = writer {
                *sum.writes_by_writer.entry(writer.to_owned()).or_default() += writes;
            }
        }
    }

    /// Records the size that a write has left a key with, which is zero after a delete.
    pub fn set_key_size(&mut self, key: &[u8], bytes: usize) {
        let sum = self.0.entry(Name::Key(key.to_vec())).or_default();
        (sum.objects, sum.bytes) = (bytes.min(1) as f64, bytes as f64);
    }

    /// Adds the writes of a later tally, multiplied by `factor`, and takes its sizes of keys.
    pub fn add_later_writes(&mut self, later: &Tally, factor: f64) {
        for (name, later) in &later.0 {
            let sum = self.0.entry(name.clone()).or_default();
            (sum.objects, sum.bytes, sum.writes) =
                (later.objects, later.bytes, sum.writes + later.writes * factor);
            for (writer, writes) in &later.writes_by_writer {
                *sum.writes_by_writer.entry(writer.clone()).or_default() += writes * factor;
            }
        }
    }

    pub fn mean_bytes(&self, name: &Name) -> Option<f64> {
        self.0.get(name).map(|sum| sum.bytes / sum.objects)
    }

    /// Returns the names of each table's heaviest rows.
    fn heaviest(&self, weight: fn(&Sum) -> (f64, f64)) -> Vec<&Name> {
        let mut rows: Vec<_> = self.0.iter().map(|(name, sum)| (name, weight(sum))).collect();
        let tables = rows.chunk_by_mut(|a, b| std::mem::discriminant(a.0) == std::mem::discriminant(b.0));
        let heaviest = tables.flat_map(|table| {
            table.sort_by(|(_, a), (_, b)| b.0.total_cmp(&a.0).then(b.1.total_cmp(&a.1)));
            table.iter().take(ROWS_MAX).map(|(name, _)| *name)
        });
        heaviest.collect()
    }
}

/// Builds the tables. `stored` holds the objects, and says whether their bytes are known. `rates` holds the writes per
/// second.
pub fn report(stored: Option<(&Tally, bool)>, rates: Option<&Tally>) -> UsageReport {
    let largest = stored.into_iter().flat_map(|(tally, _)| tally.heaviest(|sum| (sum.bytes, sum.objects)));
    let busiest = rates.into_iter().flat_map(|tally| tally.heaviest(|sum| (sum.writes, 0.0)));
    let names: BTreeSet<&Name> = largest.chain(busiest).chain([&Name::Total]).collect();
    let (mut report, empty) = (UsageReport::default(), Sum::default());
    for name in names {
        let written = rates.map(|tally| tally.0.get(name).unwrap_or(&empty));
        let (sizes, has_bytes) = match (name, stored) {
            (Name::Key(_), _) => (written, true),
            (Name::Total, Some((tally, has_bytes))) => (tally.0.get(name).or(Some(&empty)), has_bytes),
            (_, Some((tally, has_bytes))) => (tally.0.get(name), has_bytes),
            (_, None) => (None, false),
        };
        let figures = Some(UsageFigures {
            objects: sizes.map(|sum| sum.objects.round() as u64),
            live_bytes: sizes.filter(|_| has_bytes).map(|sum| sum.bytes.round() as u64),
            writes_per_second: written.map(|sum| sum.writes),
            ..UsageFigures::default()
        });
        let writer = written.and_then(|sum| sum.writes_by_writer.iter().max_by(|a, b| a.1.total_cmp(b.1)));
        let most_writes_by = writer.map(|(writer, _)| writer.clone()).unwrap_or_default();
        let row = UsageRow { figures, most_writes_by, ..UsageRow::default() };
        match name.clone() {
            Name::Total => report.total = figures,
            Name::Kind(kind) => report.kinds.push(UsageRow { kind, ..row }),
            Name::Namespace(part) => report.namespaces.push(UsageRow { part, ..row }),
            Name::Part(kind, part) => report.parts.push(UsageRow { kind, part, ..row }),
            Name::Key(key) => {
                let (kind, part) =
                    Place::of(&key).map(|it| (it.kind.to_owned(), it.part.to_owned())).unwrap_or_default();
                report.keys.push(UsageRow { kind, part, key: key.into(), ..row });
            }
            Name::Writer(writer) => report.writers.push(UsageRow { writer, ..row }),
            Name::KindByWriter(kind, writer) => report.kinds_by_writer.push(UsageRow { kind, writer, ..row }),
        }
    }
    report
}
