//! Tests the watch checker on valid histories with one falsified watcher.

use super::*;
use crate::history::Wait;
use crate::lease_bound::Promise;
use crate::linearizable;
use crate::synthetic::{LARGE, Synthetic};

struct Case {
    operations: Vec<Operation>,
    replay: Replay,
    records: Vec<WatchRecord>,
}

fn case(seed: u64) -> Case {
    let history = Synthetic::generate(seed, LARGE);
    let records = history.watch(2, 3);
    let evidence = Evidence::of([&records[..]]);
    let verdict = linearizable::check(&history.operations, &evidence, Promise::Always);
    assert_eq!(verdict.findings, [], "seed {seed}");
    Case { operations: history.operations, replay: verdict.replay, records }
}

impl Case {
    fn findings(&self) -> Vec<Finding> {
        check(&self.records, &self.replay, &self.operations)
    }

    /// Returns the header revision and the events of the middle response.
    fn middle(&mut self) -> (&mut Revision, &mut Vec<Event>) {
        let responses = self.records.iter_mut().filter_map(|record| match &mut record.notice {
            Notice::Events { revision, events } => Some((revision, events)),
            _ => None,
        });
        let mut responses: Vec<_> = responses.collect();
        let middle = responses.len() / 2;
        responses.swap_remove(middle)
    }

    fn only_finding(&self, seed: u64) -> String {
        let findings = self.findings();
        assert!(!findings.is_empty(), "seed {seed}");
        findings[0].what.clone()
    }
}

#[test]
fn a_correct_watcher_has_no_findings() {
    for seed in 0..50 {
        assert_eq!(case(seed).findings(), [], "seed {seed}");
    }
}

#[test]
fn a_missing_event_is_found() {
    for seed in 0..50 {
        let mut case = case(seed);
        case.middle().1.remove(0);
        let what = case.only_finding(seed);
        assert!(what.contains("it missed") || what.contains("the actual events were"), "{what}");
    }
}

#[test]
fn a_missing_end_is_found() {
    let mut case = case(1);
    let is_last_event = |record: &WatchRecord| matches!(record.notice, Notice::Events { .. });
    let last = case.records.iter().rposition(is_last_event).unwrap();
    case.records.truncate(last);
    let revision = case.replay.last();
    let finished = Notice::Finished { revision };
    case.records.push(WatchRecord { watcher: 2, member: 0, at: 1_000, notice: finished });
    assert!(case.only_finding(1).contains("it missed"));
}

#[test]
fn a_watcher_that_got_nothing_is_found() {
    let mut case = case(1);
    case.records.truncate(1);
    let finished = Notice::Finished { revision: case.replay.last() + 1 };
    case.replay.revisions.clear();
    case.records.push(WatchRecord { watcher: 2, member: 0, at: 1_000, notice: finished });
    assert!(case.only_finding(1).contains("still at revision 0"));
}

#[test]
fn a_duplicate_event_is_found() {
    for seed in 0..50 {
        let mut case = case(seed);
        let events = case.middle().1;
        events.insert(0, events[0].clone());
        assert!(!case.findings().is_empty(), "seed {seed}");
    }
}

#[test]
fn a_revision_in_two_responses_is_found() {
    let mut case = case(3);
    let position = case.records.iter().position(|record| matches!(record.notice, Notice::Events { .. }));
    let again = case.records[position.unwrap()].clone();
    case.records.insert(position.unwrap() + 1, again);
    assert!(case.only_finding(3).contains("in two responses"));
}

#[test]
fn a_wrong_previous_value_is_found() {
    let mut found = 0;
    for seed in 0..50 {
        let mut case = case(seed);
        let Some(event) = case.middle().1.iter_mut().find(|event| event.prev.is_some()) else { continue };
        event.prev.as_mut().unwrap().version += 1;
        assert!(case.only_finding(seed).contains("prev_kv"));
        let mut case = self::case(seed);
        let Some(event) = case.middle().1.iter_mut().find(|event| event.prev.is_some()) else { continue };
        event.prev = None;
        assert!(case.only_finding(seed).contains("prev_kv"), "nothing was compacted");
        found += 1;
    }
    assert!(found > 20, "{found}");
}

#[test]
fn progress_above_a_later_event_is_found() {
    for seed in 0..50 {
        let mut case = case(seed);
        let position =
            case.records.iter().position(|record| matches!(record.notice, Notice::Progress { .. }));
        let Notice::Progress { revision } = &mut case.records[position.unwrap()].notice else { panic!() };
        *revision += 1;
        assert!(case.only_finding(seed).contains("it missed"), "seed {seed}");
    }
}

#[test]
fn an_unasked_notification_must_be_neither_early_nor_late() {
    for (shift, finding) in [(0, None), (1, Some("it missed")), (-1, Some("went back"))] {
        let mut case = case(2);
        let record = case.records.iter_mut().find(|record| matches!(record.notice, Notice::Progress { .. }));
        let notice = &mut record.unwrap().notice;
        let Notice::Progress { revision } = *notice else { panic!() };
        *notice = Notice::OwnProgress { revision: revision + shift };
        match finding {
            Some(finding) => assert!(case.only_finding(2).contains(finding), "{finding}"),
            None => assert_eq!(case.findings(), []),
        }
    }
}

#[test]
fn a_notification_below_the_start_is_found() {
    let mut case = case(2);
    let Notice::Opened { start_revision, .. } = &mut case.records[0].notice else { panic!() };
    *start_revision = 5;
    case.records[1].notice = Notice::OwnProgress { revision: 4 };
    assert!(case.only_finding(2).contains("went back from revision 5"));
}

#[test]
fn a_stale_read_from_a_cache_is_found() {
    let mut case = case(2);
    let called = case.operations[case.operations.len() / 2].finished;
    let seen = Sightings::of(&case.operations, &Evidence::default()).before(called);
    let mut findings = |newest| {
        case.records.truncate(1);
        let notice = Notice::Served { called, newest, wait: Wait::Unasked };
        case.records.push(WatchRecord { watcher: 2, member: 0, at: called + 1, notice });
        case.findings()
    };
    assert_eq!(findings(seen), []);
    assert!(findings(seen - 1)[0].what.contains("stale read"));
}

#[test]
fn a_header_below_its_events_is_found() {
    let mut case = case(4);
    *case.middle().0 = 1;
    assert!(case.only_finding(4).contains("header"));
}

#[test]
fn a_false_compaction_error_is_found() {
    let mut case = case(5);
    let received = Notice::Compacted { compact_revision: 40 };
    case.records.insert(1, WatchRecord { watcher: 2, member: 0, at: 1, notice: received });
    assert!(case.only_finding(5).contains("compacted at 40"));
}
