//! A lack of space: the reserve above the quota, the NOSPACE alarm, and a nearly full disk.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;
use support::failure::{Outcome, ensure, fail};

use crate::beside_etcd::{Service, compare};
use crate::evidence::{Condition, READ_ONLY, expect_parts};
use crate::member::{Member, WAIT, cluster, endpoints_flag, plan, start_all};
use crate::volume::Volume;
use crate::{Scenario, Site, gateway, remedy};

pub const SCENARIOS: &[Scenario] = &[
    ("reserve", reserve),
    ("quota", quota),
    ("quota-as-etcd", quota_as_etcd),
    ("delete-the-flood", |site| compare(site, Service::Right, delete_the_flood)),
    ("retention", |site| compare(site, Service::Right, retention)),
    ("low-disk", |site| on_volumes(site, low_disk)),
    ("root-reserve", |site| on_volumes(site, root_reserve)),
    ("full-volume", |site| on_volumes(site, full_volume)),
];

const RESERVE: Condition = Condition("Reserve", "new keys are refused");
const LOW_DISK: Condition = Condition("LowDisk", "disk is nearly full");
const SPACE_EXCEEDED: &str = "etcdserver: mvcc: database space exceeded";
const EVENTS: &str = "/registry/events/default/";
const MIB: u64 = 1 << 20;

fn reserve(site: &Site) -> Outcome {
    let [mut a] = cluster(site, &["--quota-backend-bytes=4194304"])?;
    fill(&a, |n| format!("{EVENTS}{n}"))?;
    // The margin keeps the store full if a defragmentation packs it more tightly.
    a.run(&large_put(&format!("{EVENTS}0")))?;
    let help = a.suffers(RESERVE, &["of 4.0 MiB in use", "most of it: events"])?;
    refuses_only_new_keys(&a)?;
    expect_no_alarm(&a)?;
    a.start()?;
    a.wait_for_write()?;
    expect_refusal(&a, "etcdctl put new value")?;
    a.shows(RESERVE, &[])?;
    expect_parts(&help, &["etcdctl compaction", "etcdctl top"])?;
    a.run(&format!("etcdctl del --prefix {EVENTS}"))?;
    a.run(&format!("etcdctl compaction {}", status(&a)?["header"]["revision"]))?;
    a.recovers(RESERVE)?;
    a.run("etcdctl put new value").map(drop)
}

/// After a compaction, the member disarms its alarm by itself.
fn quota(site: &Site) -> Outcome {
    let [mut a] = cluster(site, &["--quota-backend-bytes=1000000"])?;
    let help = raise_alarm(&mut a)?;
    a.run(remedy::command(&help, "etcdctl compaction")?)?;
    a.recovers(READ_ONLY)?;
    expect_no_alarm(&a)
}

fn quota_as_etcd(site: &Site) -> Outcome {
    let [mut a] = cluster(site, &["--quota-backend-bytes=1000000", "--maintenance=etcd"])?;
    let help = raise_alarm(&mut a)?;
    for start in ["etcdctl compaction", "etcdctl defrag", "etcdctl alarm"] {
        a.run(remedy::command(&help, start)?)?;
    }
    a.recovers(READ_ONLY)?;
    a.run(&large_put("new")).map(drop)
}

