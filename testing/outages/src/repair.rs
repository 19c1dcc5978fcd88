//! Members that repair themselves from the others, and the situations in which they must not.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use support::failure::{Outcome, ensure};
use support::image::{Image, SECTOR_BYTES};
use support::process;

use crate::evidence::{Condition, expect_parts};
use crate::lost_data::{LOST, VALUE, grown_cluster};
use crate::member::{Member, WAIT, cluster, endpoints_flag, initial_cluster};
use crate::{Scenario, Site, remedy};

pub const SCENARIOS: &[Scenario] = &[
    ("first-member-repaired", first_member_repaired),
    ("first-member-written-to", first_member_written_to),
    ("repair-awaits-majority", repair_awaits_majority),
    ("repair-without-majority", repair_without_majority),
    ("third-repair", third_repair),
    ("two-voters", two_voters),
    ("restore-is-not-repaired", restore_is_not_repaired),
    ("emptied-on-purpose", emptied_on_purpose),
];

const REPAIRING: Condition = Condition("Repairing", "repairing");
const REPAIRED: &str = "repaired this member from the others";
const MARKER: &str = "ffffffffffffffff-ffffffffffffffff.wal";

/// Returns a running cluster whose members have all applied [`VALUE`].
fn with_value<const N: usize>(site: &Site, flags: &[&str]) -> Outcome<[Member; N]> {
    let members = cluster(site, flags)?;
    members[0].run(&format!("etcdctl put key {VALUE}"))?;
    // This moves the end of the log past the sector that `damage_log` zeroes.
    members[0].run(&format!("etcdctl put later {}", "x".repeat(1_000)))?;
    members.iter().try_for_each(has_value)?;
    Ok(members)
}

fn has_value(member: &Member) -> Outcome {
    expect_parts(&member.run("etcdctl get key")?.stdout, &[VALUE])
}

/// Waits until the current run of the member has repaired it.
fn is_repaired(member: &mut Member) -> Outcome {
    member.wait_for_lines(1, &[REPAIRED])?;
    member.wait_for_write()?;
    ensure!(
        member.metric("kelson_last_repair_timestamp_seconds", &[])? > 0.0,
        "the metrics do not show the repair"
    );
    has_value(member)
}

fn stop(member: &mut Member) -> Outcome {
    // A signal before this line ends the member without a write to the database file.
    member.wait_for_lines(1, &["successfully notified init daemon"])?;
    member.terminate().map(drop)
}

/// Stops the member, and zeroes the second sector of its log in `wal_dir`.
fn damage_log(member: &mut Member, wal_dir: &Path) -> Outcome {
    stop(member)?;
    Image::log(wal_dir)?.overwrite(SECTOR_BYTES, &[0; SECTOR_BYTES])
}

fn files(member: &Member) -> Outcome<[Vec<u8>; 2]> {
    Ok([Image::database(&member.data_dir)?.bytes, Image::log(&member.wal_dir())?.bytes])
}

fn first_member_repaired(site: &Site) -> Outcome {
    let [mut a, b, mut c] = grown_cluster(site)?;
    let id = b.id_of(&a)?;
    a.wipe()?;
    a.start()?;
    is_repaired(&mut a)?;
    ensure!(a.id_of(&a)? == id, "the member has another id");
    // After this kill, a write needs the repaired member.
    c.kill();
    a.wait_for_write()
}

/// The peers are down while the emptied first member founds a cluster, and a client writes to that cluster.
fn first_member_written_to(site: &Site) -> Outcome {
    let [mut a, mut b, mut c] = grown_cluster(site)?;
    b.kill();
    c.kill();
    a.wipe()?;
    a.serve()?;
    a.run("etcdctl put key written-by-mistake")?;
    b.start()?;
    c.start()?;
    let help = a.exits(&[LOST, &["clients have written"]].concat())?;
    let is_kept = String::from_utf8_lossy(&files(&a)?[1]).contains("written-by-mistake");
    ensure!(is_kept, "the client's write has left the log");
    b.wait_for_write()?;
    remedy::replace(&help, &mut a, &b)?;
    has_value(&a)
}

