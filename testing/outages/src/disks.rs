//! Outages of storage: slow, full, broken and damaged disks, and the CORRUPT alarm.

use std::fs;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::Path;

use support::failure::Outcome;

use crate::evidence::{Condition, READ_ONLY, expect_parts};
use crate::gateway::Clients;
use crate::member::{Member, WAIT, cluster};
use crate::{Scenario, Site, remedy};

pub const SCENARIOS: &[Scenario] = &[
    ("slow-disk", slow_disk),
    ("slow-wal-dir", slow_wal_dir),
    ("corrupt", corrupt),
    ("hash-mismatch", hash_mismatch),
    ("scrubbed-wal", scrubbed_wal),
    ("damaged-wal", damaged_wal),
    ("unmounted-wal", unmounted_wal),
    ("full-disk", |site| failing_disk(site, "full", &["space left on device", "df -h"])),
    ("broken-disk", |site| failing_disk(site, "broken", &["/output error", "dmesg"])),
];

const SLOW: Condition = Condition("SlowDisk", "slow disk");
/// A value that [`damage`] finds in a file.
const MARKER: &str = "value-to-damage";

/// Both members are slow, which covers the leader and a follower.
fn slow_disk(site: &Site) -> Outcome {
    let mut members = cluster::<2>(site, &[])?;
    members.iter().try_for_each(|member| member.inject("slow"))?;
    for member in &mut members {
        member.suffers(SLOW, &["data/member/wal", "iostat", "unsynced-entries-in-memory"])?;
        member.wait_for_lines(1, &["slow disk", "data/member/snap"])?;
        member.repair("slow")?;
    }
    expect_parts(&(members[0].log() + &members[1].log()), &["etcdctl move-leader"])?;
    members.iter_mut().try_for_each(|member| member.recovers(SLOW))
}

fn slow_wal_dir(site: &Site) -> Outcome {
    let [mut a] = cluster(site, &["--wal-dir=second-disk"])?;
    a.inject("slow-wal")?;
    a.suffers(SLOW, &["second-disk"])?;
    let clients = Clients::start(a.client_url);
    WAIT.until("a report of the slow disk alone", || {
        a.readyz().map(|page| (page.contains("second-disk") && !page.contains("member/snap")).then_some(()))
    })?;
    drop(clients);
    a.repair("slow-wal")?;
    a.recovers(SLOW)
}

/// Changes a value on one member, so that only its hashes show the change.
fn diverge(member: &mut Member) -> Outcome {
    member.run(&format!("etcdctl put marker {MARKER}"))?;
    member.terminate()?;
    let db = member.data_dir.join("member/snap/db");
    damage(&db)?;
    // Without the seals, as after a commit by etcd, no checksum covers the page that holds this small store.
    let file = fs::File::options().write(true).open(&db)?;
    [88, 4096 + 88].into_iter().try_for_each(|seal| file.write_all_at(&[0; 36], seal))?;
    member.start()
}

fn corrupt(site: &Site) -> Outcome {
    let [mut a, _b, mut c] = cluster(site, &["--corrupt-check-time=5s"])?;
    diverge(&mut c)?;
    let help = a.suffers(READ_ONLY, &["CORRUPT", "etcdctl member remove", "etcdctl member add"])?;
    a.run(remedy::command(&help, "etcdctl endpoint hashkv")?)?;
    remedy::remove(&help, &c, &a)?;
    a.run(remedy::command(&help, "etcdctl alarm")?)?;
    remedy::join(&help, &mut c, &a)?;
    a.recovers(READ_ONLY)?;
    expect_parts(&c.run("etcdctl get marker")?.stdout, &[MARKER])
}

