//! Turns a report into the sorted rows of one view, and their remainder.

use std::cmp::Ordering;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use proto::kelsonpb::{UsageFigures, UsageReport, UsageRow};
use serde_json::{Map, Value, json};
use usage::Place;

use crate::columns::Column;
use crate::figures;
use crate::reading::{Origin, Reading};
use crate::text::escape;
use crate::view::{By, NO_PART, Scope, View};

/// A row is busy if it has this share of its table's writes, and at least one write per second.
const BUSY_SHARE: f64 = 0.1;

/// Names ascend; figures descend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sort {
    /// The busy rows by their writes, then the others by size. A small row that floods the store thus comes first.
    /// Keys and clients are all sorted by their writes.
    #[default]
    Notable,
    Name,
    Objects,
    Live,
    History,
    Writes,
    Growth,
}

impl Sort {
    pub fn parse(name: &str) -> Option<Sort> {
        Some(match name {
            "notable" => Sort::Notable,
            "name" => Sort::Name,
            "objects" => Sort::Objects,
            "live" => Sort::Live,
            "history" => Sort::History,
            "writes" => Sort::Writes,
            "growth" => Sort::Growth,
            _ => return None,
        })
    }
}

/// The texts are escaped.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Row {
    pub name: String,
    /// The exact bytes, in a table of keys.
    pub key: Option<Vec<u8>>,
    pub figures: UsageFigures,
    pub most_writes_by: Option<String>,
    /// Whether the row has a large share of the table's writes.
    pub is_busy: bool,
    /// The view that breaks this row down. A key has none.
    pub open: Option<View>,
}

#[derive(Clone, Debug)]
pub struct Table {
    pub view: View,
    pub rows: Vec<Row>,
    /// Explains why the table has no rows.
    pub remark: Option<&'static str>,
    /// The figures of the whole scope.
    whole: UsageFigures,
    pub(crate) estimated: Vec<Column>,
    pub(crate) growth_seconds: i64,
}

impl Table {
    pub fn new(reading: &Reading, view: &View, sort: Sort) -> Table {
        let nothing = UsageReport::default();
        let report = reading.report.as_ref().unwrap_or(&nothing);
        let whole = whole(report, &view.scope);
        let busy_rate = (whole.writes_per_second() * BUSY_SHARE).max(1.0);
        let selected = source(report, view).iter().filter(|row| is_in(row, &view.scope));
        let mut rows: Vec<Row> = selected.map(|row| to_row(report, view, row, busy_rate)).collect();
        rows.sort_by(|a, b| compare(a, b, sort, view.by).then_with(|| a.name.cmp(&b.name)));
        Table {
            view: view.clone(),
            remark: (rows.is_empty() && reading.is_complete()).then(|| remark(reading.origin, report, view)),
            rows,
            whole,
            estimated: estimated(reading, view),
            growth_seconds: report.growth_seconds,
        }
    }

    /// Keeps the first `limit` rows. The others become part of [`Table::other`].
    pub fn truncate(&mut self, limit: usize) {
        self.rows.truncate(limit);
    }

    /// Returns the figures of all that is in the scope but in no row, or `None` if there is nothing.
    pub fn other(&self) -> Option<UsageFigures> {
        let parts: Vec<UsageFigures> = self.rows.iter().map(|row| row.figures).collect();
        Some(figures::remainder(&self.whole, &parts)).filter(|rest| !figures::is_nothing(rest))
    }

    pub fn to_json(&self) -> Value {
        let row = |row: &Row| {
            let mut json = figures::to_json(&row.figures);
            json["name"] = json!(row.name);
            json["most_writes_by"] = json!(row.most_writes_by);
            json["open"] = json!(row.open.as_ref().map(View::to_json));
            if let Some(key) = &row.key {
                json["key_base64"] = json!(BASE64_STANDARD.encode(key));
            }
            json
        };
        let scope =
            self.view.scope.pairs().map(|(field, name)| (field.to_owned(), escape(name.as_bytes()).into()));
        json!({
            "by": self.view.by.name(),
            "scope": scope.collect::<Map<_, _>>(),
            "estimated": self.estimated.iter().map(|column| column.field()).collect::<Vec<_>>(),
            "rows": self.rows.iter().map(row).collect::<Vec<_>>(),
            "other": self.other().as_ref().map(figures::to_json),
            "remark": self.remark,
        })
    }
}

