//! Operations on several members. A cluster is an array or a vector of [`Member`], which may run different builds.

use std::path::Path;

use crate::failure::{Outcome, fail};
use crate::member::{Member, Programs, WAIT};

/// Defines the members `a`, `b`, `c`, … with their files below `root`. Does not start them.
pub fn plan<const N: usize>(programs: &Programs, root: &Path) -> Outcome<[Member; N]> {
    let members = ('a'..='z').take(N).map(|name| Member::new(&name.to_string(), programs, root));
    members.collect::<Outcome<Vec<_>>>()?.try_into().or_else(|_| fail("too many members"))
}

/// Returns the value of `--initial-cluster` that lists `members`.
pub fn initial<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    members.into_iter().map(Member::named_url).collect::<Vec<_>>().join(",")
}

/// Returns the flag of `etcdctl` that names the client URLs of `members`.
pub fn endpoints_flag<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    let urls: Vec<String> = members.into_iter().map(|member| member.client_url.to_string()).collect();
    format!("--endpoints={}", urls.join(","))
}

/// Starts `members` as one cluster, and waits until all are ready.
pub fn start(members: &mut [Member]) -> Outcome {
    launch(members)?;
    members.iter_mut().try_for_each(Member::wait_until_ready)
}

/// Starts `members` as one cluster, without waiting.
pub fn launch(members: &mut [Member]) -> Outcome {
    let initial = initial(&*members);
    members.iter_mut().try_for_each(|member| {
        member.initial_cluster = Some(initial.clone());
        member.start()
    })
}

/// Starts `newcomer`, which `etcdctl member add` has added to `members`. Does not wait until it is ready.
pub fn join(members: &[Member], newcomer: &mut Member) -> Outcome {
    newcomer.initial_cluster = Some(initial(members.iter().chain([&*newcomer])));
    newcomer.flag("--initial-cluster-state=existing").start()
}

/// Waits until a member regards itself as the leader, and returns its position. No member may be frozen.
pub fn leader(members: &[Member]) -> Outcome<usize> {
    let leads = |member: &Member| member.metric("etcd_server_is_leader", &[]).is_ok_and(|value| value > 0.0);
    WAIT.until("a leader", || Ok(members.iter().position(leads)))
}

/// Transfers the leadership to the member at the position `next`.
pub fn move_leader(members: &[Member], next: usize) -> Outcome {
    let endpoints = endpoints_flag(members.iter().filter(|member| member.pid().is_some()));
    WAIT.until_ok(|| {
        let status = &members[next].etcdctl_json(&["endpoint", "status"])?[0]["Status"];
        let id = status["header"]["member_id"].as_u64().unwrap_or(0);
        if status["leader"] == id {
            return Ok(());
        }
        members[next].etcdctl(&[&endpoints, "move-leader", &format!("{id:x}")])?;
        fail(format!("{} is not the leader", members[next].name))
    })
}
