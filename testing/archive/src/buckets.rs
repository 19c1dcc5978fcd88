//! Buckets that fail, are slow, speak a dialect, or want new credentials.

use std::fs;
use std::path::Path;

use serde_json::json;
use support::failure::{During, Outcome, ensure};
use support::member::{Member, WAIT};
use support::s3::{Fault, Kind};

use crate::Scenario;
use crate::client::{Client, encode, list};
use crate::folder::{Folder, to_time};
use crate::site::{self, Site};
use crate::writers::must_name_gap;

pub const SCENARIOS: &[Scenario] = &[
    ("growing-database", growing_database),
    ("full-backlog", full_backlog),
    ("failing-bucket", failing_bucket),
    ("expiring-credentials", expiring_credentials),
    ("dialects", dialects),
];

const BEHIND: &str = "archive is behind";
const MIB: usize = 1 << 20;

/// The member serves and restarts while the bucket refuses or hangs, and the archive catches up without a gap.
fn failing_bucket(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Garage)?;
    let mut member = folder.member("a")?;
    // A request that waited for the hanging bucket would exceed the client's time limit.
    member.variable("ETCD_S3_TIMEOUT", "10m");
    let client = site::start(&mut member)?;
    folder.wait_until_archived(client.put_some("before", 3)?.revision)?;

    folder.relay.set(Some(Fault::Refuse))?;
    let refused = client.put_some("refused", 5)?;
    let while_refused = jiff::Timestamp::now() + crate::folder::INTERVAL;
    member.wait_for_log(BEHIND)?;
    member.wait_for_log("Writes go on; ")?;
    member.wait_for_log("left before a gap")?;
    folder.etcdctl(&[&endpoint(&member), "endpoint", "status"])?.succeeded()?.says(BEHIND)?;
    member.wait_until("the lag shows", |it| {
        it.metric("kelson_archive_lag_seconds", &[]).is_ok_and(|lag| lag >= 2.0)
    })?;
    must_serve(&member, &client, "while the bucket refuses")?;

    folder.relay.set(Some(Fault::Hang))?;
    must_serve(&member, &client, "while the bucket hangs")?;
    ensure!(member.terminate()?.code().is_none_or(|code| code == 0), "the member failed while it stopped");
    let client = site::start(&mut member)?;
    must_serve(&member, &client, "after a start while the bucket hangs")?;

    folder.relay.set(None)?;
    let newest = client.state()?;
    must_have_no_gap(&folder, newest.revision)?;
    ensure!(member.metric("kelson_archive_gaps_total", &[])? == 0.0, "the metric counts a gap");
    WAIT.until_ok(|| folder.etcdctl(&[&endpoint(&member), "endpoint", "status"])?.omits(BEHIND))?;
    folder.must_restore(&[], &newest)?;
    // The times of writes survive the outage and the restart.
    folder.must_restore(&[&to_time(while_refused)], &refused)
}

fn must_serve(member: &Member, client: &Client, when: &str) -> Outcome {
    for number in 0..20 {
        client.put(&format!("{when}/{number}"), "value").during(when)?;
    }
    ["/health", "/readyz", "/livez"]
        .iter()
        .try_for_each(|path| member.http("GET", path, "")?.success().map(drop))?;
    let alarms = client.call("maintenance/alarm", &json!({}))?;
    ensure!(list(&alarms["alarms"]).is_empty(), "an alarm was raised {when}: {alarms}");
    Ok(())
}

fn must_have_no_gap(folder: &Folder, revision: i64) -> Outcome {
    let timeline = folder.wait_until_archived(revision)?;
    ensure!(
        timeline.gaps == 0 && folder.timelines()?.len() == 1,
        "a gap:\n{}",
        folder.archive(&["ls"])?.text
    );
    Ok(())
}

pub fn endpoint(member: &Member) -> String {
    format!("--endpoints={}", member.client_url)
}

