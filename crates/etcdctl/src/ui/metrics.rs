//! Reads the few figures that the page needs from a member's `/metrics`.

use std::collections::BTreeSet;

/// The figures of one member. Kelson and Go's etcd use the same names.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Metrics {
    pub is_kelson: bool,
    pub quota_bytes: Option<f64>,
    pub sync: Timing,
    /// Covers the probes of all peers.
    pub round_trip: Timing,
    /// The members from which this member receives messages.
    pub active_peers: BTreeSet<u64>,
    pub scrub_interval_secs: Option<f64>,
    /// Bad pages and log segments that the scrubber has found since the member's start.
    pub damage_found: f64,
    pub corrected_pages: f64,
    /// Seconds since 1970, or 0 if the member has recorded no repair.
    pub last_repair_secs: u64,
}

/// The totals of a histogram.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Timing {
    sum_secs: f64,
    count: f64,
    /// The mean of the newest interval between two readings in which anything was measured.
    pub mean_secs: Option<f64>,
}

impl Metrics {
    /// Returns `None` if the page is not that of a member; a proxy serves its own metrics.
    pub fn parse(page: &str, earlier: Option<&Metrics>) -> Option<Metrics> {
        let (mut metrics, mut is_member) = (Metrics::default(), false);
        for line in page.lines().filter(|line| line.starts_with("etcd_") || line.starts_with("kelson_")) {
            let Some((series, value)) = line.rsplit_once(' ') else { continue };
            let Some(value) = value.parse().ok().filter(|value: &f64| value.is_finite()) else { continue };
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            match name {
                "etcd_server_go_version" => {
                    (is_member, metrics.is_kelson) = (true, labels.contains("\"rustc"))
                }
                "etcd_server_quota_backend_bytes" => metrics.quota_bytes = Some(value),
                "etcd_disk_wal_fsync_duration_seconds_sum" => metrics.sync.sum_secs += value,
                "etcd_disk_wal_fsync_duration_seconds_count" => metrics.sync.count += value,
                "etcd_network_peer_round_trip_time_seconds_sum" => metrics.round_trip.sum_secs += value,
                "etcd_network_peer_round_trip_time_seconds_count" => metrics.round_trip.count += value,
                "etcd_network_active_peers" if value > 0.0 => metrics.active_peers.extend(remote(labels)),
                "kelson_scrub_interval_seconds" => metrics.scrub_interval_secs = Some(value),
                "kelson_scrub_damage_found_total" => metrics.damage_found += value,
                "kelson_scrub_corrected_pages_total" => metrics.corrected_pages += value,
                "kelson_last_repair_timestamp_seconds" => metrics.last_repair_secs = value as u64,
                _ => {}
            }
        }
        metrics.sync.set_mean(earlier.map(|earlier| earlier.sync));
        metrics.round_trip.set_mean(earlier.map(|earlier| earlier.round_trip));
        is_member.then_some(metrics)
    }
}

impl Timing {
    fn set_mean(&mut self, earlier: Option<Timing>) {
        // Totals that have fallen belong to a restarted member.
        let earlier = earlier
            .filter(|old| old.count <= self.count && old.sum_secs <= self.sum_secs)
            .unwrap_or_default();
        let count = self.count - earlier.count;
        self.mean_secs =
            if count > 0.0 { Some((self.sum_secs - earlier.sum_secs) / count) } else { earlier.mean_secs };
    }
}

fn remote(labels: &str) -> Option<u64> {
    u64::from_str_radix(labels.split_once("Remote=\"")?.1.split_once('"')?.0, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(sum: f64, count: u32) -> String {
        format!(
            "etcd_server_go_version{{server_go_version=\"go1.25\"}} 1\n\
             etcd_server_quota_backend_bytes 2.147483648e+09\n\
             etcd_network_active_peers{{Local=\"1\",Remote=\"a\"}} 1\n\
             etcd_network_active_peers{{Local=\"1\",Remote=\"b\"}} 0\n\
             etcd_disk_wal_fsync_duration_seconds_sum {sum}\n\
             etcd_disk_wal_fsync_duration_seconds_count {count}\n"
        )
    }

    #[test]
    fn means_cover_the_newest_interval_and_survive_a_restart() {
        let mut metrics = None;
        for (sum, count, mean) in [(8.0, 4, 2.0), (9.0, 8, 0.25), (9.0, 8, 0.25), (1.0, 2, 0.5)] {
            metrics = Metrics::parse(&page(sum, count), metrics.as_ref());
            assert_eq!(metrics.as_ref().unwrap().sync.mean_secs, Some(mean));
        }
        let metrics = metrics.unwrap();
        assert_eq!((metrics.quota_bytes, metrics.round_trip.mean_secs), (Some(2_147_483_648.0), None));
        assert!(!metrics.is_kelson && metrics.active_peers == BTreeSet::from([10]));
        assert_eq!(Metrics::parse("etcd_grpc_proxy_cache_hits_total 0\n<html>", None), None);
    }
}
