//! The files in the bucket: junk and damage among them, their proof, and their encryption.

use std::fs;

use support::failure::{OrFail, Outcome, ensure};
use support::member::Member;
use support::s3::Kind;

use crate::Scenario;
use crate::buckets::endpoint;
use crate::folder::{Folder, SLOW_WAIT, damage, to_revision};
use crate::site::{self, Site};
use crate::snapshots::wait_for_snapshots;

pub const SCENARIOS: &[Scenario] =
    &[("bookkeeping", bookkeeping), ("proof", proof), ("encryption", encryption)];

/// Key pairs of age that protect nothing else.
pub const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
pub const IDENTITY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const OTHER_IDENTITY: &str = "AGE-SECRET-KEY-1QURSWPC8QURSWPC8QURSWPC8QURSWPC8QURSWPC8QURSWPC8QURSKMP32K";

/// Junk and lost files stop neither the writer nor the tools, and `export` never gives a wrong state.
fn bookkeeping(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Garage)?;
    let mut member = folder.member("a")?;
    let client = site::start(&mut member)?;
    let timeline = folder.wait_for("a verification", |timeline| timeline.is_verified)?;
    let junk = put_junk(&folder, &timeline.name)?;
    let before = client.put_some("before", 3)?;
    folder.wait_until_archived(before.revision)?;

    // All that the member and the bucket know about the archive, except for bases and log, is lost.
    member.kill();
    fs::remove_dir_all(member.data_dir.join("member/archive"))?;
    for name in [folder.files("/marks/2")?, folder.files("/proofs/2")?].concat() {
        folder.bucket.delete(&folder.key(&name))?;
    }
    let known = folder.files("/log/2")?;
    let client = site::start(&mut member)?;
    let middle = client.put_some("middle", 3)?;
    folder.wait_until_archived(middle.revision)?;
    let pieces: Vec<_> = folder.files("/log/2")?.into_iter().filter(|name| !known.contains(name)).collect();
    let newest = client.put_some("newest", 3)?;
    ensure!(folder.wait_until_archived(newest.revision)?.name == timeline.name, "a new timeline has begun");
    member.terminate()?;
    folder.archive(&["ls"])?.succeeded()?.omits("\x1b")?.omits("gap")?;
    folder.must_restore(&[], &newest)?;
    let files = folder.files("")?;
    ensure!(junk.iter().all(|name| files.contains(name)), "files of others were deleted");

    // A later base would take the place of the pieces.
    for name in folder.files("/bases/2")?.iter().skip(1) {
        folder.bucket.delete(&folder.key(name))?;
    }
    pieces.iter().try_for_each(|name| folder.change(name, damage).map(drop))?;
    folder.refused_export(&[])?.says("damaged")?;
    pieces.iter().try_for_each(|name| folder.bucket.delete(&folder.key(name)))?;
    folder.archive(&["ls"])?.succeeded()?.says("gap")?;
    folder.refused_export(&[&to_revision(newest.revision)])?;
    folder.try_export(&[])?.0.says("Warning")?;
    folder.must_restore(&[&to_revision(before.revision)], &before)
}

/// Stores files of other programs in every folder of the archive, and returns their names.
fn put_junk(folder: &Folder, timeline: &str) -> Outcome<Vec<String>> {
    let inside = [
        "README",
        "log/zzz/notes",
        "log/.DS_Store",
        "bases/copy.db.zst",
        "marks/x.json",
        "proofs/ü \x1b[31m",
    ];
    let inside = inside.map(|name| format!("archive/{timeline}/{name}"));
    let outside =
        ["archive/README", "archive/old/log/1.log", "archive/99991231T000000Z-1-0000/log/x", "\x1b[2J"];
    let names: Vec<String> = inside.into_iter().chain(outside.map(str::to_owned)).collect();
    names.iter().try_for_each(|name| folder.bucket.put(&folder.key(name), b"junk"))?;
    // A web console makes such objects for folders.
    folder.bucket.put(&folder.key("archive/"), b"")?;
    Ok(names)
}

/// The proof shows in `ls`, the status and a metric. A damaged base fails it, and the member then stores a new one.
fn proof(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Minio)?;
    let mut member = folder.member("a")?;
    let client = site::start(&mut member)?;
    client.put_some("keys", 3)?;
    wait_for_status(&folder, &member, "verified at")?;
    folder.archive(&["ls"])?.succeeded()?.says("verified at")?;
    let verified = member.metric("kelson_archive_last_verified_timestamp_seconds", &[])?;
    ensure!(
        (jiff::Timestamp::now().as_second() as f64 - verified).abs() < 3600.0,
        "the metric is {verified}"
    );

    member.terminate()?;
    folder.change(&folder.files("/bases/")?.pop().or_fail("no base")?, damage)?;
    folder.refused_export(&[])?.says("damaged")?;
    folder.archive(&["verify"])?.failed()?.says("not verified")?;
    folder.archive(&["ls"])?.succeeded()?.says("not verified")?;

    let newest = site::start(&mut member)?.put_some("later", 3)?;
    member.wait_for_log("the archive has failed its verification")?;
    folder.wait_for("a new base is verified", |timeline| timeline.is_verified && timeline.bases > 1)?;
    folder.wait_until_archived(newest.revision)?;
    folder.must_restore(&[], &newest)
}

fn wait_for_status(folder: &Folder, member: &Member, words: &str) -> Outcome {
    SLOW_WAIT.until_ok(|| folder.etcdctl(&[&endpoint(member), "endpoint", "status"])?.says(words)).map(drop)
}

/// With a recipient, every file in the bucket is encrypted. Only the identity restores and verifies them.
fn encryption(site: &Site) -> Outcome {
    const NO_IDENTITY: &str = "not verified: encrypted, and no identity here";
    let folder = site.folder(Kind::Garage)?;
    fs::write(site.dir.join("identity"), IDENTITY)?;
    fs::write(site.dir.join("other"), OTHER_IDENTITY)?;
    let mut member = folder.member("a")?;
    member.variable("ETCD_ARCHIVE_RECIPIENT", RECIPIENT).variable("ETCD_SNAPSHOT_SCHEDULE_CRON", "@every 2s");
    member.variable("ETCD_SNAPSHOT_COMPRESS", "true").variable("ETCD_SNAPSHOT_RETENTION", "100");
    let state = site::start(&mut member)?.put_some("keys", 3)?;
    folder.wait_until_archived(state.revision)?;
    let snapshot = wait_for_snapshots(&folder, &state, 1)?.remove(0);
    wait_for_status(&folder, &member, NO_IDENTITY)?;
    folder.archive(&["ls"])?.succeeded()?.says(NO_IDENTITY)?;

    // A member continues a timeline that it cannot read.
    let newest = site::start(&mut member)?.put_some("later", 3)?;
    folder.wait_until_archived(newest.revision)?;
    folder.refused_export(&[])?.says("--archive-identity")?;
    folder.refused_export(&["--archive-identity=other"])?.says("identity")?;
    folder.must_restore(&["--archive-identity=identity"], &newest)?;
    folder.must_restore(&["--archive-identity=identity", "--snapshot", &snapshot], &state)?;

    member.variable("ETCD_ARCHIVE_IDENTITY", site.dir.join("identity"));
    site::start(&mut member)?;
    wait_for_status(&folder, &member, "verified at")?;
    member.terminate()?;
    for name in folder.files("")? {
        ensure!(
            folder.bucket.get(&folder.key(&name))?.starts_with(b"age-encryption.org/v1"),
            "{name} is not encrypted"
        );
    }
    Ok(())
}