/// The log is kept beyond `--max-wals` while the backlog allows. Beyond that the disk is spared, and `ls` names the gap.
fn full_backlog(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Garage)?;
    let mut member = folder.member("a")?;
    // The backlog holds one segment of the log.
    member.variable("ETCD_ARCHIVE_BACKLOG", "64MiB").flag("--max-wals=1").flag("--snapshot-count=5");
    member.flag("--snapshot-catchup-entries=5");
    // A member keeps no backlog on a disk that is less than 15 % free, as the test's disk may be.
    let memory = tempfile::tempdir_in("/dev/shm")?;
    let wal = &memory.path().join("wal");
    member.flag(format!("--wal-dir={}", wal.display()));
    let client = site::start(&mut member)?;
    folder.wait_until_archived(client.put_some("before", 3)?.revision)?;

    folder.relay.set(Some(Fault::Refuse))?;
    fill_segment(wal, &client)?;
    let kept = client.put_some("kept", 10)?;
    folder.relay.set(None)?;
    must_have_no_gap(&folder, kept.revision)?;

    // Until the writer has failed again, it may still cut a piece with the next writes.
    let status = || folder.etcdctl(&[&endpoint(&member), "endpoint", "status"]);
    WAIT.until_ok(|| status()?.omits(BEHIND))?;
    folder.relay.set(Some(Fault::Refuse))?;
    WAIT.until_ok(|| status()?.says(BEHIND))?;
    let needed = segments(wal)?.pop();
    let lost = client.put_some("lost", 3)?;
    (0..2).try_for_each(|_| fill_segment(wal, &client))?;
    let newest = client.put_some("after", 10)?;
    WAIT.until_true("the oldest segment is purged", || Ok(segments(wal)?.first() > needed.as_ref()))?;
    folder.relay.set(None)?;
    must_name_gap(&folder, &member, &kept, &lost, &newest)
}

