//! Outages between members: lost quorums, missing peers, wrong clocks and split clusters.

use std::thread;
use std::time::Duration;

use support::failure::{During, Outcome};
use support::member::Url;

use crate::evidence::{Condition, expect_parts};
use crate::member::{Member, WAIT, cluster, initial_cluster, plan, start_all};
use crate::{Scenario, Site, remedy};

pub const SCENARIOS: &[Scenario] = &[
    ("quiet", quiet),
    ("two-killed", two_killed),
    ("two-frozen", two_frozen),
    ("wrong-url", wrong_url),
    ("peer-down", peer_down),
    ("clock", clock),
    ("three-restores", three_restores),
    ("foreign-peer", foreign_peer),
];

const NO_LEADER: Condition = Condition("NoLeader", "no leader");
pub const UNREACHABLE: Condition = Condition("PeerUnreachable", "peer does not answer");

/// Waits for a silence that is longer than any repetition. An overloaded machine may cause an election first.
fn quiet(site: &Site) -> Outcome {
    let members = cluster::<3>(site, &[])?;
    let silence = WAIT.until("35 s without a log line or a condition", || {
        let before = members.each_ref().map(|member| member.log());
        for _ in 0..35 {
            thread::sleep(Duration::from_secs(1));
            if members.each_ref().map(|member| member.log()) != before {
                return Outcome::Ok(None);
            }
        }
        let pages = members.iter().map(Member::readyz).collect::<Outcome<String>>()?;
        let status = members[0].run("etcdctl endpoint status --cluster")?;
        Ok((!pages.contains("[!]") && status.stderr.is_empty()).then_some(()))
    });
    silence.during(members[0].log())
}

fn two_killed(site: &Site) -> Outcome {
    let [mut a, mut b, mut c] = cluster(site, &[])?;
    b.kill();
    c.kill();
    a.suffers(NO_LEADER, &["1 of 3 voters", r#""missing":["b","c"]"#, "start b or c"])?;
    b.start()?;
    a.recovers(NO_LEADER)?;
    // A member that restarts without a quorum serves no clients, so only its log can name the cause.
    b.kill();
    a.start()?;
    a.wait_for_lines(1, &["no leader", "start b or c", "--force-new-cluster"])?;
    a.flag("--force-new-cluster").serve()
}

fn two_frozen(site: &Site) -> Outcome {
    let [mut a, mut b, mut c] = cluster(site, &[])?;
    b.freeze()?;
    c.freeze()?;
    a.suffers(NO_LEADER, &["1 of 3 voters", "start b or c"])?;
    c.start()?;
    a.recovers(NO_LEADER)
}

fn wrong_url(site: &Site) -> Outcome {
    let [mut a] = cluster(site, &[])?;
    let url = Url::free()?.to_string();
    a.run(&format!("etcdctl member add b --peer-urls={url}"))?;
    let help = a.suffers(NO_LEADER, &["1 of 2 voters", "has never started", &url])?;
    a.flag(remedy::command(&help, "--force-new-cluster")?).serve()?;
    expect_parts(&a.log(), &["remove the flag"])
}

fn peer_down(site: &Site) -> Outcome {
    let [mut a, _b, mut c] = cluster(site, &[])?;
    c.kill();
    let help = a.suffers(UNREACHABLE, &["start c", &c.peer_url.to_string()])?;
    a.run(remedy::command(&help, "etcdctl member remove")?)?;
    a.recovers(UNREACHABLE)
}

fn clock(site: &Site) -> Outcome {
    let drift = Condition("PeerClockDrift", "peer's clock is off");
    let [mut a, b] = cluster(site, &[])?;
    b.inject("clock")?;
    a.suffers(drift, &[r#""peer":"b""#, "timedatectl"])?;
    b.repair("clock")?;
    a.recovers(drift)
}

/// Follows both remedies: the one that keeps a member's data, then a correct restore.
fn three_restores(site: &Site) -> Outcome {
    let alone = Condition("ClusterOfOne", "cluster of one among several");
    let mut members = cluster::<3>(site, &[])?;
    members[0].run("etcdctl snapshot save ../backup.db")?;
    restore_all(&mut members, |_| String::new())?;
    members.iter_mut().try_for_each(|member| member.shows(alone, &[]))?;
    let [a, b, _] = &mut members;
    let help = a.suffers(alone, &[r#"["a","b","c"]"#, "etcdutl snapshot restore"])?;
    a.run(remedy::command(&help, "etcdctl member update")?)?;
    remedy::join(&help, b, a)?;
    a.recovers(alone)?;

    let all = initial_cluster(&members);
    restore_all(&mut members, |member| {
        format!("--name={} --initial-advertise-peer-urls={} {all}", member.name, member.peer_url)
    })?;
    members[0].run("etcdctl put restored together")?;
    expect_parts(&members[2].run("etcdctl get restored")?.stdout, &["together"])
}

fn restore_all(members: &mut [Member], flags: impl Fn(&Member) -> String) -> Outcome {
    for member in members.iter_mut() {
        member.wipe()?;
        member.run(&format!("etcdutl snapshot restore ../backup.db --data-dir=data {}", flags(member)))?;
    }
    start_all(members)
}

fn foreign_peer(site: &Site) -> Outcome {
    let foreign = Condition("ForeignPeers", "foreign peers");
    let mut members = plan::<3>(site)?;
    start_all(&mut members[..2])?;
    let [a, _, c] = &mut members;
    c.flag("--initial-cluster-token=other").start()?;
    let help =
        a.suffers(foreign, &["--initial-cluster-token", "etcdctl member remove", &c.peer_url.to_string()])?;
    c.wait_for_lines(
        1,
        &[r#""msg":"no leader""#, r#""caused-by":["foreign peers"]"#, "--initial-cluster-token"],
    )?;
    if c.log().contains("--force-new-cluster") {
        return Err(c.failure("a member without data was advised to force a new cluster"));
    }
    remedy::replace(&help, c, a)?;
    a.recovers(foreign)
}
