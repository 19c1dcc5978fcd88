//! Members that lose their data directory, and restored members beside their old peers. `repair.rs` has the
//! members that repair themselves.

use std::fs;

use support::failure::{Outcome, ensure};

use crate::beside_etcd::{Service, compare};
use crate::evidence::{Condition, expect_parts, help_of};
use crate::member::{Member, WAIT, cluster, endpoints_flag, initial_cluster, plan};
use crate::peers::UNREACHABLE;
use crate::{Scenario, Site, gateway, remedy};

pub const SCENARIOS: &[Scenario] = &[
    ("first-member-lost", |site| compare(site, Service::Refused, first_member_lost)),
    ("first-member-lost-without-majority", first_member_lost_without_majority),
    ("restored-beside-old-peer", |site| compare(site, Service::Right, restored_beside_old_peer)),
    ("restored-beside-old-leader", restored_beside_old_leader),
    ("forgotten-learner", |site| compare(site, Service::Right, forgotten_learner)),
    ("rebuilt-one-by-one", |site| compare(site, Service::Right, rebuilt_one_by_one)),
    ("removed-directory", |site| compare(site, Service::Refused, removed_directory)),
];

pub const LOST: &[&str] = &["this member has lost data", "fatal"];
const EARLIER_PEERS: Condition = Condition("ForeignPeers", "peers of an earlier cluster");
const DISOWNED: Condition = Condition("PeerUnreachable", "peer does not know this member");
pub const VALUE: &str = "written-before";

/// Builds a cluster as kubeadm does: the flags of the first member list only itself. The second member leads.
pub fn grown_cluster<const N: usize>(site: &Site) -> Outcome<[Member; N]> {
    let mut members = plan::<N>(site)?;
    for n in 0..N {
        let cluster = initial_cluster(&members[..=n]);
        let (earlier, [member, ..]) = members.split_at_mut(n) else { break };
        member.flag(cluster);
        if let Some(first) = earlier.first() {
            first.run(&format!(
                "etcdctl member add {} --learner --peer-urls={}",
                member.name, member.peer_url
            ))?;
            member.join()?;
            first.run(&format!("etcdctl member promote {}", first.id_of(member)?))?;
        } else {
            member.serve()?;
        }
    }
    let all = endpoints_flag(&members);
    members[0].run(&format!("etcdctl {all} move-leader {}", members[0].id_of(&members[1])?))?;
    members[0].run(&format!("etcdctl put key {VALUE}"))?;
    Ok(members)
}

/// Waits until the member has exited, or has accepted a write and `is_settled` holds. Returns whether it runs.
fn keeps_running(member: &mut Member, is_settled: impl Fn(&Member) -> bool) -> Outcome<bool> {
    WAIT.until("an exit or a write", || match member.process()?.exit_status()? {
        Some(_) => Outcome::Ok(Some(false)),
        None => Ok((is_settled(member) && gateway::can_write(member.client_url)).then_some(true)),
    })
}

/// Returns whether the member has rejected calls of an unknown peer.
fn was_called(member: &Member) -> bool {
    member.log().contains("failed to find remote peer in cluster")
}

fn first_member_lost(site: &Site) -> Outcome<Service> {
    let [mut a, mut b, _c] = grown_cluster(site)?;
    a.without_repair().wipe()?;
    if !site.is_kelson() {
        // etcd stops only if the old leader's heartbeat arrives in time, so either result is possible.
        a.start()?;
        return Ok(if keeps_running(&mut a, was_called)? { Service::Wrong } else { Service::Refused });
    }
    a.start()?;
    a.exits(LOST)?;
    let files =
        |a: &Member| ["snap/db", "lost-data"].map(|name| fs::read(a.data_dir.join("member").join(name)).ok());
    let before = files(&a);
    let mut help = String::new();
    for _ in 0..3 {
        a.start()?;
        help = a.exits(&[LOST, &["an earlier start"]].concat())?;
    }
    ensure!(!before.contains(&None) && files(&a) == before, "a refused start changed the member's files");
    b.shows(UNREACHABLE, &[&a.peer_url.to_string()])?;
    remedy::replace(&help, &mut a, &b)?;
    expect_parts(&a.run("etcdctl get key")?.stdout, &[VALUE])?;
    Ok(Service::Refused)
}

/// The last old peer has no leader, so only its calls reveal the loss. The operator then gives its data up.
fn first_member_lost_without_majority(site: &Site) -> Outcome {
    let [mut a, mut b] = grown_cluster(site)?;
    a.wipe()?;
    // After this restart the old peer does not lead.
    b.start()?;
    // A forgotten flag is no decision about a loss that is found later.
    a.flag("--force-new-cluster").start()?;
    a.exits(&[LOST, &["lists this one as started"]].concat())?;
    a.start()?;
    let help = a.exits(LOST)?;
    b.kill();
    a.flag("--force-new-cluster=false").start()?;
    a.exits(LOST)?;
    fs::remove_file(remedy::command(&help, "delete ")?.trim_start_matches("delete "))?;
    a.serve()?;

    // The flag overrules an earlier mark, and protects the member at later starts too.
    b.start()?;
    a.exits(LOST)?;
    a.flag("--force-new-cluster").serve()?;
    a.flag("--force-new-cluster=false").serve()?;
    a.shows(EARLIER_PEERS, &[&b.peer_url.to_string()])
}

