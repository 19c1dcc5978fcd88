//! The usage worker: counts the store's contents, and publishes the report and its metrics.
//!
//! It only reads published views, so no stage waits for it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use usage::{Report, Tracker};

use crate::background::{Bell, DutyCycle, Pace, Worker};
use crate::state::metrics::UsageMetrics;
use crate::state::shared::{Local, Store};

const TURN_INTERVAL: Duration = Duration::from_secs(1);

/// Above this write rate the worker waits [`BUSY_TURN_INTERVAL`] between turns. A turn then finds more writes
/// in each leaf of the key index, which lowers the cost per write.
const BUSY_WRITES_PER_SEC: u64 = 10_000;
const BUSY_TURN_INTERVAL: Duration = Duration::from_secs(5);

/// Below this write rate the worker rests between turns.
const QUIET_WRITES_PER_SEC: u64 = 20;
const REST: Duration = Duration::from_secs(5);

/// The worker does not rest until this long after the start, a higher write rate, or a request for the report.
const ALERT_TIME: Duration = Duration::from_secs(5);

pub struct UsageWorker {
    local: Arc<Local>,
    store: Arc<Store>,
    tracker: Tracker,
    last_turn: Duration,
    alert_until: Duration,
}

impl UsageWorker {
    pub fn new(local: Arc<Local>, store: Arc<Store>) -> UsageWorker {
        let now = local.clock.elapsed();
        UsageWorker {
            local,
            store,
            tracker: Tracker::default(),
            last_turn: now,
            alert_until: now + ALERT_TIME,
        }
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

    fn bell(&self) -> Option<&Bell> {
        Some(&self.store.usage.bell)
    }

    fn turn(&mut self, pace: &mut Pace) -> ControlFlow<(), Duration> {
        let now = self.local.clock.elapsed();
        let clients = std::mem::take(&mut *self.store.usage.clients.lock());
        if self.store.usage.has_snapshot.load(Ordering::Acquire) {
            self.tracker.note_snapshot();
        }
        let report = self.tracker.turn(&self.store.views, &clients, now, &mut || pace.after_step())?;
        let writes = report.map_or(0, |report| self.publish(report));
        let secs = (now - std::mem::replace(&mut self.last_turn, now)).as_secs().max(1);
        let was_asked = self.store.usage.was_asked.swap(false, Ordering::Relaxed);
        if was_asked || writes >= QUIET_WRITES_PER_SEC * secs {
            self.alert_until = now + ALERT_TIME;
        }
        let is_resting = now >= self.alert_until;
        self.store.usage.is_resting.send_replace(is_resting);
        ControlFlow::Continue(match writes {
            _ if is_resting => REST,
            _ if writes > BUSY_WRITES_PER_SEC * secs => BUSY_TURN_INTERVAL,
            _ => TURN_INTERVAL,
        })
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
