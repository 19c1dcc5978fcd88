//! Replaces a member under load: adds a learner, promotes it and removes the old member.

use std::sync::Arc;
use std::time::Duration;

use proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
};
use support::failure::Outcome;
use tokio::time::Instant;

use crate::cluster::Cluster;

const CALL_LIMIT: Duration = Duration::from_secs(8);
/// Time limit for one change, including retries. etcd requires members to be connected for five seconds
/// first.
const CHANGE_LIMIT: Duration = Duration::from_secs(90);
/// Time limit for a removed member to exit on its own.
const END_LIMIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(400);

/// Replaces the member in slot `old`. If a step times out, records a finding and skips the remaining steps.
pub async fn replace(cluster: &Arc<Cluster>, old: usize) -> Outcome {
    let Some(new) = cluster.free_slot() else { return Ok(()) };
    if !join(cluster, new).await? {
        return Ok(());
    }
    remove(cluster, old).await
}

/// Adds a learner in the free slot `new`, starts it and promotes it. Returns whether that succeeded.
pub async fn join(cluster: &Arc<Cluster>, new: usize) -> Outcome<bool> {
    let url = cluster.peer_url(new);
    if !add(cluster, &url).await? {
        return Ok(false);
    }
    let known = list(cluster).await?.unwrap_or_default();
    cluster.assign_new_member(new, &known)?;
    cluster.run(new)?;
    promote(cluster, &url).await
}

/// Adds a learner, with retries. Returns whether that succeeded.
async fn add(cluster: &Arc<Cluster>, url: &str) -> Outcome<bool> {
    let mut last = String::new();
    let end = Instant::now() + CHANGE_LIMIT;
    while Instant::now() < end {
        for slot in cluster.members() {
            // An attempt of unknown outcome may have added it.
            if find(cluster, url).await?.is_some() {
                return Ok(true);
            }
            let client = cluster.client(slot)?.with_timeout(CALL_LIMIT);
            let request = MemberAddRequest { peer_ur_ls: vec![url.to_owned()], is_learner: true };
            match client.member_add(request).await {
                Ok(_) => return Ok(true),
                Err(error) => last = error.to_string(),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    cluster.recorder.violation("members change", None, format!("no learner could be added: {last}"));
    Ok(false)
}

async fn promote(cluster: &Arc<Cluster>, url: &str) -> Outcome<bool> {
    let mut last = String::new();
    let end = Instant::now() + CHANGE_LIMIT;
    while Instant::now() < end {
        for slot in cluster.members() {
            match find(cluster, url).await? {
                Some(member) if !member.is_learner => return Ok(true),
                Some(member) => {
                    let client = cluster.client(slot)?.with_timeout(CALL_LIMIT);
                    match client.member_promote(MemberPromoteRequest { id: member.id }).await {
                        Ok(_) => return Ok(true),
                        Err(error) => last = error.to_string(),
                    }
                }
                None => last = "it is not in the list of members".to_owned(),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    cluster.recorder.violation("members change", None, format!("the learner could not be promoted: {last}"));
    Ok(false)
}

async fn remove(cluster: &Arc<Cluster>, old: usize) -> Outcome {
    let url = cluster.peer_url(old);
    let mut last = String::new();
    let end = Instant::now() + CHANGE_LIMIT;
    // The member exits as soon as it applies its removal, possibly before we get the response.
    cluster.may_end(old);
    while Instant::now() < end {
        for slot in cluster.members() {
            let Some(members) = list(cluster).await? else {
                last = "no member returned the member list".to_owned();
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            let Some(member) = members.iter().find(|member| member.peer_ur_ls.contains(&url)) else {
                return wait_for_removed_member(cluster, old).await;
            };
            let client = cluster.client(slot)?.with_timeout(CALL_LIMIT);
            if let Err(error) = client.member_remove(MemberRemoveRequest { id: member.id }).await {
                last = error.to_string();
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    let what = format!("the member could not be removed: {last}");
    cluster.recorder.violation("members change", Some(old), what);
    Ok(())
}

async fn wait_for_removed_member(cluster: &Arc<Cluster>, old: usize) -> Outcome {
    if let Err(error) = cluster.wait_end(old, END_LIMIT).await {
        let what = format!("a removed member must end by itself: {error}");
        cluster.recorder.violation("members change", Some(old), what);
        cluster.kill(old).await?;
    }
    cluster.vacate(old)
}

async fn find(cluster: &Arc<Cluster>, url: &str) -> Outcome<Option<Member>> {
    let known = list(cluster).await?.unwrap_or_default();
    Ok(known.into_iter().find(|member| member.peer_ur_ls.iter().any(|known| known == url)))
}

/// Returns the linearizable member list, or `None` if no member answers.
async fn list(cluster: &Arc<Cluster>) -> Outcome<Option<Vec<Member>>> {
    for slot in cluster.members() {
        let client = cluster.client(slot)?.with_timeout(CALL_LIMIT);
        if let Ok(response) = client.member_list(MemberListRequest { linearizable: true }).await {
            return Ok(Some(response.members));
        }
    }
    Ok(None)
}
