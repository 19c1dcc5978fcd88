//! Damaged files and power cuts. A member must serve every acknowledged key or refuse to start, and destroy nothing.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use support::failure::{Outcome, ensure};
use support::image::{Image, SECTOR_BYTES};

use crate::beside_etcd::{Service, compare};
use crate::evidence::{Condition, expect_parts};
use crate::member::{Member, WAIT, cluster, start_all};
use crate::{Scenario, Site, gateway, remedy};

pub const SCENARIOS: &[Scenario] = &[
    ("branch-sector", |site| compare(site, Service::Right, branch_sector)),
    ("freelist-sector", |site| compare(site, Service::Right, freelist_sector)),
    ("log-hole", |site| compare(site, Service::Refused, |site| log_hole(site, DatabaseFile::Current))),
    ("log-hole-old-file", |site| compare(site, Service::Refused, |site| log_hole(site, DatabaseFile::Old))),
    ("log-foreign-tail", |site| compare(site, Service::Right, log_foreign_tail)),
    ("torn-write-everywhere", |site| compare(site, Service::Right, torn_write_everywhere)),
    ("damage-while-alone", damage_while_alone),
    ("damage-while-forced", damage_while_forced),
];

const SECTOR: [u8; SECTOR_BYTES] = [0; SECTOR_BYTES];
const ALL_KEYS: &str = r#"{"key":"AA==","range_end":"AA==","serializable":true}"#;
const FIRST_SEGMENT: &str = "0000000000000000-0000000000000000.wal";

/// Returns a value of 900 bytes, in base64.
fn value() -> String {
    "dnZ2".repeat(300)
}

