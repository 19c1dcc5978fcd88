//! The usage worker: counts the store's contents, and publishes the report and its metrics.
//!
//! It only reads published views, so no stage waits for it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use usage::{Report, Tracker};

use crate::background::{DutyCycle, Pace, Worker};
use crate::state::metrics::UsageMetrics;
use crate::state::shared::{Local, Store};

const TURN_INTERVAL: Duration = Duration::from_secs(1);

/// Above this write rate the worker waits [`BUSY_TURN_INTERVAL`] between turns. A turn then finds more writes
/// in each leaf of the key index, which lowers the cost per write.
const BUSY_WRITES_PER_SEC: u64 = 10_000;
const BUSY_TURN_INTERVAL: Duration = Duration::from_secs(5);

pub struct UsageWorker {
    local: Arc<Local>,
    store: Arc<Store>,
    tracker: Tracker,
    /// The pause before the current turn.
    interval: Duration,
}

impl UsageWorker {
    pub fn new(local: Arc<Local>, store: Arc<Store>) -> UsageWorker {
        UsageWorker { local, store, tracker: Tracker::default(), interval: TURN_INTERVAL }
    }

    /// Publishes the report and its metrics. Returns the number of writes since the previous report.
    fn publish(&self, report: Report) -> u64 {
        let previous = self.store.usage.report().unwrap_or_default();
        let writes = report.total.writes - previous.total.writes;
        update_metrics(&self.local.metrics.usage, &previous, &report);
        self.store.usage.publish(report);
        writes
    }
}

impl Worker for UsageWorker {
    fn name(&self) -> &'static str {
        "usage"
    }

    fn duty_cycle(&self) -> DutyCycle {
        DutyCycle::THROTTLED
    }

    fn turn(&mut self, pace: &mut Pace) -> ControlFlow<(), Duration> {
        let now = self.local.clock.elapsed();
        let clients = std::mem::take(&mut *self.store.usage.clients.lock());
        if self.store.usage.has_snapshot.load(Ordering::Acquire) {
            self.tracker.note_snapshot();
        }
        let report = self.tracker.turn(&self.store.views, &clients, now, &mut || pace.after_step())?;
        let writes = report.map_or(0, |report| self.publish(report));
        let is_busy = writes > BUSY_WRITES_PER_SEC * self.interval.as_secs();
        self.interval = if is_busy { BUSY_TURN_INTERVAL } else { TURN_INTERVAL };
        ControlFlow::Continue(self.interval)
    }
}

/// Updates the metric series of each kind of Kubernetes object in the report's ranking. Removes the series of
/// kinds that left the ranking.
fn update_metrics(metrics: &UsageMetrics, previous: &Report, report: &Report) {
    let UsageMetrics { objects, live_bytes, history_bytes, growth_bytes, writes } = metrics;
    let mut unassigned_writes = report.total.writes - previous.total.writes;
    let mut previous: BTreeMap<_, _> = previous.kinds_and_other().collect();
    for (kind, figures) in report.kinds_and_other() {
        objects.with_label_values(&[kind]).set(figures.objects as i64);
        live_bytes.with_label_values(&[kind]).set(figures.live_bytes as i64);
        history_bytes.with_label_values(&[kind]).set(figures.history_bytes as i64);
        growth_bytes.with_label_values(&[kind]).set(figures.growth_bytes);
        // When a kind enters or leaves the ranking, its earlier writes move between its own row and `other`.
        // The cap at the total of new writes keeps them from counting again.
        let before = previous.remove(kind).unwrap_or_default();
        let new_writes = figures.writes.saturating_sub(before.writes).min(unassigned_writes);
        unassigned_writes -= new_writes;
        writes.with_label_values(&[kind]).inc_by(new_writes);
    }
    for kind in previous.into_keys() {
        for gauges in [objects, live_bytes, history_bytes, growth_bytes] {
            gauges.remove_label_values(&[kind]).ok();
        }
        writes.remove_label_values(&[kind]).ok();
    }
}

#[cfg(test)]
mod tests {
    use usage::{Figures, Ranking};

    use super::*;
    use crate::state::metrics::Metrics;

    #[test]
    fn a_kind_that_leaves_the_ranking_takes_its_series_and_its_writes_along() {
        let written = |writes| Figures { writes, ..Figures::default() };
        let report = |rows, other, total| Report {
            kinds: Ranking { rows, other: written(other) },
            total: written(total),
            ..Report::default()
        };
        let (metrics, first) = (Metrics::new(), report(vec![("pods".into(), written(7))], 1, 8));
        update_metrics(&metrics.usage, &Report::default(), &first);
        assert_eq!(metrics.usage.writes.with_label_values(&["pods"]).get(), 7);
        update_metrics(&metrics.usage, &first, &report(Vec::new(), 10, 10));
        assert_eq!(metrics.usage.writes.with_label_values(&["other"]).get(), 3);
        assert!(!format!("{:?}", metrics.registry.gather()).contains("pods"));
    }
}