/// Updates one key until the alarm is raised, and restarts the member. Returns the help.
fn raise_alarm(member: &mut Member) -> Outcome<String> {
    fill(member, |_| "big".to_owned())?;
    let facts = ["NOSPACE", r#""quota":"976.6 KiB""#, r#""size":"#];
    member.shows(READ_ONLY, &facts)?;
    member.start()?;
    member.suffers(READ_ONLY, &facts)
}

/// The tombstones of long keys with short values take as much room as the keys did.
fn delete_the_flood(site: &Site) -> Outcome<Service> {
    let [a] = cluster(site, &["--quota-backend-bytes=1000000"])?;
    for first in (0..100_000).step_by(50) {
        let keys = (first..first + 50).map(|n| format!("{EVENTS}{n:0200}"));
        if !gateway::put_all(a.client_url, keys, 1)? {
            break;
        }
    }
    a.run(&format!("etcdctl del --prefix {EVENTS}"))?;
    // A snapshot waits until the tombstones are in the database file.
    a.run("etcdctl snapshot save saved.db")?;
    Ok(Service::right_if((0..3).all(|_| gateway::can_write(a.client_url))))
}

/// History fills a store that kube-apiserver has compacted, and the operator has asked for a day of it.
fn retention(site: &Site) -> Outcome<Service> {
    let [mut a] = cluster(site, &["--quota-backend-bytes=1000000", "--auto-compaction-retention=24h"])?;
    a.run("etcdctl put compact_rev_key 1")?;
    fill(&a, |_| "big".to_owned())?;
    let revision = status(&a)?["header"]["revision"].take();
    a.kill();
    // Kelson learns from this file that all revisions are an hour old.
    let hour_ago = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() - 3600;
    fs::write(a.data_dir.join("member/revision-times"), format!("{hour_ago} {revision}\n"))?;
    a.start()?;
    if site.is_kelson() {
        let help = a.suffers(READ_ONLY, &["NOSPACE"])?;
        expect_parts(&help, &["--auto-compaction-retention"])?;
    }
    Ok(if a.run("etcdctl get k --rev=2").is_ok() { Service::Right } else { Service::Wrong })
}

fn on_volumes(site: &Site, situation: fn(&Site) -> Outcome<Service>) -> Outcome {
    if Volume::is_possible() { compare(site, Service::Right, situation) } else { Ok(()) }
}

/// The leader's disk is low, and later the majority depends on that member.
fn low_disk(site: &Site) -> Outcome<Service> {
    let mut members = plan(site)?;
    let volume = Volume::in_memory(&members[0].data_dir, 256 * MIB)?;
    start_all(&mut members)?;
    let [mut a, b, mut c] = members;
    let (id, endpoints) = (a.id_of(&a)?, endpoints_flag([&a, &b, &c]));
    a.run(&format!("etcdctl move-leader {id} {endpoints}"))?;
    let own_id = status(&a)?["header"]["member_id"].take();

    volume.leave_free(4 * MIB)?;
    if site.is_kelson() {
        a.suffers(LOW_DISK, &["df -h"])?;
        WAIT.until("another leader", || {
            status(&a).map(|status| status["leader"].as_u64().filter(|id| own_id != *id))
        })?;
    }
    let mut is_served = a.run("etcdctl put first value").is_ok();
    c.kill();
    if site.is_kelson() {
        a.wait_for_metric("PeerUnreachable", 1)?;
    }
    is_served &= a.run("etcdctl put second value").is_ok() && b.run("etcdctl put third value").is_ok();
    expect_no_alarm(&a)?;
    volume.free()?;
    if site.is_kelson() {
        a.recovers(LOW_DISK)?;
    }
    Ok(Service::right_if(is_served))
}

/// `df` shows no free space, but root can write a fifth of the disk.
fn root_reserve(site: &Site) -> Outcome<Service> {
    let [mut a] = plan(site)?;
    let volume = Volume::ext4(&a.data_dir, 300 * MIB, 20)?;
    a.serve()?;
    volume.leave_free(0)?;
    // Each snapshot makes the member commit its file, and so measure the disk.
    let creates =
        |n| a.run("etcdctl snapshot save saved.db").and_then(|_| a.run(&format!("etcdctl put new{n} value")));
    Ok(Service::right_if((0..3).all(|n| creates(n).is_ok())))
}

/// History fills a small volume. After a restart, a compaction must get through and make room.
fn full_volume(site: &Site) -> Outcome<Service> {
    let [mut a] = plan(site)?;
    let _volume = Volume::in_memory(&a.data_dir, 160 * MIB)?;
    a.serve()?;
    let update = |url| gateway::put_all(url, ["k".to_owned()], 1_000_000).unwrap_or(false);
    while update(a.client_url) {}
    a.start()?;
    let url = a.client_url;
    let is_up = a.process()?.wait_until("a read", WAIT, |_| gateway::can_read(url)).is_ok();
    // A command would wait a minute for a member that has stopped.
    let compacts = is_up && gateway::compact_all(url).unwrap_or(false);
    Ok(Service::right_if(compacts && a.process()?.ensure_running().is_ok() && gateway::can_read(url)))
}

fn large_put(key: &str) -> String {
    format!("etcdctl put {key} {}", "x".repeat(100_000))
}

/// Puts large values until one is refused for lack of space.
fn fill(member: &Member, key: impl Fn(usize) -> String) -> Outcome {
    match (0..100).find_map(|n| member.run(&large_put(&key(n))).err()) {
        Some(error) => expect_parts(&error.to_string(), &[SPACE_EXCEEDED]),
        None => fail("no write was refused"),
    }
}

fn refuses_only_new_keys(member: &Member) -> Outcome {
    let put_on_lease = |ttl_secs: u32| {
        let granted = member.run(&format!("etcdctl lease grant {ttl_secs}"))?.stdout;
        Outcome::Ok(format!(
            "etcdctl put leased value --lease={}",
            granted.split(' ').nth(1).unwrap_or_default()
        ))
    };
    expect_refusal(member, "etcdctl put new value")?;
    expect_refusal(member, &put_on_lease(61)?)?;
    member.run(&put_on_lease(60)?)?;
    member.run("etcdctl put leased updated")?;
    member.run("etcdctl del leased").map(drop)
}

fn expect_refusal(member: &Member, line: &str) -> Outcome {
    match member.run(line) {
        Ok(_) => fail(format!("{line}: was accepted")),
        Err(error) => expect_parts(&error.to_string(), &[SPACE_EXCEEDED]),
    }
}

fn expect_no_alarm(member: &Member) -> Outcome {
    let alarms = member.run("etcdctl alarm list")?.stdout;
    ensure!(alarms.is_empty(), "unexpected alarms: {alarms}");
    expect_parts(&member.page("/health?serializable=true")?, &[r#""health":"true""#])
}

pub fn status(member: &Member) -> Outcome<Value> {
    let [mut endpoint]: [Value; 1] =
        serde_json::from_str(&member.run("etcdctl endpoint status -w json")?.stdout)?;
    Ok(endpoint["Status"].take())
}
