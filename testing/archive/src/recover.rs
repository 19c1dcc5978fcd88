//! `etcdutl recover` takes what a damaged directory has lost from the archive.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::failure::{OrFail, Outcome, ensure};
use support::image::Image;
use support::member::Member;
use support::s3::{Fault, Kind};

use crate::Scenario;
use crate::client::State;
use crate::folder::{Folder, SLOW_WAIT};
use crate::site::{self, Site};
use crate::tool::{self, Ran};

pub const SCENARIOS: &[Scenario] = &[("recover", recover)];

type Damage = fn(&Path) -> Outcome;

const FROM_ARCHIVE: &str = "the state comes from the archive";
const NOT_USED: &str = "the archive was not used";

/// Three lives of one cluster have the same id and overlapping indexes. The first two are archived.
fn recover(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Minio)?;
    let mut member = folder.member("a")?;
    let (first_dir, first) = live(site, Some(&folder), &mut member, "first", 100)?;
    live(site, Some(&folder), &mut member, "second", 130)?;
    member.variable("ETCD_S3", "false");
    let (third_dir, third) = live(site, None, &mut member, "third", 100)?;

    let cases: [[Damage; 2]; 3] = [[punch_log, lose_database], [punch_log, zero_leaf], [lose_log, zero_leaf]];
    for damage in cases {
        let mut damaged = damaged_copy(site, &first_dir, &damage)?;
        let alone =
            run(command(site, &folder, &damaged).args(["--s3=false", "--dry-run", "-w", "json"]))?.json()?;
        let kept = alone["report"]["wholeKeys"].as_u64().or_fail("no report")?;
        ensure!(kept < first.keys.len() as u64, "the damage loses nothing: {alone}");
        run(command(site, &folder, &damaged).arg("--yes"))?.says(FROM_ARCHIVE)?.omits("key is lost")?;
        ensure!(!damaged.data_dir.join("member.from-archive").exists(), "the scratch file is left");
        site::start(&mut damaged)?.state()?.must_have_keys_of(&first)?;

        let mut unarchived = damaged_copy(site, &third_dir, &damage)?;
        run(command(site, &folder, &unarchived).arg("--yes"))?.says(NOT_USED)?;
        let keys = site::start(&mut unarchived)?.state()?.keys;
        ensure!(
            keys.keys().all(|key| third.keys.contains_key(key)),
            "another life's keys are in {:?}",
            keys.keys()
        );
    }

    folder.relay.set(Some(Fault::Refuse))?;
    let mut damaged = damaged_copy(site, &first_dir, &[lose_database])?;
    let unreachable = folder.bucket.through(&folder.relay).variables(&folder.name);
    run(command(site, &folder, &damaged).envs(unreachable).arg("--yes"))?.says(NOT_USED)?;
    site::start(&mut damaged)?.state()?.must_have_keys_of(&first)
}

/// Runs one life of the cluster. Returns its directory, which is moved away, and its last state.
fn live(
    site: &Site,
    archived_in: Option<&Folder>,
    member: &mut Member,
    name: &str,
    keys: usize,
) -> Outcome<(PathBuf, State)> {
    let known = archived_in.map(Folder::timelines).transpose()?.map_or(0, |timelines| timelines.len());
    let client = site::start(member)?;
    if let Some(folder) = archived_in {
        // The keys must come from the log's pieces, and not from the base.
        SLOW_WAIT.until_true("the first base", || Ok(folder.timelines()?.len() > known))?;
    }
    let state = client.put_some(name, keys)?;
    if let Some(folder) = archived_in {
        folder.wait_until_archived(state.revision)?;
    }
    member.terminate()?;
    let dir = site.new_path(name)?;
    fs::rename(&member.data_dir, &dir)?;
    Ok((dir, state))
}

/// Returns a member without backups, whose directory is a damaged copy of `dir`.
fn damaged_copy(site: &Site, dir: &Path, damage: &[Damage]) -> Outcome<Member> {
    let root = site.new_path("damaged")?;
    fs::create_dir(&root)?;
    let member = Member::new("a", &site.ours, &root)?;
    run(Command::new("cp").args(["-aT", "--sparse=always"]).arg(dir).arg(&member.data_dir))?;
    damage.iter().try_for_each(|damage| damage(&member.data_dir))?;
    Ok(member)
}

fn command(site: &Site, folder: &Folder, member: &Member) -> Command {
    let mut command = folder.command(&site.ours.etcdutl);
    command.args(["recover", "--data-dir"]).arg(&member.data_dir);
    command
}

fn run(command: &mut Command) -> Outcome<Ran> {
    tool::run(command)?.succeeded()
}

/// Zeroes the middle of the log.
fn punch_log(data_dir: &Path) -> Outcome {
    let log = Image::log(&data_dir.join("member/wal"))?;
    let records = log.records();
    let (start, end) = (records[records.len() / 5], records[records.len() * 3 / 4]);
    log.overwrite(start, &vec![0; end - start])
}

fn lose_log(data_dir: &Path) -> Outcome {
    fs::remove_dir_all(data_dir.join("member/wal"))?;
    Ok(fs::create_dir(data_dir.join("member/wal"))?)
}

fn lose_database(data_dir: &Path) -> Outcome {
    Ok(fs::remove_file(data_dir.join("member/snap/db"))?)
}

/// Zeroes each page that holds the value of the fiftieth key, free pages too.
fn zero_leaf(data_dir: &Path) -> Outcome {
    const VALUE: &[u8] = b"value 50 of";
    let database = Image::database(data_dir)?;
    for (number, page) in database.bytes.chunks(database.page_size()).enumerate() {
        if page.windows(VALUE.len()).any(|bytes| bytes == VALUE) {
            database.overwrite(number * page.len(), &vec![0; page.len()])?;
        }
    }
    Ok(())
}