/// Restores the first member alone with etcd's `etcdutl`, which gives it its old ids.
fn restore_first(a: &mut Member) -> Outcome {
    a.run("etcdctl snapshot save backup.db")?;
    // These writes put the old cluster's log beyond the restored one.
    (0..20).try_for_each(|_| a.wait_for_write())?;
    a.wipe()?;
    let programs = a.programs.clone();
    a.programs = a.site.etcd_programs.clone();
    let restored = a.run(&format!(
        "etcdutl snapshot restore backup.db --data-dir=data --name=a --initial-advertise-peer-urls={} {}",
        a.peer_url,
        initial_cluster([&*a])
    ));
    a.programs = programs;
    restored.map(drop)
}

fn restored_beside_old_peer(site: &Site) -> Outcome<Service> {
    let [mut a, mut b] = grown_cluster(site)?;
    restore_first(&mut a)?;
    // After this restart the old peer does not lead.
    b.start()?;
    a.start()?;
    if !keeps_running(&mut a, was_called)? {
        return Ok(Service::Refused);
    }
    if site.is_kelson() {
        a.shows(EARLIER_PEERS, &[&b.peer_url.to_string()])?;
        b.wait_for_lines(1, &[r#""msg":"no leader""#, r#""caused-by":["peer does not know this member"]"#])?;
    }
    Ok(if a.run("etcdctl get key")?.stdout.contains(VALUE) { Service::Right } else { Service::Wrong })
}

/// The old leader's heartbeats stop etcd.
fn restored_beside_old_leader(site: &Site) -> Outcome {
    let [mut a, mut b, _c] = grown_cluster(site)?;
    restore_first(&mut a)?;
    b.run("etcdctl put key written-after")?;
    a.serve()?;
    a.shows(EARLIER_PEERS, &[])?;
    b.shows(DISOWNED, &[&a.peer_url.to_string()])?;
    expect_parts(&a.run("etcdctl get key")?.stdout, &[VALUE])?;
    // This operator prefers the old cluster, and follows its advice.
    let lines = b.wait_for_lines(1, &[DISOWNED.1, DISOWNED.0, &a.peer_url.to_string()])?;
    let help = help_of(b.log().lines().nth(lines[0]).unwrap_or_default())?;
    remedy::replace(&help, &mut a, &b)?;
    b.recovers(DISOWNED)?;
    expect_parts(&a.run("etcdctl get key")?.stdout, &["written-after"])
}

/// A lone member is set up anew on purpose. Later a learner of its earlier cluster starts.
fn forgotten_learner(site: &Site) -> Outcome<Service> {
    let [mut a, mut b] = plan(site)?;
    a.flag(initial_cluster([&a])).serve()?;
    a.run(&format!("etcdctl member add b --learner --peer-urls={}", b.peer_url))?;
    b.join()?;
    b.kill();
    a.wipe()?;
    a.serve()?;
    a.run(&format!("etcdctl put key {VALUE}"))?;
    b.start()?;
    if !keeps_running(&mut a, was_called)? {
        return Ok(Service::Refused);
    }
    if site.is_kelson() {
        a.shows(EARLIER_PEERS, &[&b.peer_url.to_string()])?;
    }
    Ok(if a.run("etcdctl get key")?.stdout.contains(VALUE) { Service::Right } else { Service::Wrong })
}

/// All members are emptied on purpose, and two of them restart while the last one still runs.
fn rebuilt_one_by_one(site: &Site) -> Outcome<Service> {
    let [mut a, mut b, mut c] = cluster(site, &[])?;
    for member in [&mut a, &mut b] {
        member.without_repair().wipe()?;
        member.start()?;
        member.exits(&["has already been bootstrapped"])?;
    }
    c.wipe()?;
    c.start()?;
    // Both implementations answer their peers once they have begun an election.
    c.wait_for_lines(1, &["starting a new election"])?;
    a.start()?;
    b.start()?;
    Ok(Service::right_if([a, b].iter_mut().all(|member| member.wait_for_write().is_ok())))
}

fn removed_directory(site: &Site) -> Outcome<Service> {
    let [mut a] = plan(site)?;
    a.serve()?;
    fs::rename(&a.data_dir, a.dir.join("away"))?;
    if a.wait_for_exit().is_err() {
        return Ok(Service::Wrong);
    }
    if site.is_kelson() {
        a.exits(&["the data directory is gone", "put it back"])?;
        fs::rename(a.dir.join("away"), &a.data_dir)?;
        a.serve()?;
    }
    Ok(Service::Refused)
}
