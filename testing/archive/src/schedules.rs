//! Scheduled snapshots in a cluster and across a restart, and the same by hand on Go's etcd.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;
use support::cluster;
use support::failure::{OrFail, Outcome, ensure};
use support::member::Member;
use support::s3::{Fault, Kind, Relay};

use crate::Scenario;
use crate::client::{Client, list, number};
use crate::files::{IDENTITY, RECIPIENT};
use crate::folder::{Folder, SLOW_WAIT};
use crate::site::{self, Site};
use crate::snapshot;

pub const SCENARIOS: &[Scenario] = &[
    ("snapshots-in-a-cluster", in_a_cluster),
    ("snapshot-after-restart", after_restart),
    ("snapshots-by-hand", by_hand),
];

const KEPT: usize = 2;

/// Returns what `snapshot ls` shows in the bucket, or in a member's directory.
fn listed(folder: &Folder, member: Option<&Member>) -> Outcome<Vec<Value>> {
    let dir = member.map(|member| format!("--snapshot-dir={}/snapshots", member.data_dir.display()));
    let mut words = vec!["snapshot", "ls", "-w", "json"];
    words.extend(dir.iter().flat_map(|dir| [dir, "--s3=false"]));
    Ok(list(&folder.etcdctl(&words)?.json()?).to_vec())
}

fn distinct(snapshots: &[Value], field: &str) -> BTreeSet<String> {
    snapshots.iter().map(|it| it[field].as_str().unwrap_or_default().to_owned()).collect()
}

/// Waits until the place holds exactly the retention's number of slots, all at `revision`.
fn wait_for_turnover(folder: &Folder, member: Option<&Member>, revision: i64) -> Outcome<Vec<Value>> {
    SLOW_WAIT.until(&format!("{KEPT} slots at revision {revision}"), || {
        let found = listed(folder, member)?;
        let is_done = distinct(&found, "time").len() == KEPT
            && found.iter().all(|it| number(&it["revision"]) == revision);
        Ok(is_done.then_some(found))
    })
}

fn has_condition(member: &Member) -> bool {
    member.metric("kelson_condition", &["Snapshots"]).is_ok_and(|value| value > 0.0)
}

/// Each member keeps its own snapshots, whatever the bucket does. Any one that reaches the bucket fills it.
fn in_a_cluster(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Garage)?;
    let (mut members, mut relays) = (Vec::new(), Vec::new());
    for name in ["cp-1", "cp-2", "cp-3"] {
        let relay = Relay::start(folder.bucket.endpoint)?;
        relay.set(Some(Fault::Hang))?;
        let mut member = folder.member_through(name, &relay)?;
        member
            .variable("ETCD_SNAPSHOT_SCHEDULE_CRON", "*/2 * * * * *")
            .variable("ETCD_SNAPSHOT_COMPRESS", "true");
        member.variable("ETCD_SNAPSHOT_RETENTION", KEPT.to_string());
        members.push(member);
        relays.push(relay);
    }
    cluster::start(&mut members)?;
    let client = Client::of(&members);
    let revision = client.put_some("no bucket", 3)?.revision;
    members.iter().try_for_each(|member| wait_for_turnover(&folder, Some(member), revision).map(drop))?;

    relays[2].set(None)?;
    let stored = wait_for_turnover(&folder, None, client.put_some("one reaches it", 3)?.revision)?;
    ensure!(distinct(&stored, "member") == ["cp_3".to_owned()].into(), "uploaded: {stored:?}");

    relays.iter().try_for_each(|relay| relay.set(None))?;
    let state = client.put_some("all reach it", 3)?;
    SLOW_WAIT.until_true("one upload a slot", || {
        Ok(wait_for_turnover(&folder, None, state.revision)?.len() == KEPT)
    })?;
    let timelines: BTreeSet<String> = folder.timelines()?.into_iter().map(|timeline| timeline.name).collect();
    for member in members.iter().map(Some).chain([None]) {
        let found = wait_for_turnover(&folder, member, state.revision)?;
        ensure!(distinct(&found, "timeline") == timelines, "the archive has {timelines:?}: {found:?}");
    }

    // A member that is cut off from its cluster keeps the snapshots that it has.
    members[0].kill();
    members[1].kill();
    members[2].wait_until("the leader is lost", |it| {
        it.metric("etcd_server_has_leader", &[]).is_ok_and(|it| it == 0.0)
    })?;
    let next =
        |member: &Member| member.metric("kelson_snapshot_next_timestamp_seconds", &[]).unwrap_or_default();
    let mut kept = Vec::new();
    for _ in 0..2 {
        let before = next(&members[2]);
        members[2].wait_until("another slot", |member| next(member) > before + 2.0)?;
        kept.push(listed(&folder, Some(&members[2]))?);
    }
    ensure!(kept[0] == kept[1], "snapshots without a quorum: {kept:?}");
    let newest = listed(&folder, None)?.pop().or_fail("no snapshot")?;
    folder.must_restore(&["--snapshot", newest["file"].as_str().unwrap_or_default()], &state)
}

