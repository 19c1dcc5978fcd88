//! Scheduled snapshots that cannot be used, and retention.

use std::collections::BTreeSet;
use std::fs;
use std::thread::sleep;
use std::time::Duration;

use jiff::Timestamp;
use support::failure::{OrFail, Outcome, ensure};
use support::member::Member;
use support::s3::{Fault, Kind};

use crate::Scenario;
use crate::client::{State, list, number};
use crate::folder::{Folder, SLOW_WAIT, damage, to_revision};
use crate::site::{self, Site};
use crate::snapshot;

pub const SCENARIOS: &[Scenario] = &[
    ("archive-retention", archive_retention),
    ("snapshot-retention", snapshot_retention),
    ("unusable-snapshots", unusable_snapshots),
];

/// Begins the name of each scheduled snapshot.
const SERIES: &str = "etcd-snapshot-";
const SHA256_BYTES: usize = 32;

/// Snapshots are named by the second.
pub fn wait_for_next_second() {
    sleep(
        Duration::from_secs(1)
            - Duration::from_nanos(Timestamp::now().subsec_nanosecond().unsigned_abs().into()),
    );
}

/// Defines a member that takes a snapshot every second, and has no archive.
fn scheduled(folder: &Folder, name: &str, kept: usize) -> Outcome<Member> {
    let mut member = folder.member(name)?;
    member.variable("ETCD_ARCHIVE", "off").variable("ETCD_SNAPSHOT_SCHEDULE_CRON", "@every 1s");
    member.variable("ETCD_SNAPSHOT_RETENTION", kept.to_string());
    Ok(member)
}

/// Returns the names and revisions of the snapshots that `archive ls` shows.
pub fn listed(folder: &Folder) -> Outcome<Vec<(String, i64)>> {
    let shown = folder.archive(&["ls", "-w", "json"])?.json()?;
    let snapshots = list(&shown["snapshots"]).iter();
    Ok(snapshots
        .map(|it| (it["name"].as_str().unwrap_or_default().to_owned(), number(&it["revision"])))
        .collect())
}

/// Waits until `count` snapshots of `state` are stored, and returns their names.
pub fn wait_for_snapshots(folder: &Folder, state: &State, count: usize) -> Outcome<Vec<String>> {
    SLOW_WAIT.until(&format!("{count} snapshots of revision {}", state.revision), || {
        let names = listed(folder)?.into_iter().filter(|it| it.1 == state.revision).map(|it| it.0);
        Ok(Some(names.collect::<Vec<_>>()).filter(|names| names.len() >= count))
    })
}

/// A broken upload leaves no snapshot. One that is cut off, empty, without its hash or altered later is never restored.
fn unusable_snapshots(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Garage)?;
    let mut member = scheduled(&folder, "a", 100)?;
    folder.relay.set(Some(Fault::CutUploads { every: 1 }))?;
    let state = site::start(&mut member)?.put_some("keys", 20)?;
    member.wait_until("a failed upload is counted", |member| {
        member.metric("kelson_snapshot_failures_total", &["remote"]).is_ok_and(|count| count > 0.0)
    })?;
    ensure!(folder.files("")?.is_empty(), "broken uploads have left {:?}", folder.files("")?);
    folder.relay.set(None)?;
    wait_for_snapshots(&folder, &state, 2)?;
    member.terminate()?;

    // The file in the bucket is an ordinary snapshot.
    let newest = wait_for_snapshots(&folder, &state, 2)?.pop().or_fail("no snapshot")?;
    let (whole, copy) = (folder.bucket.get(&folder.key(&newest))?, site.dir.join("copy.db"));
    fs::write(&copy, &whole)?;
    snapshot::take_state(site, &copy)?.must_equal(&state)?;

    let mut altered = whole.clone();
    damage(&mut altered);
    let [empty, cut_off, hashless] =
        [0, whole.len() / 2, whole.len() - SHA256_BYTES].map(|len| &whole[..len]);
    for content in [empty, cut_off, hashless, &altered] {
        folder.bucket.put(&folder.key(&newest), content)?;
        folder.refused_export(&["--snapshot", &newest])?.says(&newest)?;
        if content.len() != whole.len() {
            folder.archive(&["ls"])?.succeeded()?.says("damaged")?;
        }
        // Without a name, an older snapshot takes its place, and the user is told.
        let (ran, file) = folder.try_export(&[])?;
        ran.succeeded()?.says(&newest)?;
        snapshot::take_state(site, &file)?.must_equal(&state)?;
    }
    Ok(())
}

