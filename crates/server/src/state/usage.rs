//! The latest report on the store's contents.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use tokio::sync::watch;
use usage::{ClientWrites, Report};

use crate::background::Bell;

/// The latest usage report, which the usage worker writes. Empty until that worker has counted the store once.
#[derive(Default)]
pub struct Usage {
    report: ArcSwapOption<Report>,
    /// The writes that this member has answered since the worker's last turn.
    pub clients: Mutex<ClientWrites>,
    /// Set by the apply stage before it publishes the view of the member's first snapshot.
    pub has_snapshot: AtomicBool,
    /// Whether a client has asked for the report since the worker's last turn.
    pub was_asked: AtomicBool,
    /// Whether the worker takes its turns rarely, because the store is quiet. Ringing `bell` starts a turn at once.
    pub is_resting: watch::Sender<bool>,
    pub bell: Bell,
}

impl Usage {
    pub fn report(&self) -> Option<Arc<Report>> {
        self.report.load_full()
    }

    pub fn publish(&self, report: Report) {
        self.report.store(Some(Arc::new(report)));
    }

    /// Returns up to `count` kinds with their live and history bytes, largest first. The keys outside the
    /// report's ranked kinds count as one more kind, `other`. The names are safe to log.
    pub fn largest_kinds(&self, count: usize) -> Vec<(String, u64)> {
        let Some(report) = self.report() else { return Vec::new() };
        let mut kinds: Vec<_> = report.kinds_and_other().filter(|(_, figures)| figures.bytes() > 0).collect();
        kinds.sort_by_key(|(_, figures)| Reverse(figures.bytes()));
        kinds.into_iter().take(count).map(|(kind, figures)| (kind.to_owned(), figures.bytes())).collect()
    }
}

#[cfg(test)]
mod tests {
    use usage::{Figures, Ranking};

    use super::*;

    #[test]
    fn other_is_ranked_among_the_largest_kinds() {
        let usage = Usage::default();
        assert_eq!(usage.largest_kinds(2), []);
        let sized = |live_bytes, history_bytes| Figures { live_bytes, history_bytes, ..Figures::default() };
        let rows = vec![("events".into(), sized(1, 8)), ("pods".into(), sized(3, 0))];
        usage.publish(Report { kinds: Ranking { rows, other: sized(5, 0) }, ..Report::default() });
        assert_eq!(usage.largest_kinds(2), [("events".into(), 9), ("other".into(), 5)]);
    }
}
