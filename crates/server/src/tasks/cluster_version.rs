//! Keeps the cluster version and the storage version up to date, and completes downgrades.
//!
//! The leader fetches every member's version and proposes the lowest, or the target of a downgrade. Each
//! member then migrates its own database file to that version, one minor release at a time. Source: etcd
//! `server/etcdserver/version` and `server/etcdserver/server.go` (`monitor…`).

use std::sync::Arc;
use std::time::Duration;

use apply::Command;
use membership::{Cluster, Member, Version};
use proto::membershippb::{ClusterVersionSetRequest, DowngradeInfoSetRequest};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::network::Network;
use crate::requests::server::Server;
use crate::state::inputs::BackendInput;
use crate::state::shared::{Consensus, Files, Local};
use crate::state::version::{downgrade_target, own_version};

/// How often versions are compared. Source: etcd `server/etcdserver/server.go`.
const VERSION_INTERVAL: Duration = Duration::from_secs(4);

/// How often versions are compared in a new cluster, until all members have reported their versions.
const FIRST_INTERVAL: Duration = Duration::from_millis(250);

/// Timeout of a version request. A member that does not answer in time is asked again at the next check.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// The version of a new cluster until all members have reported their versions. Source: etcd
/// `api/version/version.go`, `MinClusterVersion`.
const VERSION_MIN: Version = Version::new(3, 0);

/// The oldest storage version that is recorded in the database file.
const STORAGE_VERSION_MIN: Version = Version::new(3, 6);

/// Updates the cluster and storage versions periodically, and when the leader or the cluster version changes.
pub async fn monitor_versions(
    server: Server,
    local: Arc<Local>,
    consensus: Arc<Consensus>,
    files: Arc<Files>,
) {
    let mut ticks = interval(VERSION_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut leader = server.leader();
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            changed = leader.changed() => if changed.is_err() { return },
            () = consensus.cluster_version_changed.notified() => {}
            // A new cluster stays at the minimum version until all members are up, so check more often.
            () = sleep(FIRST_INTERVAL), if is_provisional(&server) => {}
        }
        update_cluster_version(&server, &local).await;
        update_storage_version(&server, &files).await;
    }
}

fn is_provisional(server: &Server) -> bool {
    server.is_leader() && server.cluster().version().is_none_or(|version| version == VERSION_MIN)
}

async fn update_cluster_version(server: &Server, local: &Local) {
    let term = server.raft().term();
    if !server.is_leader() {
        return;
    }
    let cluster = server.cluster();
    let present = cluster.version();
    let lowest = member_versions(server, local)
        .await
        .map(|versions| versions.into_iter().min().unwrap_or_else(own_version).without_patch());
    let Some(wanted) = wanted_version(&cluster, lowest) else { return };
    match present {
        None => tracing::info!(
            cluster_version = wanted.major_minor(),
            "setting up initial cluster version using v3 API"
        ),
        Some(from) => tracing::info!(
            from = from.major_minor(),
            to = wanted.major_minor(),
            "updating cluster version using v3 API"
        ),
    }
    let request = ClusterVersionSetRequest { ver: wanted.to_string() };
    match server.propose_as_leader(term, Command::ClusterVersionSet(request)).await {
        Ok(_) => tracing::info!(cluster_version = wanted.major_minor(), "cluster version is updated"),
        Err(error) => tracing::warn!(%error, "failed to update cluster version"),
    }
}

/// Returns the cluster version to propose, or `None` for no change. `lowest` is the lowest version among the
/// members, or `None` if a member did not answer.
fn wanted_version(cluster: &Cluster, lowest: Option<Version>) -> Option<Version> {
    let Some(present) = cluster.version() else { return Some(lowest.unwrap_or(VERSION_MIN)) };
    let lowest = lowest?;
    if let Some(target) = downgrade_target(cluster) {
        return (target < present && target.is_one_minor_below(present)).then_some(target);
    }
    (lowest > present).then_some(lowest)
}

/// Fetches the versions of all members' binaries. Returns `None` if any member does not answer.
async fn member_versions(server: &Server, local: &Local) -> Option<Vec<Version>> {
    let cluster = server.cluster();
    let mut asked = JoinSet::new();
    let others = cluster.members().filter(|member| member.id != server.member_id());
    for member in others {
        let (network, member) = (local.network.clone(), member.clone());
        asked.spawn(async move { version_of(&*network, &member).await });
    }
    let mut versions = vec![own_version()];
    while let Some(version) = asked.join_next().await {
        versions.push(version.ok().flatten()?);
    }
    Some(versions)
}