/// Returns the report's table that holds the view's rows.
fn source<'r>(report: &'r UsageReport, View { by, scope }: &View) -> &'r [UsageRow] {
    match (by, scope.kind.is_some()) {
        (By::Kind, _) if scope.namespace.is_some() => &report.parts,
        (By::Kind, _) if scope.writer.is_some() => &report.kinds_by_writer,
        (By::Kind, _) if scope.client.is_some() => &report.kinds_by_client,
        (By::Kind, _) => &report.kinds,
        (By::Namespace, false) => &report.namespaces,
        (By::Namespace, true) => &report.parts,
        (By::Key, _) => &report.keys,
        (By::Writer, false) => &report.writers,
        (By::Writer, true) => &report.kinds_by_writer,
        (By::Client, false) => &report.clients,
        (By::Client, true) => &report.kinds_by_client,
    }
}

fn is_in(row: &UsageRow, scope: &Scope) -> bool {
    [
        (&scope.kind, &row.kind),
        (&scope.namespace, &row.part),
        (&scope.writer, &row.writer),
        (&scope.client, &row.client),
    ]
    .into_iter()
    .all(|(wanted, name)| wanted.as_ref().is_none_or(|wanted| wanted == name))
}

/// Returns the figures of a scope. They are all unknown if the report has no row for it.
fn whole(report: &UsageReport, scope: &Scope) -> UsageFigures {
    let rows = match scope {
        Scope { kind: Some(_), namespace: Some(_), .. } => &report.parts,
        Scope { kind: Some(_), .. } => &report.kinds,
        Scope { namespace: Some(_), .. } => &report.namespaces,
        Scope { writer: Some(_), .. } => &report.writers,
        Scope { client: Some(_), .. } => &report.clients,
        _ => return report.total.unwrap_or_default(),
    };
    rows.iter().find(|row| is_in(row, scope)).and_then(|row| row.figures).unwrap_or_default()
}

fn to_row(report: &UsageReport, view: &View, row: &UsageRow, busy_rate: f64) -> Row {
    let name = match view.by {
        By::Kind => row.kind.as_bytes(),
        By::Namespace if row.part.is_empty() => NO_PART.as_bytes(),
        By::Namespace => row.part.as_bytes(),
        By::Key => &row.key[..],
        By::Writer => row.writer.as_bytes(),
        By::Client => row.client.as_bytes(),
    };
    let figures = row.figures.unwrap_or_default();
    Row {
        name: escape(name),
        key: (view.by == By::Key).then(|| row.key.to_vec()),
        figures,
        most_writes_by: most_writes_by(report, view, row).map(|name| escape(name.as_bytes())),
        is_busy: figures.writes_per_second() >= busy_rate,
        open: open(report, view, row),
    }
}

/// Returns the row's writer or, for the keys of another program, its client.
fn most_writes_by<'r>(report: &'r UsageReport, view: &View, row: &'r UsageRow) -> Option<&'r str> {
    if !Column::Writer.is_in(view) {
        return None;
    }
    if !row.most_writes_by.is_empty() {
        return Some(&row.most_writes_by);
    }
    if !Place::is_prefix(&row.kind) {
        return None;
    }
    let rate = |row: &UsageRow| row.figures.unwrap_or_default().writes_per_second();
    let clients =
        report.kinds_by_client.iter().filter(|client| client.kind == row.kind && rate(client) > 0.0);
    // Clients are counted by kind. For a part of a kind, the client is certain only if there is no other.
    let is_certain = view.by == By::Kind || (rate(row) > 0.0 && clients.clone().count() == 1);
    clients.max_by(|a, b| rate(a).total_cmp(&rate(b))).filter(|_| is_certain).map(|client| &client.client[..])
}

