//! Describes troubles with other members, and reports them as conditions.

use std::time::Duration;

use membership::{Machine, MemberId, Repair};
use server::{Condition, ConditionKind};

use crate::headers::parse_id;
use crate::local::Local;

/// A condition ends if it is not reported again within this time, for example because the peer was removed.
/// Probes and foreign peers repeat much more often.
const LIFETIME: Duration = Duration::from_secs(10);

/// A foreign peer is not authenticated, so its URLs are cut to this length.
const URL_CHARS_MAX: usize = 200;

pub fn report_unreachable(local: &Local, id: MemberId, url: &str, error: &str) {
    let name = local.server().member_name(id);
    let tls_help = if error.contains("first record does not look like") {
        Some(format!(
            "{name} does not use TLS at {url}: correct its --listen-peer-urls, or run etcdctl member update {id}"
        ))
    } else if error.contains("remote error: tls") {
        Some(format!(
            "{name} rejects this member: renew --peer-cert-file here, or correct --peer-trusted-ca-file there"
        ))
    } else if error.contains("x509: ") {
        Some(format!(
            "this member rejects {name}: renew --peer-cert-file there, or correct --peer-trusted-ca-file here"
        ))
    } else {
        None
    };
    let unreachable = |help| Condition::new(ConditionKind::PeerUnreachable, "peer does not answer", help);
    let condition = match tls_help {
        Some(help) => unreachable(help).cutting_off(url),
        None => unreachable(format!(
            "start {name}; if it runs, read its log and check the network and TLS to {url}; if it is lost for good, \
             and the cluster has a leader: etcdctl member remove {id}"
        )),
    };
    let condition = condition.with("peer", name).with("url", url).with("error", error);
    local.server().conditions().report(condition.about(id), LIFETIME);
}

/// Reports a peer that has this cluster's id, but does not have this member in its list.
pub fn report_disowned(local: &Local, id: MemberId, url: &str) {
    let name = local.server().member_name(id);
    // A member that has never started has no name yet.
    let machine = Machine::remote(if name == id.to_string() { "NAME" } else { &name }, url);
    let help = format!(
        "compare etcdctl member list here and on {name}. If {name} is catching up, wait. If it lists only itself, it \
         runs a cluster of its own. If it was restored on purpose, stop this member, and let it join {name} as a new \
         one. If it has lost its data: {}",
        Repair::Replace { id: Some(id), machine }
    );
    let condition = Condition::new(ConditionKind::PeerUnreachable, "peer does not know this member", help)
        .cutting_off(url)
        .with("peer", name)
        .with("url", url);
    local.server().conditions().report(condition.about(id), LIFETIME);
}

pub fn report_clock_drift(local: &Local, id: MemberId, drift: Duration) {
    let name = local.server().member_name(id);
    let help = format!(
        "certificates and tokens may be rejected: compare timedatectl here and on {name}, and run timedatectl \
         set-ntp true where the time is wrong"
    );
    let condition = Condition::new(ConditionKind::PeerClockDrift, "peer's clock is off", help)
        .with("peer", name)
        .with("clock-drift", format!("{:.1}s", drift.as_secs_f64()));
    local.server().conditions().report(condition.about(id), LIFETIME);
}

/// Reports a member of another cluster that has called this one, or that answers at a peer's URL. Ignores a
/// malformed `cluster_id`, which no etcd sends.
pub fn report_foreign(local: &Local, cluster_id: &str, urls: &str) {
    let Some(cluster_id) = parse_id(cluster_id, 16) else { return };
    let urls: String = urls.chars().take(URL_CHARS_MAX).collect();
    let help = format!(
        "a peer URL is wrong, or one side was started with an old data directory or another --initial-cluster or \
         --initial-cluster-token. Compare etcdctl member list on both, and keep the cluster that holds your clients' \
         data. To move a member into it, save a snapshot of that member, then {}. Skip the removal if it is not listed",
        Repair::replace_unknown()
    );
    let condition = Condition::new(ConditionKind::ForeignPeers, "foreign peers", help)
        .cutting_off(&urls)
        .with("url", urls)
        .with("their-cluster-id", cluster_id.to_string())
        .with("our-cluster-id", local.identity().cluster_id.to_string());
    local.server().conditions().report(condition.about(cluster_id), LIFETIME);
}
