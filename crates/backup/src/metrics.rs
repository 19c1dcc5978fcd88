//! The metrics of backups. A member has only those of the backups that are on, so that no alert fires for the others.

use prometheus::core::Collector;
use prometheus::{IntCounter, IntGauge, Registry};

pub struct ArchiveMetrics {
    pub is_writer: IntGauge,
    pub lag: IntGauge,
    pub last_success: IntGauge,
    pub backlog_room: IntGauge,
    pub sent_bytes: IntCounter,
    pub gaps: IntCounter,
    pub last_gap: IntGauge,
    pub last_base: IntGauge,
    pub last_verified: IntGauge,
    pub verification_failures: IntCounter,
}

impl ArchiveMetrics {
    pub fn new(registry: &Registry) -> ArchiveMetrics {
        let gauge = |name, help| register(registry, IntGauge::new(format!("kelson_archive_{name}"), help));
        let counter =
            |name, help| register(registry, IntCounter::new(format!("kelson_archive_{name}"), help));
        ArchiveMetrics {
            is_writer: gauge("is_writer", "Whether this member writes the archive."),
            lag: gauge("lag_seconds", "How far the archive's end lies back, as this member sees it."),
            last_success: gauge("last_success_timestamp_seconds", "The newest moment that is archived."),
            backlog_room: gauge(
                "backlog_room_bytes",
                "How much more log this member can keep for the archive.",
            ),
            sent_bytes: counter(
                "sent_bytes_total",
                "Bytes of pieces, marks and bases that this member has stored.",
            ),
            gaps: counter("gaps_total", "Gaps in the archive that this member has found."),
            last_gap: gauge("last_gap_timestamp_seconds", "When this member last found a gap."),
            last_base: gauge("last_base_timestamp_seconds", "The time of the newest base; 0 without one."),
            last_verified: gauge(
                "last_verified_timestamp_seconds",
                "When the archive was last restored and found equal to the cluster; 0 if never.",
            ),
            verification_failures: counter(
                "verification_failures_total",
                "Verifications by this member that found the archive damaged or different.",
            ),
        }
    }
}

pub fn register<M: Collector + Clone + 'static>(registry: &Registry, metric: prometheus::Result<M>) -> M {
    let metric = metric.expect("the metric's name is valid");
    registry.register(Box::new(metric.clone())).expect("a member starts its backups once");
    metric
}