/// A failed upload is a condition. It is made up for after a crash, with the same snapshot, and encrypted.
fn after_restart(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Minio)?;
    let mut member = folder.member("a")?;
    member.variable("ETCD_ARCHIVE", "off").variable("ETCD_SNAPSHOT_SCHEDULE_CRON", "@every 100000h");
    member.variable("ETCD_ARCHIVE_RECIPIENT", RECIPIENT);
    folder.relay.set(Some(Fault::CutUploads { every: 1 }))?;
    let empty = site::start(&mut member)?.state()?;
    member.wait_until("the failed upload is a condition", has_condition)?;
    Client::of([&member]).put_some("later", 3)?;
    member.kill();

    let dir = member.data_dir.join("snapshots");
    let upload = fs::read_dir(&dir)?
        .flatten()
        .map(|it| it.path())
        .find(|it| it.is_dir())
        .or_fail("nothing is pending")?;
    let half_written = upload.display().to_string().replace("-upload", "-copy.unfinished");
    fs::write(half_written, "left by the crash")?;
    site::start(&mut member)?;
    member.wait_until("the condition is back", has_condition)?;
    folder.relay.set(None)?;
    member.wait_until("the condition ends", |member| !has_condition(member))?;

    let (stored, local) = (folder.files("")?, listed(&folder, Some(&member))?);
    ensure!(stored.len() == 1 && stored[0].ends_with(".db.age"), "the bucket holds {stored:?}");
    ensure!(local.len() == 1 && local[0]["encrypted"] == false, "the member holds {local:?}");
    ensure!(fs::read_dir(&dir)?.count() == 1, "unfinished files are left in {}", dir.display());
    fs::write(site.dir.join("identity"), IDENTITY)?;
    folder.must_restore(&["--snapshot", &stored[0], "--archive-identity=identity"], &empty)
}

fn by_hand(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Garage)?;
    let mut member = site.go_member("go")?;
    let endpoint = format!("--endpoints={}", member.client_url);
    let snapshot = |words: &[&str]| folder.etcdctl(&[&[&endpoint, "snapshot"], words].concat());
    let lost = site::start(&mut member)?.put_some("lost", 20)?;

    snapshot(&["save", "plain.db"])?.succeeded()?;
    snapshot(&["save", "plain.db", "--s3-bucket=other"])?.failed()?.says("--s3-bucket")?;
    snapshot(&["save", "--s3=false"])?.failed()?.says("expects one argument <filename>")?;
    ensure!(folder.files("")?.is_empty(), "a named file has gone to the bucket");
    snapshot(&["save", "--snapshot-compress", "--snapshot-dir=local"])?
        .succeeded()?
        .says("local/on-demand-go-")?;
    snapshot(&["save"])?.succeeded()?.says("s3://")?;
    let old = listed(&folder, None)?;
    let timeline = old[0]["timeline"].as_str().unwrap_or_default();
    snapshot(&["prune", "--delete-timeline", timeline])?.failed()?.says("no snapshot of a later timeline")?;

    member.terminate()?;
    member.wipe()?;
    let client = site::start(&mut member)?;
    snapshot(&["prune", "--snapshot-retention=1"])?.succeeded()?.says("keeps 2 of 2")?;
    snapshot(&["save", "--snapshot-name=other"])?.succeeded()?;
    client.put_some("overtaking", 30)?;
    (0..3).try_for_each(|_| snapshot(&["save"])?.succeeded().map(drop))?;
    snapshot(&["prune", "--snapshot-retention=2", "--dry-run"])?.succeeded()?.says("Would delete")?;
    snapshot(&["prune", "--snapshot-retention=2"])?.succeeded()?.says("keeps 5 of 6")?;
    ensure!(listed(&folder, None)?[..2] == old, "the lost cluster's snapshots have changed");

    let file = site.dir.join("download.db");
    fs::write(&file, folder.bucket.get(&folder.key(old[1]["file"].as_str().unwrap_or_default()))?)?;
    snapshot::take_state(site, &file)?.must_equal(&lost)?;
    snapshot(&["prune", "--delete-timeline", timeline])?.succeeded()?.says("keeps 3 of 5").map(drop)
}