/// Grows the log until it begins a segment. The database stays small, because the large put is never executed.
fn fill_segment(wal: &Path, client: &Client) -> Outcome {
    let (key, value) = (encode("filler"), "AAAA".repeat(MIB / 3));
    let request = format!(r#"{{"failure":[{{"request_put":{{"key":"{key}","value":"{value}"}}}}]}}"#);
    let last = segments(wal)?.pop();
    while segments(wal)?.pop() == last {
        client.send("kv/txn", &request)?;
    }
    Ok(())
}

fn segments(wal: &Path) -> Outcome<Vec<String>> {
    let files = fs::read_dir(wal)?.flatten();
    let mut names: Vec<_> = files.map(|file| file.file_name().display().to_string()).collect();
    names.retain(|name| name.ends_with(".wal"));
    names.sort();
    Ok(names)
}

/// An upload may take longer than `--s3-timeout`, and resumes after the member was killed.
fn growing_database(site: &Site) -> Outcome {
    /// Three parts of an upload and the start of a fourth.
    const SIZE_BYTES: usize = 25 * MIB;
    /// A part then takes 2 s, and the whole upload more than 6 s.
    const SLOW: Fault = Fault::Slow { bytes_per_sec: 4 << 20 };
    let (slow, broken) = (site.folder(Kind::Garage)?, site.folder(Kind::Minio)?);
    let mut member = Member::new("a", &site.ours, &site.dir)?;
    let client = site::start(&mut member)?;
    client.put_noise("large", SIZE_BYTES)?;
    let state = client.state()?;

    member.variables = slow.member("a")?.variables;
    member.variable("ETCD_S3_TIMEOUT", "5s");
    slow.relay.set(Some(SLOW))?;
    site::start(&mut member)?;
    slow.wait_until_archived(state.revision)?;
    slow.must_restore(&[], &state)?;

    member.variables = broken.member("a")?.variables;
    broken.relay.set(Some(SLOW))?;
    site::start(&mut member)?;
    member.wait_until("two parts are sent", |_| broken.relay.sent_bytes() > 17 * MIB as u64)?;
    member.kill();
    let sent_bytes = broken.relay.sent_bytes();
    broken.relay.set(None)?;
    site::start(&mut member)?;
    broken.wait_until_archived(state.revision)?;
    let resent_bytes = broken.relay.sent_bytes() - sent_bytes;
    ensure!(
        resent_bytes < SIZE_BYTES as u64,
        "the upload began again: {resent_bytes} bytes after the restart"
    );
    ensure!(broken.bucket.unfinished_uploads(&broken.key(""))? == 0, "parts of an upload were left behind");
    broken.must_restore(&[], &state)
}

/// The keys in the credentials file stop working, and are renewed. The log names the refusal, but no secret.
fn expiring_credentials(site: &Site) -> Outcome {
    const EXPIRED: &str = "a-secret-that-has-expired";
    let folder = site.folder(Kind::Minio)?;
    let file = site.dir.join("credentials");
    let issue = |secret: &str| {
        let (key, new) = (&folder.bucket.access_key, file.with_extension("new"));
        fs::write(&new, format!("[default]\naws_access_key_id = {key}\naws_secret_access_key = {secret}\n"))?;
        fs::rename(new, &file)
    };
    issue(&folder.bucket.secret_key)?;
    let mut member = folder.member("a")?;
    member.variables.retain(|(name, _)| name != "AWS_ACCESS_KEY_ID" && name != "AWS_SECRET_ACCESS_KEY");
    member.variable("AWS_SHARED_CREDENTIALS_FILE", &file);
    let client = site::start(&mut member)?;
    folder.wait_until_archived(client.put_some("before", 3)?.revision)?;

    issue(EXPIRED)?;
    let newest = client.put_some("meanwhile", 3)?;
    member.wait_for_log("403 SignatureDoesNotMatch")?;
    issue(&folder.bucket.secret_key)?;
    must_have_no_gap(&folder, newest.revision)?;
    let shown = member.log() + &member.http("GET", "/debug/vars", "")?.text();
    ensure!(
        !shown.contains(EXPIRED) && !shown.contains(&folder.bucket.secret_key),
        "a secret is shown:\n{shown}"
    );
    folder.must_restore(&[], &newest)
}

/// Both servers work with a folder whose name needs escaping, also for snapshots of Go's etcd. Mistakes are named.
fn dialects(site: &Site) -> Outcome {
    let mut stock = site.go_member("stock")?;
    let stock_state = site::start(&mut stock)?.put_some("stock", 3)?;
    for server in Kind::ALL {
        let folder = site.folder_named(server, "dialects/eu 1+ü&=")?;
        let mut member = folder.member(server.name())?;
        let state = site::start(&mut member)?.put_some("ours", 3)?;
        folder.wait_until_archived(state.revision)?;
        folder.must_restore(&[], &state)?;
        drop(member);

        let (stock, bucket) = (endpoint(&stock), format!("--s3-bucket={}", folder.bucket.name));
        for _ in 0..2 {
            folder.etcdctl(&[&stock, "snapshot", "save", &bucket])?.succeeded()?;
            crate::snapshots::wait_for_next_second();
        }
        let saved = folder.files("on-demand")?;
        folder.etcdctl(&[&stock, "snapshot", "prune", &bucket, "--snapshot-retention=1"])?.succeeded()?;
        let kept = folder.files("on-demand")?;
        ensure!(saved.len() == 2 && kept == saved[1..], "{} kept {kept:?} of {saved:?}", server.name());
        folder.etcdctl(&["snapshot", "ls", &bucket])?.succeeded()?.says(&kept[0])?;
        folder.must_restore(&["--snapshot", &kept[0]], &stock_state)?;

        folder.archive(&["ls", "--s3-bucket=no-such-bucket"])?.failed()?.says("no-such-bucket")?;
        let wrong =
            [&*format!("--s3-access-key={}", folder.bucket.access_key), "--s3-secret-key=a-wrong-secret"];
        folder.archive(&["ls", wrong[0], wrong[1]])?.failed()?.says("403")?.omits("a-wrong-secret")?;
    }
    Ok(())
}
