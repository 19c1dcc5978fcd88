//! Follows `docs/monitoring.md`, and evaluates the shipped rules and dashboard in a real Prometheus.

use std::process::Command;

use support::failure::Outcome;

use super::cluster::Cluster;
use super::host::Host;
use crate::options::Options;
use crate::shell::succeed;
use support::guide::Guide;

const API: &str = "http://127.0.0.1:9090/api/v1";
const DASHBOARD: &str = "deploy/monitoring/dashboard.json";

/// Turns on the backups, without which a member lacks their metrics.
const BACKUPS: &str = "printf '%s\\n' ETCD_ARCHIVE_DIR=/var/lib/etcd/archive ETCD_ARCHIVE=1s \
    'ETCD_SNAPSHOT_SCHEDULE_CRON=\"@every 10s\"' >> /etc/etcd/etcd.env\n";

/// Runs the rules on prepared series, which cover the minutes that most alerts wait.
pub fn unit_tests(options: &Options) -> Outcome {
    let tests = options.root.join("testing/deploy/alerts.yml");
    succeed(Command::new("promtool").args(["test", "rules"]).arg(tests)).map(drop)
}

pub struct Prometheus<'a> {
    host: &'a Host,
}

impl Prometheus<'_> {
    /// Starts Prometheus on the workstation, and checks that no alert is pending or firing.
    pub fn start(cluster: &Cluster) -> Outcome<Prometheus<'_>> {
        let guide = Guide::read("docs/monitoring.md")?;
        let [expose] = guide.steps("Expose the metrics")?;
        let [start] = guide.steps("Run Prometheus")?;
        guide.finish()?;

        cluster.in_turn(&format!("{BACKUPS}{expose}"))?;
        let host = &cluster.workstation;
        host.run("sed -i 's/_interval: 15s/_interval: 1s/' deploy/monitoring/prometheus.yml")?;
        host.run(&format!("{start}export PROMETHEUS=$!"))?;
        let prometheus = Prometheus { host };
        // After three scrapes, the rules have been evaluated on data.
        prometheus.wait_for("count(sum_over_time(up[5m]) >= 3) == 3")?;
        // The disk of a busy test machine may really be slow.
        prometheus.wait_for("min(kelson_archive_last_verified_timestamp_seconds) > 0")?;
        prometheus.wait_for(r#"absent(ALERTS{alertname!="EtcdSlowSyncs", type!="SlowDisk"})"#)?;
        Ok(prometheus)
    }

    /// Waits until `query` returns a series.
    pub fn wait_for(&self, query: &str) -> Outcome {
        self.host.wait_for(&format!(
            "curl -sS {API}/query --data-urlencode 'query={query}' | jq -e '., (.data.result | length > 0)'"
        ))
    }

    /// Checks that every rule and panel finds data, and stops Prometheus.
    pub fn check_queries(self) -> Outcome {
        let rules = format!("curl -sS {API}/rules | jq -er '.data.groups[].rules'");
        self.host.run(&format!(r#"{rules} | jq -e 'all(.health == "ok")'"#))?;
        for rule in self.host.output(&format!("{rules} | jq -er '.[].query'"))?.lines() {
            // Without its final comparison, a rule returns a series unless a metric or label is missing.
            self.wait_for(rule.rsplitn(3, ' ').last().unwrap_or(rule))?;
        }
        for panel in self.host.output(&format!("jq -er '.panels[].targets[].expr' {DASHBOARD}"))?.lines() {
            self.wait_for(&panel.replace("$job", "etcd").replace("$__rate_interval", "5m"))?;
        }
        self.host.run("kill $PROMETHEUS")
    }
}