/// Returns a stopped cluster, in which the last member's log has lost its second half. Go's etcd would start on that.
fn stopped_and_damaged(site: &Site) -> Outcome<[Member; 3]> {
    let [mut a, mut b, mut c] = with_value(site, &[])?;
    stop(&mut c)?;
    let log = Image::log(&c.wal_dir())?;
    log.truncate(log.records()[log.records().len() / 2])?;
    a.kill();
    b.kill();
    Ok([a, b, c])
}

fn repair_awaits_majority(site: &Site) -> Outcome {
    let [mut a, mut b, mut c] = stopped_and_damaged(site)?;
    let before = files(&c)?;
    let socket = c.dir.join("notify");
    let systemd = UnixDatagram::bind(&socket)?;
    systemd.set_nonblocking(true)?;
    let receive = |part: &str| {
        let mut notice = [0; 4096];
        WAIT.until_true(part, || {
            let mut verdicts = std::iter::from_fn(|| {
                let len = systemd.recv(&mut notice).ok()?;
                Some(String::from_utf8_lossy(&notice[..len]).contains(part))
            });
            Ok(verdicts.any(|has_part| has_part))
        })
    };
    c.variable("NOTIFY_SOCKET", socket);
    c.start()?;
    c.shows(REPAIRING, &[])?;
    WAIT.until_true("the wait for a majority", || Ok(c.readyz()?.contains("waiting for a majority")))?;
    expect_parts(&c.readyz()?, &["a is unreachable", "b is unreachable", "start the other members"])?;
    for (path, status) in
        [("/livez", 200), ("/health?serializable=true", 200), ("/readyz", 503), ("/health", 503)]
    {
        let response = c.http("GET", path, "")?;
        ensure!(response.status == status, "{path} answers {}: {}", response.status, response.text());
    }
    receive("EXTEND_TIMEOUT_USEC=")?;
    c.kill();
    ensure!(files(&c)? == before, "the member changed its files without a majority");

    c.programs = site.etcd_programs.clone();
    c.start()?;
    c.wait_for_exit()?;
    expect_parts(&c.log(), &[MARKER])?;

    c.programs = site.programs.clone();
    [&mut c, &mut a, &mut b].into_iter().try_for_each(|member| member.start())?;
    receive("READY=1")?;
    is_repaired(&mut c)?;
    let kept = Image::log(&c.data_dir.join("member/damaged/wal"))?.bytes;
    ensure!(kept == before[1], "the damaged log was not kept");
    Ok(())
}

/// The other members never return, so the operator salvages the damaged one.
fn repair_without_majority(site: &Site) -> Outcome {
    let [mut a, _b, mut c] = stopped_and_damaged(site)?;
    c.start()?;
    c.shows(REPAIRING, &[])?;
    WAIT.until_true("the advice for a lost majority", || Ok(c.readyz()?.contains("etcdutl recover")))?;
    let help = c.readyz()?;
    c.terminate()?;
    let verdict = c.command_of(&c.programs.etcdutl).args(["verify", "--data-dir=data"]).output()?;
    ensure!(!verdict.status.success(), "etcdutl verify accepts a damaged log");
    c.run(&format!("{} --yes", remedy::command(&help, "etcdutl recover")?.replace("DIR", "data")))?;
    c.serve()?;
    has_value(&c)?;
    a.wipe()?;
    c.run(&format!("etcdctl member add a --learner --peer-urls={}", a.peer_url))?;
    a.flag(initial_cluster([&a, &c])).join()?;
    c.run(&format!("etcdctl member promote {}", c.id_of(&a)?))?;
    has_value(&a)
}

