//! Runs the guides' own commands: the restore after all disks are lost, and the quick start.

use std::process::Command;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use serde_json::json;
use support::cluster;
use support::failure::{Failure, Outcome, ensure};
use support::guide::Guide;
use support::member::Member;
use support::random::Rng;
use support::s3::Kind;

use crate::Scenario;
use crate::client::{self, Client, encode, number};
use crate::folder::{Folder, INTERVAL};
use crate::site::Site;
use crate::{snapshot, tool};

pub const SCENARIOS: &[Scenario] = &[("disaster", disaster), ("quick-start", quick_start)];

const DEFAULT_INTERVAL: Duration = Duration::from_secs(10);
const OBJECT_BYTES: usize = 7680;
const OBJECTS_PER_TXN: usize = 100;
const WRITE_PAUSE: Duration = Duration::from_millis(10);

/// The goals of the long form. The second leaves 2 s for an upload.
const RESTORE_MAX: Duration = Duration::from_secs(120);
const MISSING_MAX: Duration = Duration::from_secs(12);

#[derive(clap::Args)]
#[group(id = "disaster-settings")]
pub struct Settings {
    /// For disaster: the size of the database, such as 2GiB. Also selects the default --archive, and checks the times
    #[arg(long, value_parser = parse_size)]
    size: Option<usize>,
}

fn parse_size(text: &str) -> Result<usize, String> {
    let size = |unit, shift: u32| text.strip_suffix(unit)?.parse::<usize>().ok()?.checked_mul(1 << shift);
    size("MiB", 20)
        .or_else(|| size("GiB", 30))
        .ok_or_else(|| "expected a size such as 200MiB or 2GiB".to_owned())
}

/// A put that the cluster has acknowledged.
struct Acknowledged {
    key: String,
    at: Instant,
}

fn disaster(site: &Site) -> Outcome {
    let size_bytes = site.options.disaster.size;
    let folder = site.folder(Kind::Minio)?;
    let mut members = [folder.member("a")?, folder.member("b")?, folder.member("c")?];
    for member in members.iter_mut().filter(|_| size_bytes.is_some()) {
        member.variables.retain(|(name, _)| name != "ETCD_ARCHIVE");
        member.flag("--quota-backend-bytes=8589934592");
    }
    cluster::start(&mut members)?;
    let client = Client::of(&members);
    let objects = fill(&client, size_bytes.unwrap_or(2 << 20))?;
    let filled = client.revision()?;
    let database_bytes = number(&client.call("maintenance/status", &json!({}))?["dbSize"]);
    folder.wait_until_archived(filled)?;

    let interval = size_bytes.map_or(INTERVAL, |_| DEFAULT_INTERVAL);
    let (acknowledged, lost_at) = write_until_lost(&folder, &mut members, interval)?;
    let started = Instant::now();
    restore(site, &folder, &mut members)?;
    let took = started.elapsed();

    let client = Client::of(&members);
    ensure!(count(&client, "/registry/")? == objects, "objects are missing");
    let kept = count(&client, "load/")?;
    let last_kept = acknowledged[..kept.min(acknowledged.len())].last().map(|put| put.key.as_str());
    let found = client.call("kv/range", &json!({ "key": encode(last_kept.unwrap_or("none")) }))?;
    ensure!(number(&found["count"]) == 1, "the {kept} restored puts are not the first ones");
    let missing =
        acknowledged.get(kept).map_or(Duration::ZERO, |first| lost_at.saturating_duration_since(first.at));
    site.report(format_args!(
        "{} MiB were back after {:.1} s, without the writes of the last {:.1} s",
        database_bytes >> 20,
        took.as_secs_f64(),
        missing.as_secs_f64()
    ));
    ensure!(size_bytes.is_none() || took <= RESTORE_MAX, "the goal for the restore is {RESTORE_MAX:?}");
    ensure!(size_bytes.is_none() || missing <= MISSING_MAX, "the goal for missing writes is {MISSING_MAX:?}");
    // The new cluster is backed up, too.
    folder.wait_until_archived(client.put("after", "the restore")?).map(drop)
}