fn hash_mismatch(site: &Site) -> Outcome {
    const MISMATCH: Condition = Condition("HashMismatch", "the members' data differ");
    let [mut a, _b, mut c] = cluster(site, &[])?;
    diverge(&mut c)?;
    c.wait_for_write()?;
    let written: serde_json::Value = serde_json::from_str(&c.run("etcdctl put later x -w json")?.stdout)?;
    a.run(&format!("etcdctl compaction {}", written["header"]["revision"]))?;
    a.wait_until("the odd member's name", |a| {
        a.http("GET", "/readyz?verbose", "").is_ok_and(|page| page.text().contains("differs from c"))
    })?;
    a.shows(MISMATCH, &[])?;
    c.shows(MISMATCH, &[])?;
    expect_parts(&a.run("etcdctl endpoint hashkv --cluster")?.stderr, &["the hashes differ"])?;
    c.run("etcdctl snapshot save odd.db")?;
    c.terminate()?;
    fs::rename(c.data_dir.join("member"), c.dir.join("away"))?;
    c.serve()?;
    a.recovers(MISMATCH)?;
    expect_parts(&c.run("etcdctl get marker")?.stdout, &[MARKER])
}

fn scrubbed_wal(site: &Site) -> Outcome {
    let [mut a] = cluster(site, &["--scrub-interval=1s"])?;
    a.run(&format!("etcdctl put marker {MARKER}"))?;
    damage(&a.data_dir.join("member/wal/0000000000000000-0000000000000000.wal"))?;
    a.recovers(Condition("DamagedLog", "the write-ahead log is damaged"))?;
    expect_parts(&a.run("etcdctl endpoint status")?.stderr, &["Last scrub of "])?;
    a.terminate()?;
    a.run(&format!("etcdutl verify --data-dir {}", a.data_dir.display()))?;
    a.serve()?;
    expect_parts(&a.run("etcdctl get marker")?.stdout, &[MARKER])
}

fn damaged_wal(site: &Site) -> Outcome {
    let [a, _b, mut c] = cluster(site, &[])?;
    c.run(&format!("etcdctl put marker {MARKER}"))?;
    // Damage at the very end would count as a torn write.
    c.run(&format!("etcdctl put later {}", "x".repeat(10_000)))?;
    c.terminate()?;
    damage(&c.data_dir.join("member/wal/0000000000000000-0000000000000000.wal"))?;
    c.without_repair().start()?;
    let help = c.exits(&[
        "the write-ahead log is damaged",
        "crc mismatch",
        "--auto-repair=true",
        "etcdutl recover",
    ])?;
    remedy::replace(&help, &mut c, &a)
}

fn unmounted_wal(site: &Site) -> Outcome {
    let [mut a] = cluster(site, &["--wal-dir=second-disk"])?;
    // A signal before this line ends the member without a write to the database file.
    a.wait_for_lines(1, &["successfully notified init daemon"])?;
    a.terminate()?;
    fs::rename(a.dir.join("second-disk"), a.dir.join("away"))?;
    a.start()?;
    a.exits(&["no write-ahead log in", "delete nothing yet", "findmnt"])?;
    fs::rename(a.dir.join("away"), a.dir.join("second-disk"))?;
    a.serve()
}

fn failing_disk(site: &Site, fault: &str, expected: &[&str]) -> Outcome {
    let [mut a] = cluster(site, &[])?;
    let _clients = Clients::start(a.client_url);
    a.inject(fault)?;
    a.exits(expected)?;
    a.start()?;
    a.exits(expected)?;
    a.repair(fault)?;
    a.serve()
}

/// Changes one byte of each [`MARKER`] in the first megabyte of a file.
fn damage(path: &Path) -> Outcome {
    let file = fs::File::options().read(true).write(true).open(path)?;
    let mut bytes = Vec::new();
    (&file).take(1 << 20).read_to_end(&mut bytes)?;
    for (at, _) in (0..).zip(bytes.windows(MARKER.len())).filter(|(_, part)| *part == MARKER.as_bytes()) {
        file.write_all_at(b"X", at)?;
    }
    Ok(())
}
