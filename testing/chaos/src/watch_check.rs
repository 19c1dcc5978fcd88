//! Checks that each watcher received every event exactly once, in order and with the right content, that its
//! progress notifications were true, and that its cache served no stale read.

use crate::evidence::{Evidence, Sightings};
use crate::finding::Finding;
use crate::history::{Notice, WatchRecord};
use crate::linearizable::Replay;
use crate::operation::{Call, Event, Micros, Operation, Revision, Span};
use crate::real_time::is_compacted;

/// Limit on findings per watcher, so that one broken watcher does not fill the report.
const FINDINGS_MAX: usize = 5;

/// Checks one watcher's records against the reconstructed history.
pub fn check(records: &[WatchRecord], replay: &Replay, operations: &[Operation]) -> Vec<Finding> {
    let mut watch = Watch {
        replay,
        operations,
        sightings: Sightings::of(operations, &Evidence::default()),
        span: Span::everything(),
        start: 0,
        prev_kv: false,
        deletes: true,
        next: 0,
        idle_from: 0,
        findings: Vec::new(),
    };
    for record in records {
        watch.check_record(record);
        if watch.findings.len() >= FINDINGS_MAX {
            break;
        }
    }
    watch.findings
}

struct Watch<'a> {
    replay: &'a Replay,
    operations: &'a [Operation],
    /// The revisions in the responses to clients.
    sightings: Sightings,
    span: Span,
    /// The start revision of the current stream's watch.
    start: Revision,
    prev_kv: bool,
    /// Whether the watch includes delete events.
    deletes: bool,
    /// The next revision that the watcher expects; 0 until it is known.
    next: Revision,
    /// The value of `next` when the watch was created or last had an event.
    idle_from: Revision,
    findings: Vec<Finding>,
}