/// Retention deletes the cluster's own old snapshots: not those of a neighbour, of its former life, or of other tools.
fn snapshot_retention(site: &Site) -> Outcome {
    const KEPT: usize = 2;
    let folder = site.folder(Kind::Minio)?;
    for name in ["etcd-snapshot-a-1500000000", "etcd-snapshot-a-1500000001.zip", "notes.txt"] {
        folder.bucket.put(&folder.key(name), b"another tool's")?;
    }
    let (mut member, mut neighbour) = (scheduled(&folder, "a", KEPT)?, scheduled(&folder, "b", KEPT)?);
    let (first_life, beside) = (
        site::start(&mut member)?.put_some("first", 30)?,
        site::start(&mut neighbour)?.put_some("beside", 20)?,
    );
    [&first_life, &beside].iter().try_for_each(|state| wait_for_snapshots(&folder, state, KEPT).map(drop))?;
    neighbour.terminate()?;
    member.terminate()?;
    member.wipe()?;
    let others = folder.files("")?;

    // The rebuilt cluster has the same address, and so the same id.
    site::start(&mut member)?.put_some("second", 3)?;
    let mut seen = BTreeSet::new();
    SLOW_WAIT.until_true("only the newest snapshots of the rebuilt cluster stay", || {
        let mut own = folder.files("")?;
        let lost: Vec<_> = others.iter().filter(|name| !own.contains(name)).collect();
        ensure!(lost.is_empty(), "retention has deleted {lost:?}");
        own.retain(|name| !others.contains(name));
        seen.extend(own.clone());
        let local = local_snapshots(&member);
        Ok(seen.len() > KEPT + 1
            && own.len() == KEPT
            && seen.iter().rev().take(KEPT).rev().eq(&own)
            && local == KEPT)
    })?;
    folder.refused_export(&[])?.says("--timeline")?;
    let names = wait_for_snapshots(&folder, &first_life, KEPT)?;
    folder.must_restore(&["--snapshot", &names[0]], &first_life)
}

/// Counts the snapshots in the default of `--snapshot-dir`.
fn local_snapshots(member: &Member) -> usize {
    // The first snapshot creates the directory.
    let files = fs::read_dir(member.data_dir.join("snapshots")).into_iter().flatten().flatten();
    files.filter(|file| file.file_name().display().to_string().starts_with(SERIES)).count()
}

/// The archive of a running cluster shrinks. That of its former life stays whole, until `prune` deletes exactly that.
fn archive_retention(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Garage)?;
    let (mut member, mut neighbour) = (folder.member("a")?, folder.member("b")?);
    member.variable("ETCD_ARCHIVE_RETENTION", "2s");
    let (first_life, beside) = (
        site::start(&mut member)?.put_some("first", 30)?,
        site::start(&mut neighbour)?.put_some("beside", 10)?,
    );
    let timeline_at = |state: &State| folder.wait_for("a timeline", |it| it.last_revision == state.revision);
    let (old, next_door) = (timeline_at(&first_life)?, timeline_at(&beside)?);
    member.terminate()?;
    member.wipe()?;
    let old_files = folder.files(&old.name)?;

    let client = site::start(&mut member)?;
    let young = folder.wait_for("a third timeline", |it| it.name != old.name && it.name != next_door.name)?;
    let young_files = folder.files(&young.name)?;
    // That much log is followed by a new base.
    client.put_noise("large", 2 << 20)?;
    let newest = client.put_some("second", 40)?;
    folder.wait_for("a second base", |it| it.name == young.name && it.bases == 2)?;
    folder.wait_until_archived(newest.revision)?;
    // The first base is older than the retention, but still the newest verified one.
    let later = Timestamp::now() + Duration::from_secs(5);
    folder.wait_for("retention runs again", |it| it.name == young.name && it.last_time > later)?;
    folder.export(&[&young.flag(), &to_revision(young.first_revision)])?;
    folder.archive(&["verify", &young.flag()])?.succeeded()?;
    SLOW_WAIT.until_true("the first base and its log expire", || {
        let files = folder.files(&young.name)?;
        Ok(!young_files.iter().any(|name| files.contains(name) && !name.contains("/proofs/")))
    })?;
    ensure!(folder.files(&old.name)? == old_files, "the files of the former life have changed");
    folder.refused_export(&[&young.flag(), &to_revision(young.first_revision)])?.says("before")?;
    folder.refused_export(&[])?.says("--timeline")?.says(&old.name)?;
    for (timeline, state) in [(&old, &first_life), (&next_door, &beside), (&young, &newest)] {
        folder.must_restore(&[&timeline.flag()], state)?;
    }

    let (foreign, neighbours) = (format!("archive/{}/notes.txt", old.name), folder.files(&next_door.name)?);
    folder.bucket.put(&folder.key(&foreign), b"another tool's")?;
    folder.archive(&["prune", &next_door.flag(), "--yes"])?.failed()?.says("still being written")?;
    folder.archive(&["prune", &old.flag(), "--yes", "--force"])?.succeeded()?;
    let (left, all) = (folder.files(&format!("archive/{}", old.name))?, folder.files("")?);
    ensure!(left == [foreign], "prune has left {left:?}");
    ensure!(neighbours.iter().all(|name| all.contains(name)), "the neighbour has lost files");
    Ok(())
}
