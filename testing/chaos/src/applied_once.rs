//! Checks that no write is applied twice, as a write could be that a member proposes again after a leader change.
//!
//! Each request writes a value of its own, so a value must appear in only one revision. The exception is a put with
//! `ignore_value`, which repeats its key's value.

use std::collections::{BTreeMap, BTreeSet};

use crate::evidence::Evidence;
use crate::finding::Finding;
use crate::operation::{Call, Operation, Put, Revision, Step};

pub const PROPERTY: &str = "applied once";

pub fn check(operations: &[Operation], evidence: &Evidence) -> Vec<Finding> {
    let mut writers: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    // The puts with `ignore_value`: the revisions of the answered ones, and the number of the others by key.
    let (mut kept_at, mut maybe_kept) = (BTreeSet::new(), BTreeMap::<&str, usize>::new());
    for operation in operations.iter().filter(|operation| !operation.is_refused()) {
        for put in puts(&operation.call) {
            match (put.ignore_value, operation.answered()) {
                (false, _) => drop(writers.entry(&put.value).or_default().insert(operation.id)),
                (true, Some((revision, _))) => drop(kept_at.insert((put.key.as_str(), revision))),
                (true, None) => *maybe_kept.entry(&put.key).or_default() += 1,
            }
        }
    }
    let mut first_at: BTreeMap<&str, Revision> = BTreeMap::new();
    let mut findings = Vec::new();
    for kv in evidence.events().filter(|event| !event.deleted).map(|event| &event.kv) {
        let Some(writer) = writers.get(kv.value.as_str()).filter(|writers| writers.len() == 1) else {
            continue;
        };
        if kept_at.contains(&(kv.key.as_str(), kv.mod_revision)) {
            continue;
        }
        let first = *first_at.entry(&kv.value).or_insert(kv.mod_revision);
        match maybe_kept.get_mut(kv.key.as_str()) {
            _ if first == kv.mod_revision => {}
            Some(count @ 1..) => *count -= 1,
            _ => {
                let what =
                    format!("one request wrote {:?} at revisions {first} and {}", kv.value, kv.mod_revision);
                findings.push(Finding::new(PROPERTY, what).by(writer.iter().copied()).at(kv.mod_revision));
            }
        }
    }
    findings
}

/// Returns the puts of a request, in all branches.
fn puts(call: &Call) -> Vec<&Put> {
    let mut steps: Vec<&Step> = match call {
        Call::Put(put) => return vec![put],
        Call::Txn(txn) => txn.steps().collect(),
        _ => Vec::new(),
    };
    let mut puts = Vec::new();
    while let Some(step) = steps.pop() {
        match step {
            Step::Put(put) => puts.push(put),
            Step::Txn(txn) => steps.extend(txn.steps()),
            Step::Range(_) | Step::Delete(_) => {}
        }
    }
    puts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::{Answer, Event, KeyValue, Outcome, Txn};
    use crate::synthetic::Synthetic;

    fn put(key: &str, value: &str) -> Put {
        Put { key: key.into(), value: value.into(), ignore_value: value.is_empty(), ..Put::default() }
    }

    /// Returns the revisions with findings. Each call has the revision of its answer, if any. `written` begins at 2.
    fn found(calls: &[(Call, Option<Revision>)], written: &[(&str, &str)]) -> Vec<Revision> {
        let operation = |(id, (call, revision)): (u64, &(Call, Option<Revision>))| {
            let outcome = revision.map_or(Outcome::Unknown { why: String::new() }, |revision| {
                Outcome::Answered { revision, answer: Answer::Put { prev: None } }
            });
            Operation {
                id,
                client: 0,
                member: 0,
                called: 0,
                finished: 0,
                term: 0,
                call: call.clone(),
                outcome,
            }
        };
        let revision = |(mod_revision, &(key, value)): (Revision, &(&str, &str))| {
            let kv = KeyValue {
                key: key.into(),
                value: value.into(),
                create_revision: 2,
                mod_revision,
                version: 1,
                lease: 0,
            };
            (0, vec![Event { deleted: false, kv, prev: None }])
        };
        let history = Synthetic {
            operations: (0..).zip(calls).map(operation).collect(),
            revisions: (2..).zip(written).map(revision).collect(),
        };
        let evidence = Evidence::of([history.watch(0, 1).as_slice()]);
        check(&history.operations, &evidence).iter().filter_map(|finding| finding.revision).collect()
    }

    #[test]
    fn a_second_effect_is_found_with_or_without_an_answer_and_in_another_branch() {
        for answer in [Some(2), Some(3), None] {
            assert_eq!(found(&[(Call::Put(put("a", "1")), answer)], &[("a", "1"), ("a", "1")]), [3]);
        }
        let [success, failure] = ["a", "b"].map(|key| vec![Step::Put(put(key, "1"))]);
        let txn = Call::Txn(Txn { compares: Vec::new(), success, failure });
        assert_eq!(found(&[(txn, Some(2))], &[("a", "1"), ("b", "1")]), [3]);
    }

    #[test]
    fn a_put_that_keeps_the_value_explains_one_repetition() {
        for answer in [Some(3), None] {
            let calls = [(Call::Put(put("a", "1")), Some(2)), (Call::Put(put("a", "")), answer)];
            assert!(found(&calls, &[("a", "1"); 2]).is_empty());
            assert_eq!(found(&calls, &[("a", "1"); 3]), [4]);
        }
    }
}