async fn version_of(network: &dyn Network, member: &Member) -> Option<Version> {
    for url in &member.peer_urls {
        match network.ask_version(url, ANSWER_LIMIT).await {
            Ok(version) => return Some(version.server),
            Err(error) => {
                tracing::debug!(
                    remote_member_id = %member.id,
                    url,
                    %error,
                    "failed to get the version of a member"
                );
            }
        }
    }
    tracing::warn!(remote_member_id = %member.id, "failed to reach the peer URL; its version is not known");
    None
}

/// Moves the storage version to the cluster version, one minor release at a time.
async fn update_storage_version(server: &Server, files: &Files) {
    let Some(target) = server.cluster().version() else { return };
    loop {
        let present = server.storage_version().unwrap_or(Version::new(3, 5));
        let target = target.max(Version::new(3, 5));
        let next = match present.cmp(&target) {
            std::cmp::Ordering::Less => Version::new(present.major, present.minor + 1),
            std::cmp::Ordering::Equal => return,
            std::cmp::Ordering::Greater => Version::new(present.major, present.minor.saturating_sub(1)),
        };
        // A 3.5 file has no storage version key.
        let is_named = next >= STORAGE_VERSION_MIN;
        if present < target && !is_named {
            return;
        }
        let (done, is_durable) = oneshot::channel();
        let input = BackendInput::SetStorageVersion { version: is_named.then_some(next), done };
        if files.to_backend.send(input).is_err() || is_durable.await.is_err() {
            return;
        }
        tracing::info!(new_storage_version = %next, "updated storage version");
        if next == target && present > target && downgrade_target(&server.cluster()).is_some() {
            tracing::info!(cluster_version = target.major_minor(), "The server is ready to downgrade");
        }
    }
}

/// Ends a downgrade once every member runs the target version. Acts only while this member leads.
pub async fn end_downgrade(server: Server, local: Arc<Local>) {
    let pause = local.config.downgrade_check_interval;
    if pause.is_zero() {
        return;
    }
    let mut ticks = interval(pause);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let term = server.raft().term();
        if !server.is_leader() {
            continue;
        }
        let Some(target) = downgrade_target(&server.cluster()) else { continue };
        let Some(versions) = member_versions(&server, &local).await else { continue };
        if versions.iter().any(|version| version.without_patch() != target) {
            continue;
        }
        let end = Command::DowngradeInfoSet(DowngradeInfoSetRequest { enabled: false, ver: String::new() });
        match server.propose_as_leader(term, end).await {
            Ok(_) => {
                tracing::info!(cluster_version = target.major_minor(), "the cluster has been downgraded")
            }
            Err(error) => tracing::warn!(%error, "failed to end the downgrade"),
        }
    }
}

#[cfg(test)]
mod tests {
    use membership::DowngradeRecord;

    use super::*;

    #[test]
    fn the_cluster_follows_its_lowest_member_up_and_a_downgrade_down() {
        let v = Version::new;
        let mut cluster = Cluster::default();
        assert_eq!(wanted_version(&cluster, None), Some(VERSION_MIN));
        assert_eq!(wanted_version(&cluster, Some(v(3, 7))), Some(v(3, 7)));
        cluster.set_version(v(3, 6));
        assert_eq!(wanted_version(&cluster, None), None, "a silent member holds it back");
        assert_eq!(wanted_version(&cluster, Some(v(3, 6))), None);
        assert_eq!(wanted_version(&cluster, Some(v(3, 7))), Some(v(3, 7)));
        assert_eq!(wanted_version(&cluster, Some(v(3, 5))), None, "never down by itself");
        cluster.set_version(v(3, 7));
        cluster.set_downgrade(DowngradeRecord { target_version: "3.6.0".to_owned(), enabled: true });
        assert_eq!(wanted_version(&cluster, Some(v(3, 7))), Some(v(3, 6)));
        cluster.set_version(v(3, 6));
        assert_eq!(wanted_version(&cluster, Some(v(3, 7))), None, "it is there");
        cluster.set_downgrade(DowngradeRecord { target_version: String::new(), enabled: false });
        assert_eq!(wanted_version(&cluster, Some(v(3, 7))), Some(v(3, 7)));
    }
}
