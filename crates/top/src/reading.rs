//! The figures of a store at one moment, with their origin.

use proto::kelsonpb::UsageReport;
use serde_json::{Value, json};

use crate::figures::{self, UNKNOWN};
use crate::text::escape_message;
use crate::view::By;

/// From this share of the quota on, `top` warns, as the alert `EtcdQuotaNearlyFull` does.
const NEARLY_FULL: f64 = 0.9;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// The counters of a Kelson member.
    #[default]
    Counters,
    /// Counted ranges, sampled values and a watch, from a server without counters.
    Sample,
    /// A snapshot or database file.
    File,
}

/// The texts are not escaped.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reading {
    /// `None` until there are figures. While `error` is set, these are the last figures that were read.
    pub report: Option<UsageReport>,
    pub origin: Origin,
    /// The tables whose numbers of objects are estimates, beside the table of writers.
    pub estimated_counts: Vec<By>,
    /// Whether the rates come from a watch that ran only part of the time.
    pub has_estimated_rates: bool,
    /// Sentences on how the figures were obtained, and on what they lack.
    pub notes: Vec<String>,
    /// The work that remains until the figures are complete.
    pub progress: Option<String>,
    /// Why the latest attempt to read has failed.
    pub error: Option<String>,
}

impl Reading {
    pub fn is_complete(&self) -> bool {
        self.report.is_some() && self.progress.is_none()
    }

    /// Returns a warning if the store is at or near its quota.
    pub fn quota_warning(&self) -> Option<String> {
        let report = self.report.as_ref().filter(|report| report.quota_bytes > 0)?;
        // Kelson applies the quota to the bytes in use, and Go's etcd to the size of the file.
        let (subject, bytes) = match self.origin {
            Origin::Sample => ("database file", report.db_size_bytes),
            Origin::Counters | Origin::File => ("store", report.db_size_in_use_bytes),
        };
        let share = bytes as f64 / report.quota_bytes as f64;
        (share >= NEARLY_FULL).then(|| {
            format!(
                "The {subject} is at {:.0} % of its quota, and may refuse writes: see \"etcdctl endpoint status \
                 --cluster\". The table by writer shows whose objects fill it.",
                share * 100.0
            )
        })
    }

    /// Returns everything except the tables.
    pub fn to_json(&self) -> Value {
        let report = self.report.as_ref();
        let known = |figure: fn(&UsageReport) -> i64| report.map(figure).filter(|figure| *figure > 0);
        json!({
            "origin": match self.origin {
                Origin::Counters => "counters",
                Origin::Sample => "sample",
                Origin::File => "file",
            },
            "revision": known(|report| report.header.unwrap_or_default().revision),
            "db_size_bytes": known(|report| report.db_size_bytes),
            "db_size_in_use_bytes": known(|report| report.db_size_in_use_bytes),
            "quota_bytes": known(|report| report.quota_bytes),
            "growth_seconds": known(|report| report.growth_seconds),
            "total": figures::to_json(&report.and_then(|report| report.total).unwrap_or_default()),
            "notes": self.notes.iter().map(|note| escape_message(note)).collect::<Vec<_>>(),
            "progress": self.progress.as_deref().map(escape_message),
            "error": self.error.as_deref().map(escape_message),
        })
    }

    /// Returns the items of the line above the table, or none if there are no figures yet.
    pub(crate) fn summary(&self) -> Vec<String> {
        let Some(report) = &self.report else { return Vec::new() };
        let total = report.total.unwrap_or_default();
        let mark = if self.origin == Origin::Sample { "~" } else { "" };
        let size = |bytes: Option<u64>| {
            bytes.map_or(UNKNOWN.to_owned(), |bytes| format!("{mark}{}", figures::size(bytes)))
        };
        let mut items = vec![
            format!("in use {}", in_use(report)),
            format!("live {}", size(total.live_bytes)),
            format!("history {}", size(total.history_bytes)),
        ];
        let mark = if self.has_estimated_rates { "~" } else { "" };
        items.extend(total.writes_per_second.map(|rate| format!("{mark}{} writes/s", figures::rate(rate))));
        items
    }
}

/// Formats the bytes in use and the quota, such as `3.1 of 8.0 GiB`.
fn in_use(report: &UsageReport) -> String {
    let size = |bytes: i64| (bytes > 0).then(|| figures::size(bytes.unsigned_abs()));
    match (size(report.db_size_in_use_bytes), size(report.quota_bytes)) {
        (None, _) => UNKNOWN.to_owned(),
        (Some(used), None) => used,
        (Some(used), Some(quota)) => match used.split_once(' ') {
            Some((number, unit)) if quota.ends_with(&format!(" {unit}")) => format!("{number} of {quota}"),
            _ => format!("{used} of {quota}"),
        },
    }
}