/// Writes one key for each number. Any four digits are valid base64.
fn fill(member: &Member, numbers: std::ops::Range<usize>) -> Outcome {
    numbers.into_iter().try_for_each(|number| {
        let body = format!(r#"{{"key":"{number:04}","value":"{}"}}"#, value());
        WAIT.until_true("a put", || Ok(gateway::call(member.client_url, "put", &body)?.is_some()))
    })
}

/// Waits for the member to exit, or judges its first answer to a read of all keys.
fn service(member: &mut Member, keys: usize) -> Outcome<Service> {
    WAIT.until("an answer or an exit", || {
        if member.process()?.exit_status()?.is_some() {
            return Ok(Some(Service::Refused));
        }
        let answer = gateway::post(member.client_url, "range", ALL_KEYS).unwrap_or_default();
        let is_complete = answer.matches(&value()).count() == keys;
        Ok(answer.contains("\"header\"").then_some(if is_complete { Service::Right } else { Service::Wrong }))
    })
}

/// Returns a lone member that has been stopped after `keys` puts.
fn stopped_with(site: &Site, keys: usize) -> Outcome<Member> {
    let [mut member] = cluster(site, &[])?;
    fill(&member, 0..keys)?;
    member.terminate()?;
    Ok(member)
}

/// Returns whether some file in `dir` contains `bytes`.
fn is_kept(dir: &Path, bytes: &[u8]) -> Outcome<bool> {
    for file in fs::read_dir(dir)? {
        let mut start = vec![0; 1 << 20];
        fs::File::open(file?.path())?.read_at(&mut start, 0)?;
        if start.windows(bytes.len()).any(|part| part == bytes) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn branch_sector(site: &Site) -> Outcome<Service> {
    let mut member = stopped_with(site, 200)?;
    let file = Image::database(&member.data_dir)?;
    let root = file.root_of("key")?;
    let elements = file.elements(root);
    let last = elements[elements.len() - 1];
    // The last sector of the branch's keys, which holds no element.
    file.overwrite((last + file.number(last, 4)) / SECTOR.len() * SECTOR.len(), &SECTOR)?;
    for tool in
        ["defrag --data-dir=data", "hashkv data/member/snap/db", "snapshot status data/member/snap/db"]
    {
        let mut command = Command::new(&site.programs.etcdutl);
        let output = command.args(tool.split(' ')).current_dir(&member.dir).output()?;
        if output.status.success() {
            return Ok(Service::Wrong);
        } else if site.is_kelson() {
            expect_parts(&String::from_utf8(output.stderr)?, &[&format!("page {root}: ")])?;
        }
    }
    if site.is_kelson() {
        member.flag("--auto-repair=false").start()?;
        member.exits(&[&format!("page {root}: the page does not match its checksum"), "etcdutl recover"])?;
        // The log is complete, so the member can rebuild the file.
        member.flag("--auto-repair=true");
    }
    member.start()?;
    let service = service(&mut member, 200)?;
    if site.is_kelson() {
        member.wait_for_log("corrected damaged data")?;
    }
    Ok(service)
}

/// A lone member finds a bad page while it runs. It serves the other keys, but no backup.
fn damage_while_alone(site: &Site) -> Outcome {
    let damage = Condition("Damage", "damaged database file");
    let [mut member] = cluster(site, &["--scrub-interval=1s"])?;
    fill(&member, 0..40)?;
    // The new file holds all keys, and no old copies of their pages.
    member.run("etcdctl defrag")?;
    let file = Image::database(&member.data_dir)?;
    let leaf = file.tree(file.root_of("key")?)[3];
    file.overwrite(file.used_bytes(leaf).start + SECTOR_BYTES, &SECTOR)?;
    member.shows(damage, &[&format!("page {leaf}")])?;
    let answer = gateway::post(member.client_url, "range", ALL_KEYS)?;
    expect_parts(&answer, &["database file is damaged"])?;
    expect_parts(&gateway::post(member.client_url, "range", r#"{"key":"0039"}"#)?, &[&value()])?;
    let saved = member.run("etcdctl snapshot save backup.db");
    ensure!(saved.is_err() && !member.dir.join("backup.db").exists(), "the damaged file was backed up");

    let help = member.last_help(damage)?;
    member.terminate()?;
    member.run(&format!("{} --yes", remedy::command(&help, "etcdutl recover")?))?;
    member.serve()?;
    ensure!(service(&mut member, 40)? == Service::Right, "keys are missing after etcdutl recover");
    member.run("etcdctl snapshot save backup.db").map(drop)
}

/// A write meets damage in a member that still has `--force-new-cluster`. A restart in the same process would repeat
/// that flag, and remove all members that have joined since.
fn damage_while_forced(site: &Site) -> Outcome {
    let [mut member] = cluster(site, &[])?;
    fill(&member, 0..40)?;
    member.run("etcdctl defrag")?;
    member.terminate()?;
    let file = Image::database(&member.data_dir)?;
    let leaf = file.tree(file.root_of("key")?)[3];
    member.flag("--force-new-cluster").serve()?;
    file.overwrite(file.used_bytes(leaf).start + SECTOR_BYTES, &SECTOR)?;
    // Each of these puts reads the key's value.
    let keeps_value = |number| {
        let body = format!(r#"{{"key":"{number:04}","ignore_value":true}}"#);
        matches!(gateway::call(member.client_url, "put", &body), Ok(Some(_)))
    };
    ensure!(!(0..40).all(keeps_value), "no write has met the damage");
    member.exits(&["the database file is damaged", "remove --force-new-cluster"])?;
    ensure!(!member.log().contains("restarting in the same process"), "the forced start was repeated");
    member.flag("--force-new-cluster=false").serve()?;
    ensure!(service(&mut member, 40)? == Service::Right, "keys are missing after the next start");
    Ok(())
}

/// Kelson stores the list of free pages when it stops. etcd never does, so it cannot lose that list.
fn freelist_sector(site: &Site) -> Outcome<Service> {
    let mut member = stopped_with(site, 20)?;
    if site.is_kelson() {
        let file = Image::database(&member.data_dir)?;
        file.overwrite(file.meta(48) * file.page_size(), &SECTOR)?;
    }
    member.start()?;
    service(&mut member, 20)
}

#[derive(PartialEq)]
enum DatabaseFile {
    Current,
    /// From before the damaged part of the log, so that only the log shows the acknowledged writes.
    Old,
}

fn log_hole(site: &Site, database: DatabaseFile) -> Outcome<Service> {
    let mut member = stopped_with(site, 10)?;
    let old = Image::database(&member.data_dir)?;
    member.serve()?;
    fill(&member, 10..60)?;
    member.terminate()?;
    if database == DatabaseFile::Old {
        fs::write(&old.path, &old.bytes)?;
    }
    let log = Image::log(&member.wal_dir())?;
    let records = log.records();
    let (hole, later) = (records[records.len() / 2], records[records.len() - 10]);
    log.overwrite(hole, &SECTOR)?;
    member.start()?;
    // etcd may neither exit nor answer, because it takes new entries for applied ones.
    if !site.is_kelson() {
        WAIT.until("etcd to open its log", || {
            let has_opened = member.log().contains("restarting local member");
            member.process()?.exit_status().map(|exit| (has_opened || exit.is_some()).then_some(()))
        })?;
    } else if service(&mut member, 60)? == Service::Refused {
        member.exits(&[
            &format!("{FIRST_SEGMENT} is damaged at byte {hole}"),
            "no torn write",
            "etcdutl recover",
        ])?;
    } else {
        return Ok(Service::Wrong);
    }
    member.kill();
    let is_kept = is_kept(&member.wal_dir(), &log.bytes[later..later + 64])?;
    Ok(if is_kept { Service::Refused } else { Service::Wrong })
}

/// After a power cut, some file systems show old data of the disk in a block that was being written.
fn log_foreign_tail(site: &Site) -> Outcome<Service> {
    let mut member = stopped_with(site, 20)?;
    let (log, foreign) = (Image::log(&member.wal_dir())?, b"text of a deleted file\n".repeat(100));
    log.overwrite(log.log_end(), &foreign)?;
    member.start()?;
    let service = service(&mut member, 20)?;
    Ok(if is_kept(&member.wal_dir(), &foreign)? { service } else { Service::Wrong })
}

/// All members lose power during a large write, of which only the first sector does not reach the disk.
fn torn_write_everywhere(site: &Site) -> Outcome<Service> {
    let mut members = cluster::<3>(site, &[])?;
    fill(&members[0], 0..10)?;
    members.iter_mut().for_each(|member| member.kill());
    let before = members
        .iter()
        .map(|member| Ok((Image::database(&member.data_dir)?, Image::log(&member.wal_dir())?.log_end())));
    let before = before.collect::<Outcome<Vec<_>>>()?;
    // The records of a second run stand for the write.
    start_all(&mut members)?;
    fill(&members[0], 10..30)?;
    members.iter_mut().try_for_each(Member::wait_for_write)?;
    members.iter_mut().for_each(|member| member.kill());
    for (member, (database, end)) in members.iter().zip(before) {
        fs::write(&database.path, &database.bytes)?;
        Image::log(&member.wal_dir())?.overwrite(end, &SECTOR[end % SECTOR.len()..])?;
    }
    if start_all(&mut members).is_err() {
        return Ok(Service::Refused);
    }
    let mut worst = Service::Right;
    for member in &mut members {
        worst = worst.min(service(member, 10)?);
        if site.is_kelson() {
            member.wait_for_lines(1, &["cut a torn record", ".broken", "last-cut-index"])?;
        }
    }
    Ok(worst)
}