/// Stores objects that compress to about a quarter. Returns their number.
fn fill(client: &Client, size_bytes: usize) -> Outcome<usize> {
    /// In base64. The pool is larger than the window of the compression.
    const POOL_LEN: usize = 32 << 20;
    const RANDOM_LEN: usize = OBJECT_BYTES / 3;
    let mut rng = Rng::new(1);
    let pool = client::noise(&mut rng, POOL_LEN.min(size_bytes));
    let text =
        encode(r#"{"f:metadata":{"f:labels":{"f:app":{}}},"f:spec":{"f:containers":{}}},  "#.repeat(80));
    // Two objects and their keys fill four pages.
    let txns = size_bytes.div_ceil(8192 * OBJECTS_PER_TXN);
    for txn in 0..txns {
        let puts = (0..OBJECTS_PER_TXN).map(|object| {
            let key = encode(format!("/registry/pods/team-{object}/pod-{txn}"));
            let random = &pool[rng.index((pool.len() - RANDOM_LEN) / 4) * 4..][..RANDOM_LEN];
            format!(r#"{{"request_put":{{"key":"{key}","value":"{random}{text}"}}}}"#)
        });
        client.send("kv/txn", &format!(r#"{{"success":[{}]}}"#, puts.collect::<Vec<_>>().join(",")))?;
    }
    Ok(txns * OBJECTS_PER_TXN)
}

fn count(client: &Client, folder: &str) -> Outcome<usize> {
    let end = format!("{}0", folder.trim_end_matches('/'));
    let found = client
        .call("kv/range", &json!({ "key": encode(folder), "range_end": encode(end), "count_only": true }))?;
    Ok(number(&found["count"]).try_into()?)
}

/// Kills all members under load, just before a piece is due, and deletes their data. Returns the puts and that time.
fn write_until_lost(
    folder: &Folder,
    members: &mut [Member],
    interval: Duration,
) -> Outcome<(Vec<Acknowledged>, Instant)> {
    let client = Client::of(&*members);
    let first = client.revision()? + 1;
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            let put = |number: u64| {
                sleep(WRITE_PAUSE);
                let key = format!("load/{number:09}");
                client.put(&key, "value").ok().map(|_| Acknowledged { key, at: Instant::now() })
            };
            (0..).map_while(put).collect()
        });
        let waited = folder.wait_until_archived(first).and_then(|_| wait_for_piece(folder));
        sleep(interval.mul_f64(0.95));
        let (was_writing, lost_at) = (!load.is_finished(), Instant::now());
        members.iter_mut().for_each(Member::kill);
        members.iter_mut().try_for_each(Member::wipe)?;
        ensure!(was_writing, "a put failed before the disks were lost");
        waited
            .and(load.join().map_err(|_| Failure("the load panicked".to_owned())))
            .map(|puts| (puts, lost_at))
    })
}

fn wait_for_piece(folder: &Folder) -> Outcome {
    let pieces = folder.files("/log/")?.len();
    support::member::WAIT
        .every(INTERVAL / 5)
        .until_true("a piece", || Ok(folder.files("/log/")?.len() > pieces))
}

/// Follows the guide. The test stands in for the copying of the file, and for systemd.
fn restore(site: &Site, folder: &Folder, members: &mut [Member]) -> Outcome {
    let guide = Guide::read("docs/restore.md")?;
    let [export, unpack, check] = guide.steps("All disks are lost")?;
    tool::run(&mut shell(site, folder, &export))?.succeeded()?;
    let initial = cluster::initial(&*members);
    let unpack = |member: &Member| {
        let mut command = shell(site, folder, &unpack);
        command
            .env("NAME", &member.name)
            .env("PEER_URL", member.peer_url.to_string())
            .env("CLUSTER", &initial);
        tool::run(command.env("TOKEN", "restore-1").env("DATA_DIR", &member.data_dir))?.succeeded().map(drop)
    };
    thread::scope(|scope| {
        let masters: Vec<_> = members.iter().map(|member| scope.spawn(|| unpack(member))).collect();
        masters
            .into_iter()
            .try_for_each(|it| it.join().map_err(|_| Failure("a restore panicked".to_owned()))?)
    })?;
    cluster::start(members)?;
    let mut check = shell(site, folder, &check);
    tool::run(check.env("ETCDCTL_ENDPOINTS", members[0].client_url.to_string()))?.succeeded().map(drop)
}

/// Returns a shell that runs `script` with our programs, and stops at the first command that fails.
fn shell(site: &Site, folder: &Folder, script: &str) -> Command {
    let mut command = folder.command("bash".as_ref());
    command.env("PATH", path(site)).args(["-euo", "pipefail", "-c", script]);
    command
}

/// Returns a `PATH` that begins with our programs.
fn path(site: &Site) -> String {
    let ours = site.ours.etcd.with_file_name("");
    format!("{}:{}", ours.display(), std::env::var("PATH").unwrap_or_default())
}

/// The guide uses the default ports, so it runs in a network of its own. Its processes end with the shell.
fn quick_start(site: &Site) -> Outcome {
    let guide = Guide::read("docs/archive.md")?;
    let script = format!("ip link set lo up\n{}", guide.commands("Try it")?.concat());
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", "180", "unshare", "--map-root-user", "--net", "--pid", "--kill-child"]);
    command.args(["bash", "-euo", "pipefail", "-c", &script]);
    command.current_dir(&site.dir).env_clear().env("PATH", path(site));
    tool::run(&mut command)?.succeeded()?.says("verified at")?.says("deleted")?;
    let state = snapshot::take_state(site, &site.dir.join("before.db"))?;
    let greeting = state.keys.get("greeting").map(|stored| &stored.value);
    ensure!(greeting == Some(&encode("hello")), "before.db holds {state:?}");
    Ok(())
}