impl Watch<'_> {
    fn check_record(&mut self, record: &WatchRecord) {
        match &record.notice {
            Notice::Opened { span, start_revision, prev_kv, deletes } => {
                let goes_on = self.next == 0 || *start_revision == self.next;
                assert!(goes_on, "watcher {} resumed at the wrong revision: invalid history", record.watcher);
                (self.span, self.prev_kv, self.deletes) = (span.clone(), *prev_kv, *deletes);
                (self.start, self.next) = (*start_revision, *start_revision);
            }
            // A watch without a start revision begins after the current revision.
            Notice::Created { revision } if self.next == 0 => self.next = revision + 1,
            Notice::Created { .. } | Notice::Canceled { .. } | Notice::Broken { .. } => {}
            Notice::Events { revision, events } => self.events(record, *revision, events),
            Notice::Progress { revision } => self.progress(record, *revision),
            Notice::OwnProgress { revision } => self.own_progress(record, *revision),
            Notice::Served { called, newest, .. } => self.served(record, *called, *newest),
            Notice::Compacted { compact_revision } => self.compacted(record, *compact_revision),
            Notice::Finished { revision } => {
                self.check_none_missed(record, *revision);
                if self.next <= *revision {
                    let at = self.next - 1;
                    self.report(record, *revision, format!("it is still at revision {at} at the end"));
                }
            }
        }
        if matches!(record.notice, Notice::Created { .. } | Notice::Events { .. }) {
            self.idle_from = self.next;
        }
    }

    fn events(&mut self, record: &WatchRecord, header: Revision, events: &[Event]) {
        let Some(last) = events.last().map(|event| event.kv.mod_revision) else { return };
        if header < last {
            self.report(record, last, format!("the header's revision {header} is below that of its events"));
        }
        for group in events.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
            let revision = group[0].kv.mod_revision;
            if revision < self.next {
                let why = "again, out of order, or in two responses";
                self.report(record, revision, format!("it came {why}: {group:?}"));
                return;
            }
            self.check_none_missed(record, revision - 1);
            self.next = revision + 1;
            self.check_content(record, revision, group);
        }
    }

    /// Checks that the watcher missed no event in the revisions `next..=last`.
    fn check_none_missed(&mut self, record: &WatchRecord, last: Revision) {
        if self.next == 0 || last < self.next {
            return;
        }
        for (revision, (_, events)) in self.replay.revisions.range(self.next..=last) {
            let missed: Vec<&Event> = events.iter().filter(|event| self.watches(event)).collect();
            if let [first, ..] = missed[..] {
                let what = format!("it missed {first:?}");
                self.next = revision + 1;
                self.report(record, *revision, what);
                return;
            }
        }
    }

    fn check_content(&mut self, record: &WatchRecord, revision: Revision, received: &[Event]) {
        let Some((_, events)) = self.replay.revisions.get(&revision) else {
            if revision <= self.replay.last() {
                self.report(record, revision, format!("nothing is known of {received:?}"));
            }
            return;
        };
        let expected: Vec<&Event> = events.iter().filter(|event| self.watches(event)).collect();
        let is_same = received.len() == expected.len()
            && received.iter().zip(&expected).all(|(received, expected)| received.bare() == expected.bare());
        if !is_same {
            self.report(
                record,
                revision,
                format!("it received {received:?}; the actual events were {expected:?}"),
            );
            return;
        }
        if revision > self.replay.explained {
            // Previous values are unknown for unexplained revisions.
            return;
        }
        for (received, expected) in received.iter().zip(expected) {
            if !self.has_right_previous(record.at, received, expected) {
                let what = format!("prev_kv is {:?} and had to be {:?}", received.prev, expected.prev);
                self.report(record, revision, what);
            }
        }
    }

    fn has_right_previous(&self, by: Micros, received: &Event, expected: &Event) -> bool {
        if !self.prev_kv {
            return received.prev.is_none();
        }
        // Compat: `prev_kv` is read at the preceding revision, which may have been compacted.
        received.prev == expected.prev
            || received.prev.is_none() && is_compacted(received.kv.mod_revision - 1, by, self.operations)
    }

    fn progress(&mut self, record: &WatchRecord, revision: Revision) {
        if self.next == 0 {
            return;
        }
        self.check_none_missed(record, revision);
        self.next = self.next.max(revision + 1);
    }

    /// Also checks that the notification does not go back. Older releases of Kelson break that rule for requested ones.
    fn own_progress(&mut self, record: &WatchRecord, revision: Revision) {
        let least = self.start.max(self.next - 1);
        if revision < least {
            self.report(record, revision, format!("a progress notification went back from revision {least}"));
        }
        self.progress(record, revision);
    }

    /// Checks that a cache had every event up to the highest revision that any client had seen before the read.
    fn served(&mut self, record: &WatchRecord, called: Micros, newest: Revision) {
        let seen = self.sightings.before(called);
        let later = self.replay.revisions.range(newest + 1..).take_while(|(revision, _)| **revision <= seen);
        if let Some(lacking) = later.flat_map(|(_, (_, events))| events).find(|event| self.watches(event)) {
            self.report(
                record,
                lacking.kv.mod_revision,
                format!("its cache served a stale read without {lacking:?}"),
            );
        }
    }

    fn compacted(&mut self, record: &WatchRecord, compact_revision: Revision) {
        let asked_for = self.operations.iter().any(|operation| {
            matches!(operation.call, Call::Compact { revision, .. } if revision == compact_revision)
                && !operation.is_refused()
                && operation.called <= record.at
        });
        if !asked_for || compact_revision <= self.next {
            let what = format!("it was wrongly cancelled as compacted at {compact_revision}");
            self.report(record, self.next, what);
            if asked_for
                && self.idle_from < compact_revision
                && let Some(finding) = self.findings.last_mut()
            {
                finding.idle_watch = Some((record.member, record.at));
            }
        }
        self.next = self.next.max(compact_revision);
    }

    fn watches(&self, event: &Event) -> bool {
        self.span.holds(&event.kv.key) && (self.deletes || !event.deleted)
    }

    fn report(&mut self, record: &WatchRecord, revision: Revision, what: String) {
        let WatchRecord { watcher, member, at, .. } = record;
        let what =
            format!("watcher {watcher} on member {member}, {} ms, revision {revision}: {what}", at / 1000);
        self.findings.push(Finding::new("watch", what).at(revision));
    }
}

#[cfg(test)]
#[path = "watch_check_tests.rs"]
mod tests;
