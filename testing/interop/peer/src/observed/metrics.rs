//! Every metric that becomes non-zero in etcd must also do so in ours.

use std::collections::BTreeSet;

use support::failure::Outcome;
use support::member::Member;

/// Prefixes of metrics that are not compared.
const NOT_COMPARED: &[&str] = &[
    // Go's runtime: see docs/compat.md.
    "go_",
    "promhttp_",
    // The v2 store, which etcd only uses to encode snapshots.
    "etcd_debugging_store_",
    // These depend on the moment of the scrape, or on the speed of the machine.
    "etcd_debugging_mvcc_pending_events_total",
    "etcd_debugging_mvcc_slow_watcher_total",
    "etcd_debugging_mvcc_watch",
    "etcd_network_peer_received_failures_total",
    "etcd_network_server_stream_failures_total",
    "etcd_network_snapshot_receive_failures",
    "etcd_network_snapshot_send_failures",
    "etcd_server_heartbeat_send_failures_total",
    "etcd_server_learner_promote_failures",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_read_indexes_failed_total",
    "etcd_server_slow_",
];

/// Names of the metrics that are not zero on some member.
pub type Moved = BTreeSet<String>;

pub fn moved(members: &[Member]) -> Outcome<Moved> {
    let mut moved = Moved::new();
    for member in members {
        moved.extend(
            member.http("GET", "/metrics", "")?.text().lines().filter_map(name_if_moved).map(str::to_owned),
        );
    }
    Ok(moved)
}

/// Returns the name of the metric if its value is not zero. A histogram is represented by its `_count`.
fn name_if_moved(line: &str) -> Option<&str> {
    let (series, value) = line.rsplit_once(' ').filter(|_| !line.starts_with('#'))?;
    let name =
        series.split('{').next().filter(|name| !name.ends_with("_bucket") && !name.ends_with("_sum"))?;
    (value.parse::<f64>().ok()? != 0.0).then_some(name)
}

pub fn differences(theirs: &Moved, ours: &Moved) -> Vec<String> {
    if theirs.is_empty() {
        return vec!["no metric of etcd moved".to_owned()];
    }
    let is_compared = |name: &&String| !NOT_COMPARED.iter().any(|prefix| name.starts_with(prefix));
    theirs.difference(ours).filter(is_compared).map(|name| format!("{name} moves in etcd only")).collect()
}