/// The log is on a disk of its own, and is damaged, lost, and damaged again.
fn third_repair(site: &Site) -> Outcome {
    let [a, _b, mut c] = with_value(site, &["--wal-dir=second-disk"])?;
    let wal_dir = c.dir.join("second-disk");
    damage_log(&mut c, &wal_dir)?;
    c.start()?;
    is_repaired(&mut c)?;
    stop(&mut c)?;
    fs::remove_dir_all(&wal_dir)?;
    c.start()?;
    is_repaired(&mut c)?;
    damage_log(&mut c, &wal_dir)?;
    c.start()?;
    let help = c.exits(&["the write-ahead log is damaged", "twice in 24 hours", "smartctl"])?;
    a.run("etcdctl put written meanwhile")?;
    fs::remove_file(remedy::command(&help, "delete ")?.trim_start_matches("delete "))?;
    c.start()?;
    is_repaired(&mut c)?;
    ensure!(!wal_dir.join(MARKER).exists(), "the marker has outlived the repair");
    Ok(())
}

fn two_voters(site: &Site) -> Outcome {
    let [mut a, mut b] = with_value(site, &[])?;
    let wal_dir = b.wal_dir();
    damage_log(&mut b, &wal_dir)?;
    let before = files(&b)?;
    b.start()?;
    let help = b.exits(&["a repair needs two other voters", "restart it once with --force-new-cluster"])?;
    ensure!(files(&b)? == before, "a refused start changed the member's files");
    a.flag("--force-new-cluster").serve()?;
    a.flag("--force-new-cluster=false").serve()?;
    remedy::join(&help, &mut b, &a)?;
    has_value(&b)
}

/// An operator restores a backup on one member, with its old ids, while the others still run.
fn restore_is_not_repaired(site: &Site) -> Outcome {
    let members = with_value::<3>(site, &[])?;
    let (endpoints, initial) = (endpoints_flag(&members), initial_cluster(&members));
    let [mut a, _b, mut c] = members;
    c.run("etcdctl snapshot save backup.db")?;
    a.run(&format!("etcdctl {endpoints} move-leader {}", a.id_of(&a)?))?;
    a.wait_for_write()?;
    has_value(&c)?;
    c.wipe()?;
    let mut restore = c.command_of(&site.etcd_programs.etcdutl);
    restore.args(["snapshot", "restore", "backup.db", "--data-dir=data", "--name=c", &initial]);
    process::output(restore.arg(format!("--initial-advertise-peer-urls={}", c.peer_url)))?;
    c.start()?;
    // Only the leader that received the member's acknowledgements notices the restore. It may have lost an election.
    if c.wait_for_write().is_ok() {
        ensure!(!c.log().contains(REPAIRED), "a repair has undone the restore");
        return Ok(());
    }
    c.exits(&["the leader has data that this member lacks", "once restored or forced"])?;
    ensure!(!c.wal_dir().join(MARKER).exists(), "a repair of the restored member has begun");

    fs::remove_dir_all(c.wal_dir())?;
    c.start()?;
    let help = c.exits(&["that no leader has continued", "a lone member would start empty"])?;
    let files = remedy::command(&help, "move /")?.trim_start_matches("move ").split(' ').next();
    fs::rename(files.unwrap_or_default(), c.dir.join("away"))?;
    c.start()?;
    is_repaired(&mut c)
}

/// Two emptied members wait for a repair, until the last member is emptied too.
fn emptied_on_purpose(site: &Site) -> Outcome {
    let [mut a, mut b, mut c] = with_value(site, &[])?;
    a.wipe()?;
    b.wipe()?;
    for member in [&mut a, &mut b] {
        member.start()?;
        member.shows(REPAIRING, &[])?;
    }
    c.wipe()?;
    c.start()?;
    for member in [&mut a, &mut b, &mut c] {
        member.wait_for_write()?;
        ensure!(member.run("etcdctl get key")?.stdout.is_empty(), "{} has kept a key", member.name);
    }
    Ok(())
}
