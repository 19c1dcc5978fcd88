//! Runs all checkers on a history.

use std::collections::BTreeMap;

use support::failure::{Outcome, fail};

use crate::evidence::Evidence;
use crate::finding::Finding;
use crate::history::{self, Notice, Record, Wait};
use crate::lease_bound::Promise;
use crate::linearizable::{self, Replay};
use crate::operation::Operation;
use crate::{applied_once, damage, go_faults, hash_check, quota, watch_check};

/// The findings, and counters that show how much was checked.
#[derive(Default)]
pub struct Checked {
    pub findings: Vec<Finding>,
    /// Findings caused by a known fault of a Go member. They are reported and do not fail the run.
    pub go_findings: Vec<Finding>,
    pub replay: Replay,
    pub operations: Vec<Operation>,
    pub answered: usize,
    pub refused: usize,
    pub unknown: usize,
    pub events: usize,
    pub resumptions: usize,
    /// Progress notifications, requested or not.
    pub notifications: usize,
    /// For each read from a cache, what it waited for.
    pub cache_reads: Vec<Wait>,
    pub hashes: usize,
    pub tries: u64,
    pub early_leases: usize,
}

impl Checked {
    /// Returns the number of findings. Fails if there is none but a checker had nothing to check.
    pub fn verdict(&self) -> Outcome<usize> {
        let Checked { answered, events, hashes, .. } = *self;
        let reads = self.cache_reads.len();
        if self.findings.is_empty() && [answered, events, reads, hashes].contains(&0) {
            return fail(format!(
                "too little was checked: {answered} answers, {events} events, {reads} reads from caches, {hashes} hashes"
            ));
        }
        Ok(self.findings.len())
    }
}

pub fn all(records: &[Record], promise: Promise) -> Checked {
    let operations = history::operations(records);
    let watches = history::watches(records);
    let evidence = Evidence::of(watches.values().map(Vec::as_slice));
    let mut findings: Vec<Finding> = records.iter().filter_map(seen).collect();
    findings.extend(hash_check::check(records));
    findings.extend(evidence.disagreements());
    findings.extend(applied_once::check(&operations, &evidence));
    let verdict = linearizable::check(&operations, &evidence, promise);
    findings.extend(verdict.findings);
    for watch in watches.values() {
        findings.extend(watch_check::check(watch, &verdict.replay, &operations));
    }
    let (go_findings, findings) =
        findings.into_iter().partition(|finding| go_faults::explains(finding, &operations, records));
    let notices = || watches.values().flatten().map(|record| &record.notice);
    let events = notices().map(|notice| match notice {
        Notice::Events { events, .. } => events.len(),
        _ => 0,
    });
    let cache_reads = notices().filter_map(|notice| match notice {
        Notice::Served { wait, .. } => Some(*wait),
        _ => None,
    });
    let is_notification =
        |notice: &&Notice| matches!(notice, Notice::Progress { .. } | Notice::OwnProgress { .. });
    Checked {
        findings,
        go_findings,
        replay: verdict.replay,
        answered: operations.iter().filter(|operation| operation.answered().is_some()).count(),
        refused: operations.iter().filter(|operation| operation.is_refused()).count(),
        unknown: operations.iter().filter(|operation| operation.is_unknown()).count(),
        operations,
        events: events.sum(),
        resumptions: notices().filter(|notice| matches!(notice, Notice::Broken { .. })).count(),
        notifications: notices().filter(is_notification).count(),
        cache_reads: cache_reads.collect(),
        hashes: hash_check::compared(records),
        tries: verdict.tries,
        early_leases: verdict.early_leases,
    }
}

fn seen(record: &Record) -> Option<Finding> {
    let Record::Seen(seen) = record else { return None };
    // `Finding` needs a `&'static str`, so look the name up.
    let property = PROPERTIES.iter().find(|property| **property == seen.property).unwrap_or(&"seen");
    let member = seen.member.map(|member| format!("member {member}, ")).unwrap_or_default();
    Some(Finding::new(property, format!("{member}{} ms: {}", seen.at / 1000, seen.what)))
}

/// Properties that are checked while the cluster runs.
const PROPERTIES: [&str; 12] = [
    "members run",
    "members stop",
    "members change",
    "versions change",
    "it comes back",
    "members converge",
    "leases converge",
    "member lists converge",
    "no alarm",
    "equal hashes",
    quota::PROPERTY,
    damage::PROPERTY,
];

/// Counts the answered requests by kind, to show the workload's coverage.
pub fn answers_by_kind(operations: &[Operation]) -> BTreeMap<&'static str, usize> {
    use crate::operation::Call;
    let mut kinds = BTreeMap::new();
    for operation in operations.iter().filter(|operation| operation.answered().is_some()) {
        let kind = match &operation.call {
            Call::Put(_) => "put",
            Call::Range(range) if range.streamed => "streamed range",
            Call::Range(range) if range.serializable => "serializable range",
            Call::Range(_) => "range",
            Call::Delete(_) => "delete",
            Call::Txn(txn) if txn.is_read_only() => "reading txn",
            Call::Txn(_) => "txn",
            Call::Compact { .. } => "compact",
            Call::Grant { .. } => "grant",
            Call::Revoke { .. } => "revoke",
            Call::KeepAlive { .. } => "keep alive",
        };
        *kinds.entry(kind).or_insert(0) += 1;
    }
    kinds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_history_does_not_pass() {
        assert!(all(&[], Promise::default()).verdict().is_err());
    }
}
