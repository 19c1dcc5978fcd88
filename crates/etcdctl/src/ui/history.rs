//! Keeps the samples of the last minutes, so that the charts are filled when the page opens.

use std::collections::VecDeque;
use std::sync::Arc;

use serde_json::{Value, json};
use top::{By, Reading, Sort, Table, View};

use super::cluster::Cluster;

/// Ten minutes of the monitor's rounds.
const SAMPLES_MAX: usize = 300;
/// The number of the busiest writers that a sample names.
const WRITERS_MAX: usize = 5;

#[derive(Clone, Default)]
pub struct History {
    samples: VecDeque<Sample>,
}

#[derive(Clone)]
struct Sample {
    /// Milliseconds since 1970. Invariant: later samples have greater times.
    time_ms: i64,
    revision: Option<i64>,
    figures: Arc<Value>,
}

impl History {
    pub fn add(&mut self, cluster: &Cluster, reading: &Reading) {
        let time_ms = jiff::Timestamp::now().as_millisecond();
        // After the clock was set back, the earlier samples would lie in the future.
        self.samples.retain(|sample| sample.time_ms < time_ms);
        let revision = cluster.revision();
        let revisions_per_second = self.samples.back().and_then(|last| {
            Some((revision? - last.revision?).max(0) as f64 * 1000.0 / (time_ms - last.time_ms) as f64)
        });
        // The figures of a failing source are stale.
        let report = reading.report.as_ref().filter(|_| reading.error.is_none());
        let total = report.and_then(|report| report.total).unwrap_or_default();
        let members = cluster.members.iter().filter_map(|member| {
            let (answer, metrics) = (member.answer.as_ref()?, member.metrics.as_ref());
            let times = json!({
                "sync_secs": metrics.and_then(|metrics| metrics.sync.mean_secs),
                "round_trip_secs": metrics.and_then(|metrics| metrics.round_trip.mean_secs),
                "response_secs": answer.took.as_secs_f64(),
            });
            Some((format!("{:x}", member.id), times))
        });
        let fullest = cluster.fullest().map(|(_, status)| status);
        let figures = json!({
            "time_ms": time_ms,
            "writes_per_second": total.writes_per_second.or(revisions_per_second),
            "writers": if report.is_some() { busiest_writers(reading) } else { Vec::new() },
            "size_bytes": fullest.map(|status| status.db_size),
            "in_use_bytes": fullest.map(|status| status.db_size_in_use),
            "live_bytes": total.live_bytes.filter(|_| reading.is_complete()),
            "members": members.collect::<Value>(),
        });
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample { time_ms, revision, figures: Arc::new(figures) });
    }

    /// Returns the samples that were taken after `time_ms`, the oldest first.
    pub fn after(&self, time_ms: i64) -> Value {
        self.samples
            .iter()
            .filter(|sample| sample.time_ms > time_ms)
            .map(|sample| Value::clone(&sample.figures))
            .collect()
    }
}

fn busiest_writers(reading: &Reading) -> Vec<Value> {
    let table = Table::new(reading, &View { by: By::Writer, ..View::default() }, Sort::Writes);
    let rows = table.rows.iter().take(WRITERS_MAX);
    rows.map(|row| json!({ "name": row.name, "writes_per_second": row.figures.writes_per_second })).collect()
}
