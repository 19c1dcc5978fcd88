//! Damaged files and power cuts. A member must serve every acknowledged key or refuse to start, and destroy nothing.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::failure::{Outcome, fail};

use crate::beside_etcd::{Service, compare};
use crate::evidence::expect_parts;
use crate::member::{Member, WAIT, cluster, start_all};
use crate::{Scenario, Site, gateway};

pub const SCENARIOS: &[Scenario] = &[
    ("branch-sector", |site| compare(site, Service::Right, branch_sector)),
    ("freelist-sector", |site| compare(site, Service::Right, freelist_sector)),
    ("log-hole", |site| compare(site, Service::Refused, |site| log_hole(site, DatabaseFile::Current))),
    ("log-hole-old-file", |site| compare(site, Service::Refused, |site| log_hole(site, DatabaseFile::Old))),
    ("log-foreign-tail", |site| compare(site, Service::Right, log_foreign_tail)),
    ("torn-write-everywhere", |site| compare(site, Service::Right, torn_write_everywhere)),
];

const SECTOR: [u8; 512] = [0; 512];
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
        let body = r#"{"key":"AA==","range_end":"AA==","serializable":true}"#;
        let answer = gateway::post(member.client_url, "range", body).unwrap_or_default();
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

/// A member's file, for finding and overwriting its structures.
struct Image {
    path: PathBuf,
    bytes: Vec<u8>,
}

impl Image {
    fn read(path: PathBuf) -> Outcome<Image> {
        Ok(Image { bytes: fs::read(&path)?, path })
    }

    fn database(member: &Member) -> Outcome<Image> {
        Image::read(member.data_dir.join("member/snap/db"))
    }

    /// Reads the first megabyte of the log, which holds all its records.
    fn log(member: &Member) -> Outcome<Image> {
        let (path, mut bytes) = (member.data_dir.join("member/wal").join(FIRST_SEGMENT), vec![0; 1 << 20]);
        fs::File::open(&path)?.read_exact_at(&mut bytes, 0)?;
        Ok(Image { path, bytes })
    }

    fn number(&self, at: usize, len: usize) -> usize {
        self.bytes[at..at + len].iter().rev().fold(0, |sum, byte| sum << 8 | usize::from(*byte))
    }

    fn overwrite(&self, at: usize, bytes: &[u8]) -> Outcome {
        Ok(fs::OpenOptions::new().write(true).open(&self.path)?.write_all_at(bytes, at as u64)?)
    }

    fn page_size(&self) -> usize {
        self.number(24, 4)
    }

    /// Returns the field at `at` of the newer meta page.
    fn meta(&self, at: usize) -> usize {
        let second = self.page_size();
        self.number(at + if self.number(64, 8) > self.number(second + 64, 8) { 0 } else { second }, 8)
    }

    /// Returns the offsets of the elements of a page.
    fn elements(&self, page: usize) -> Vec<usize> {
        let start = page * self.page_size();
        (1..=self.number(start + 10, 2)).map(|index| start + 16 * index).collect()
    }

    fn root_of_keys(&self) -> Outcome<usize> {
        let mut names = self.elements(self.meta(32)).into_iter().map(|at| at + self.number(at + 4, 4));
        match names.find(|at| self.bytes[*at..].starts_with(b"key")) {
            Some(name) => Ok(self.number(name + 3, 8)),
            None => fail("the file has no bucket \"key\""),
        }
    }

    /// Returns the offsets of the log's records, followed by the log's end.
    fn records(&self) -> Vec<usize> {
        let next = |at: &usize| Some(self.number(*at, 7)).filter(|len| *len > 0).map(|len| at + 8 + len);
        std::iter::successors(Some(0), |at| next(at).map(|end| end.next_multiple_of(8))).collect()
    }

    fn log_end(&self) -> usize {
        self.records().last().copied().unwrap_or_default()
    }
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
    let file = Image::database(&member)?;
    let root = file.root_of_keys()?;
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
    member.start()?;
    let service = service(&mut member, 200)?;
    if site.is_kelson() {
        member.wait_for_log("corrected damaged data")?;
    }
    Ok(service)
}

/// Kelson stores the list of free pages when it stops. etcd never does, so it cannot lose that list.
fn freelist_sector(site: &Site) -> Outcome<Service> {
    let mut member = stopped_with(site, 20)?;
    if site.is_kelson() {
        let file = Image::database(&member)?;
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
    let old = Image::database(&member)?;
    member.serve()?;
    fill(&member, 10..60)?;
    member.terminate()?;
    if database == DatabaseFile::Old {
        fs::write(&old.path, &old.bytes)?;
    }
    let log = Image::log(&member)?;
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
        member.exits(&[&format!("{FIRST_SEGMENT} is damaged at byte {hole}"), "no torn write"])?;
    } else {
        return Ok(Service::Wrong);
    }
    member.kill();
    let is_kept = is_kept(&member.data_dir.join("member/wal"), &log.bytes[later..later + 64])?;
    Ok(if is_kept { Service::Refused } else { Service::Wrong })
}

/// After a power cut, some file systems show old data of the disk in a block that was being written.
fn log_foreign_tail(site: &Site) -> Outcome<Service> {
    let mut member = stopped_with(site, 20)?;
    let (log, foreign) = (Image::log(&member)?, b"text of a deleted file\n".repeat(100));
    log.overwrite(log.log_end(), &foreign)?;
    member.start()?;
    let service = service(&mut member, 20)?;
    Ok(if is_kept(&member.data_dir.join("member/wal"), &foreign)? { service } else { Service::Wrong })
}

/// All members lose power during a large write, of which only the first sector does not reach the disk.
fn torn_write_everywhere(site: &Site) -> Outcome<Service> {
    let mut members = cluster::<3>(site, &[])?;
    fill(&members[0], 0..10)?;
    members.iter_mut().for_each(|member| member.kill());
    let before = members.iter().map(|member| Ok((Image::database(member)?, Image::log(member)?.log_end())));
    let before = before.collect::<Outcome<Vec<_>>>()?;
    // The records of a second run stand for the write.
    start_all(&mut members)?;
    fill(&members[0], 10..30)?;
    members.iter_mut().try_for_each(Member::wait_for_write)?;
    members.iter_mut().for_each(|member| member.kill());
    for (member, (database, end)) in members.iter().zip(before) {
        fs::write(&database.path, &database.bytes)?;
        Image::log(member)?.overwrite(end, &SECTOR[end % SECTOR.len()..])?;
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
