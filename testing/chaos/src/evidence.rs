//! Collects the observations of watchers and clients as input for the checkers.

use std::collections::BTreeMap;

use crate::finding::Finding;
use crate::history::{Notice, WatchRecord};
use crate::operation::{Event, Micros, Operation, Revision};

/// The events of each revision, as received by watchers of the whole keyspace.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// The distinct event lists per revision, without `prev`. There is only one if all watchers agree.
    received: BTreeMap<Revision, Vec<Vec<Event>>>,
    /// The arrival time and last revision of each watch response.
    arrivals: Vec<(Micros, Revision)>,
}

impl Evidence {
    pub fn of<'a>(watches: impl IntoIterator<Item = &'a [WatchRecord]>) -> Evidence {
        let mut evidence = Evidence::default();
        for watch in watches {
            let mut sees_all = false;
            for record in watch {
                match &record.notice {
                    Notice::Opened { span, deletes, .. } => sees_all = span.is_everything() && *deletes,
                    Notice::Events { events, .. } => evidence.add_response(record.at, events, sees_all),
                    _ => {}
                }
            }
        }
        evidence
    }

    fn add_response(&mut self, at: Micros, events: &[Event], is_whole: bool) {
        if let Some(last) = events.last() {
            self.arrivals.push((at, last.kv.mod_revision));
        }
        if !is_whole {
            return;
        }
        for group in events.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
            let bare: Vec<Event> = group.iter().map(Event::bare).collect();
            let variants = self.received.entry(group[0].kv.mod_revision).or_default();
            if !variants.contains(&bare) {
                variants.push(bare);
            }
        }
    }

    /// Returns the event lists received for this revision; empty if no watcher reached it.
    pub fn at(&self, revision: Revision) -> &[Vec<Event>] {
        self.received.get(&revision).map_or(&[], Vec::as_slice)
    }

    /// Returns the events of all revisions in order, as the first watcher of each revision received them.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.received.values().filter_map(|variants| variants.first()).flatten()
    }

    /// Returns whether some watcher received exactly these events, or no watcher reached the revision.
    pub fn allows(&self, revision: Revision, events: &[Event]) -> bool {
        let variants = self.at(revision);
        variants.is_empty()
            || variants.iter().any(|received| {
                received.len() == events.len() && received.iter().zip(events).all(|(a, b)| *a == b.bare())
            })
    }

    /// Returns the last revision that a watcher of the whole keyspace received.
    pub fn last(&self) -> Revision {
        self.received.last_key_value().map_or(0, |(revision, _)| *revision)
    }

    /// Returns a finding for each revision on which watchers disagree.
    pub fn disagreements(&self) -> Vec<Finding> {
        let torn = self.received.iter().filter(|(_, variants)| variants.len() > 1);
        torn.map(|(revision, variants)| {
            let what = format!("watchers received different changes of revision {revision}: {variants:?}");
            Finding::new("one history", what).at(*revision)
        })
        .collect()
    }
}

/// The highest revision observed by any client or watcher, as a function of time.
#[derive(Clone, Debug, Default)]
pub struct Sightings {
    /// Ascending in both time and revision.
    steps: Vec<(Micros, Revision)>,
}

impl Sightings {
    pub fn of(operations: &[Operation], evidence: &Evidence) -> Sightings {
        let answered = operations.iter().filter_map(|operation| {
            let (revision, _) = operation.answered()?;
            Some((operation.finished, revision))
        });
        let mut all: Vec<(Micros, Revision)> = answered.chain(evidence.arrivals.iter().copied()).collect();
        all.sort_unstable();
        let mut steps: Vec<(Micros, Revision)> = Vec::new();
        for (at, revision) in all {
            if steps.last().is_none_or(|(_, highest)| revision > *highest) {
                steps.push((at, revision));
            }
        }
        Sightings { steps }
    }

    /// Returns the highest revision observed strictly before `moment`.
    pub fn before(&self, moment: Micros) -> Revision {
        let count = self.steps.partition_point(|(at, _)| *at < moment);
        count.checked_sub(1).map_or(0, |last| self.steps[last].1)
    }

    /// Returns when this revision or a later one was first observed.
    pub fn first_of(&self, revision: Revision) -> Option<Micros> {
        let index = self.steps.partition_point(|(_, seen)| *seen < revision);
        self.steps.get(index).map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sightings_rise() {
        let arrivals = vec![(50, 9), (10, 3), (20, 2), (30, 5)];
        let evidence = Evidence { arrivals, ..Evidence::default() };
        let sightings = Sightings::of(&[], &evidence);
        let seen = [10, 11, 25, 30, 31, 90].map(|moment| sightings.before(moment));
        assert_eq!(seen, [0, 3, 3, 3, 5, 9], "what is seen at the very moment is not before it");
        let first = [1, 3, 4, 5, 9, 10].map(|revision| sightings.first_of(revision));
        assert_eq!(first, [Some(10), Some(10), Some(30), Some(30), Some(50), None]);
    }
}
