//! A lack of space: the reserve above the quota, the NOSPACE alarm, and a nearly full disk.

use std::fs::{self, File};
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use serde_json::Value;
use support::failure::{Outcome, fail};
use support::needs;

use crate::evidence::{Condition, READ_ONLY, expect_parts};
use crate::member::{Member, WAIT, cluster, plan, start_all};
use crate::{Scenario, Site, http, remedy};

pub const SCENARIOS: &[Scenario] =
    &[("reserve", reserve), ("quota", quota), ("quota-as-etcd", quota_as_etcd), ("low-disk", low_disk)];

const RESERVE: Condition = Condition("Reserve", "new keys are refused");
const LOW_DISK: Condition = Condition("LowDisk", "disk is nearly full");
const SPACE_EXCEEDED: &str = "etcdserver: mvcc: database space exceeded";
const EVENTS: &str = "/registry/events/default/";
/// Room for two log segments and a small database file.
const DISK_BYTES: u64 = 256 << 20;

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
    expect_parts(&help, &["etcdctl compaction"])?;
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

fn low_disk(site: &Site) -> Outcome {
    if needs::or_skip("a mount namespace for low-disk", can_mount()).is_none() {
        return Ok(());
    }
    let mut members = plan(site, "http")?;
    members[0].disk_bytes = Some(DISK_BYTES);
    start_all(&mut members)?;
    let [mut a, mut b, mut c] = members;
    let (id, endpoints) = (a.id_of(&a)?, [&a, &b, &c].map(Member::client_url).join(","));
    a.run(&format!("etcdctl move-leader {id} --endpoints={endpoints}"))?;
    let own_id = status(&a)?["header"]["member_id"].take();

    let ballast = format!("/proc/{}/root{}/ballast", a.process().id(), a.data_dir().display());
    leave_free(&ballast, DISK_BYTES * 3 / 200)?;
    a.suffers(LOW_DISK, &["df -h"])?;
    WAIT.until("another leader", || {
        status(&a).map(|status| status["leader"].as_u64().filter(|id| own_id != *id))
    })?;
    refuses_only_new_keys(&a)?;
    b.run("etcdctl put through-b value")?;
    expect_no_alarm(&a)?;

    // Now the majority needs the member with the full disk.
    c.kill();
    b.shows(READ_ONLY, &["NOSPACE"])?;
    expect_parts(&b.run("etcdctl alarm list")?.stdout, &[&format!("memberID:{own_id} alarm:NOSPACE")])?;
    expect_refusal(&b, "etcdctl put through-b again")?;

    fs::remove_file(ballast)?;
    a.recovers(LOW_DISK)?;
    b.recovers(READ_ONLY)?;
    a.run("etcdctl put new value").map(drop)
}

fn can_mount() -> Outcome {
    let output = Command::new("unshare").args(["--mount", "true"]).output()?;
    if output.status.success() { Ok(()) } else { fail(String::from_utf8(output.stderr)?) }
}

/// Creates a file that takes all but `free_bytes` of its disk.
fn leave_free(path: &str, free_bytes: u64) -> Outcome {
    let file = File::create(path)?;
    let disk = fstatvfs(&file)?;
    Ok(fallocate(&file, FallocateFlags::empty(), 0, disk.f_bavail * disk.f_frsize - free_bytes)?)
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
    if !alarms.is_empty() {
        return fail(format!("unexpected alarms: {alarms}"));
    }
    expect_parts(&http::request(member.port, "GET /health?serializable=true", "")?, &[r#""health":"true""#])
}

fn status(member: &Member) -> Outcome<Value> {
    let [mut endpoint]: [Value; 1] =
        serde_json::from_str(&member.run("etcdctl endpoint status -w json")?.stdout)?;
    Ok(endpoint["Status"].take())
}
