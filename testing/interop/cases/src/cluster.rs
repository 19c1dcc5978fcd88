//! Clusters that give equal output in every run: they have the same addresses, ids, leader and term.

use std::path::Path;

use support::cluster;
use support::failure::{OrFail, Outcome, fail};
use support::member::{Member, Programs, Url, WAIT};

/// Higher than the term that the initial elections normally reach. Each leadership transfer adds one.
const ALIGNED_TERM: u64 = 12;

/// The client URL and the peer URL of a member. All runs reuse them, because ids are derived from the URLs.
pub type Urls = (Url, Url);

pub fn free_urls(members: usize) -> Outcome<Vec<Urls>> {
    (0..members).map(|_| Ok((Url::free()?, Url::free()?))).collect()
}

/// Defines the members `m0`, `m1`, …, which run the `etcd` of `servers` and are called with the etcdctl of `tools`.
pub fn plan(servers: &Programs, tools: &Programs, urls: &[Urls], folder: &Path) -> Outcome<Vec<Member>> {
    let programs = Programs { etcd: servers.etcd.clone(), ..tools.clone() };
    let member = |(n, urls): (usize, &Urls)| {
        let mut member = Member::new(&format!("m{n}"), &programs, folder)?;
        (member.client_url, member.peer_url) = *urls;
        member.flag("--initial-cluster-token=interop");
        Ok(member)
    };
    urls.iter().enumerate().map(member).collect()
}

/// Returns the ids of the members in hex.
pub fn ids(members: &[Member]) -> Outcome<Vec<String>> {
    let id = |member: &Member| {
        let status = WAIT.until_ok(|| member.etcdctl_json(&["endpoint", "status"]))?;
        Ok(format!(
            "{:x}",
            status[0]["Status"]["header"]["member_id"].as_u64().or_fail("a status without an id")?
        ))
    };
    members.iter().map(id).collect()
}

/// Transfers leadership until the first member leads in [`ALIGNED_TERM`]. Clusters with the same history then return
/// equal response headers.
pub fn align_leader_and_term(members: &[Member]) -> Outcome {
    let (ids, endpoints) = (ids(members)?, cluster::endpoints_flag(members));
    // The inner result is final. The outer one is retried.
    WAIT.until_ok(|| {
        let status = &members[0].etcdctl_json(&[&endpoints, "endpoint", "status"])?[0]["Status"];
        let term = status["raftTerm"].as_u64().unwrap_or(0);
        let leader = format!("{:x}", status["leader"].as_u64().unwrap_or(0));
        if term == ALIGNED_TERM && leader == ids[0] {
            return Ok(Ok(()));
        }
        if term >= ALIGNED_TERM {
            return Ok(fail(format!("the cluster is in term {term} already")));
        }
        let to = match term + 1 == ALIGNED_TERM {
            true => &ids[0],
            false => {
                ids[1..].iter().find(|id| **id != leader).or_fail("no member to transfer leadership to")?
            }
        };
        members[0].etcdctl(&[&endpoints, "move-leader", to])?;
        fail(format!("the cluster is only in term {}", term + 1))
    })?
}