fn open(report: &UsageReport, view: &View, row: &UsageRow) -> Option<View> {
    let (kind, namespace) = (Some(row.kind.clone()), Some(row.part.clone()));
    let has_parts = || report.parts.iter().any(|part| part.kind == row.kind && !part.part.is_empty());
    let all = Scope::default();
    let (by, scope) = match view.by {
        By::Kind if view.scope.namespace.is_some() => (By::Key, Scope { kind, namespace, ..all }),
        By::Kind => (if has_parts() { By::Namespace } else { By::Key }, Scope { kind, ..all }),
        By::Namespace if view.scope.kind.is_some() => (By::Key, Scope { kind, namespace, ..all }),
        By::Namespace => (By::Kind, Scope { namespace, ..all }),
        By::Key => return None,
        By::Writer => (By::Kind, Scope { writer: Some(row.writer.clone()), ..all }),
        By::Client => (By::Kind, Scope { client: Some(row.client.clone()), ..all }),
    };
    Some(View { by, scope })
}

fn compare(first: &Row, second: &Row, sort: Sort, by: By) -> Ordering {
    let (a, b) = (&first.figures, &second.figures);
    let by_writes = b.writes_per_second().total_cmp(&a.writes_per_second());
    let by_size = (figures::bytes(b), b.objects).cmp(&(figures::bytes(a), a.objects));
    match sort {
        Sort::Notable if first.is_busy || second.is_busy || matches!(by, By::Key | By::Client) => {
            by_writes.then(by_size)
        }
        Sort::Notable => by_size.then(by_writes),
        Sort::Name => Ordering::Equal,
        Sort::Objects => b.objects.cmp(&a.objects),
        Sort::Live => b.live_bytes.cmp(&a.live_bytes),
        Sort::History => b.history_bytes.cmp(&a.history_bytes),
        Sort::Writes => by_writes.then(by_size),
        Sort::Growth => b.growth_bytes.cmp(&a.growth_bytes),
    }
}

fn estimated(reading: &Reading, View { by, scope }: &View) -> Vec<Column> {
    if matches!(by, By::Writer | By::Client) || scope.writer.is_some() || scope.client.is_some() {
        return Column::FIGURES.to_vec();
    }
    let columns = [
        (Column::Objects, reading.estimated_counts.contains(by)),
        (Column::Live, reading.origin == Origin::Sample),
        (Column::Writes, reading.has_estimated_rates),
    ];
    columns.into_iter().filter_map(|(column, is_estimated)| is_estimated.then_some(column)).collect()
}

fn remark(origin: Origin, report: &UsageReport, view: &View) -> &'static str {
    if view.scope.kind.as_ref().is_some_and(|kind| report.kinds.iter().all(|row| row.kind != *kind)) {
        return "The table by kind has no row of this name. Its names look like configmaps or /apisix/routes/.";
    }
    match (view.by, origin) {
        (By::Client, Origin::File) => "A file does not record which client wrote a key.",
        (By::Client, Origin::Sample) => "This server does not count writes by client.",
        (By::Client, Origin::Counters) => "No client has written lately through the members that were asked.",
        (By::Writer, _) => "No sampled value names its writer. Only unencrypted Kubernetes objects do.",
        (By::Key, Origin::File) => "Only the largest keys are listed, and none of them is here.",
        (By::Key, Origin::Sample) => {
            "Only the keys that were written lately are listed, and none of them is here."
        }
        (By::Key, Origin::Counters) => {
            "Only the largest and the most-written keys are listed, and none of them is here."
        }
        (By::Namespace, _) if view.scope.kind.is_none() => "No key belongs to a Kubernetes namespace.",
        (By::Kind, _) if view.scope == Scope::default() => "No key has a kind or a prefix.",
        (By::Kind | By::Namespace, _) => {
            "Only the largest and the busiest rows are listed, and none of them is here."
        }
    }
}
