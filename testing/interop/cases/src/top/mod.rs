//! Runs `etcdctl top` and `etcdutl top` against real servers, ours and Go's, on a store that a controller floods.

mod display;
mod members;
mod picture;
mod screen;
mod store;

use std::path::Path;

use serde_json::{Value, json};
use support::failure::{During, OrFail, Outcome, ensure};
use support::log::Capture;
use support::member::{Member, Programs, Url, WAIT};
use support::process::{self, Process};
use tempfile::TempDir;

use self::store::{FLOODED, FLOODER, Flood, HOSTILE_ESCAPED, KINDS};
use crate::Options;
use crate::transcript::Tally;

type Scenario = (&'static str, fn(&Options, &Path) -> Outcome);

const SCENARIOS: [Scenario; 4] = [
    ("Kelson", kelson),
    ("three members of Kelson", members::check),
    ("etcd 3.7", etcd),
    ("etcd 3.5", old_etcd),
];

pub fn run(options: &Options) -> Outcome<Tally> {
    if let Some(file) = &options.picture {
        picture::take(options, file)?;
        return Ok(Tally { compared: 1, differing: 0 });
    }
    // The scenarios mostly wait, so they run concurrently.
    std::thread::scope(|scope| {
        let is_chosen = |(name, _): &Scenario| options.only.as_ref().is_none_or(|only| name.contains(only));
        let spawn = |(name, scenario): Scenario| {
            scope.spawn(move || scenario(options, TempDir::new()?.path()).during(name))
        };
        let threads: Vec<_> = SCENARIOS.into_iter().filter(is_chosen).map(spawn).collect();
        let compared = threads.len();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().ok().or_fail("a scenario has panicked")?)?;
        Ok(Tally { compared, differing: 0 })
    })
}

fn kelson(options: &Options, folder: &Path) -> Outcome {
    let mut member = start(options, &options.ours, folder)?;
    let flood = Flood::start(&member, None);
    let kinds = WAIT.until_ok(|| check_kinds(member.etcdctl_json(&["top"])?, "counters"))?;
    ensure!(row(&kinds, "/service/main/")?["most_writes_by"] == "127.0.0.1", "no client is named: {kinds}");
    check_text(&member.etcdctl(&["top"])?)?;
    let shop = member.etcdctl_json(&["top", "--namespace", "team-1"])?;
    ensure!(row(&shop, "pods")?["objects"] == 20, "wrong pods of a namespace: {shop}");

    let (_proxy, endpoint) = start_proxy(&member, &["--namespace=/apisix"])?;
    let inside = WAIT.until_ok(|| member.etcdctl_json(&[&endpoint, "top"]))?;
    let is_confined = inside["total"]["objects"] == 43 && inside["total"]["writes_per_second"] == 0.0;
    ensure!(
        is_confined && row(&inside, "/routes/")?["objects"] == 40,
        "wrong figures in a namespace: {inside}"
    );

    screen::check_keys_and_exits(&member)?;
    drop(flood);
    check_file(&mut member)?;
    let id = member.call("maintenance/status", &json!({}))?["header"]["member_id"].clone();
    member.call("maintenance/alarm", &json!({ "action": "ACTIVATE", "memberID": id, "alarm": "NOSPACE" }))?;
    member.etcdctl_until_ok(&["top"]).during("top during an alarm")?;
    check_permissions(&member)
}

fn etcd(options: &Options, folder: &Path) -> Outcome {
    let mut member = start(options, &options.theirs, folder)?;
    let flood = Flood::start(&member, None);
    let output = member.etcdctl_command(&["top"]).output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(stderr.starts_with("This server has no usage counters"), "the reads are not announced: {stderr}");
    check_text(&String::from_utf8_lossy(&output.stdout))?;
    screen::check_restart(&mut member)?;
    drop(flood);
    check_file(&mut member)?;
    check_permissions(&member)
}

/// Reads through etcd's caching proxy, while compactions follow the writes closely.
fn old_etcd(options: &Options, folder: &Path) -> Outcome {
    let programs = Programs::in_folder(options.theirs.etcd.with_file_name("../etcd-3.5"));
    let member = start(options, &programs, folder)?;
    let (_proxy, endpoint) = start_proxy(&member, &[])?;
    let _flood = Flood::start(&member, Some(5));
    WAIT.until_ok(|| {
        let kinds = check_kinds(member.etcdctl_json(&[&endpoint, "top"])?, "sample")?;
        ensure!(kinds["total"]["history_bytes"].is_null(), "the history cannot be known: {kinds}");
        ensure!(kinds["notes"].to_string().contains("compacted"), "no compaction hit the count: {kinds}");
        Ok(())
    })
}

/// Starts the server of `programs` with our tools, and fills it.
fn start(options: &Options, programs: &Programs, folder: &Path) -> Outcome<Member> {
    let mut member =
        Member::new("a", &Programs { etcd: programs.etcd.clone(), ..options.ours.clone() }, folder)?;
    member.flag("--bcrypt-cost=4").start()?;
    member.wait_until_ready()?;
    store::fill(&member, 1)?;
    store::add_oddities(&member)?;
    Ok(member)
}

/// Starts the proxy of the member's own build. Returns it with the flag that makes `etcdctl` use it.
fn start_proxy(member: &Member, flags: &[&str]) -> Outcome<(Process, String)> {
    let address = Url::free()?.address;
    let mut command = member.command_without_flags();
    command.args(["grpc-proxy", "start"]).arg(format!("--endpoints={}", member.client_url.address));
    command
        .arg(format!("--listen-addr={address}"))
        .arg(format!("--advertise-client-url={address}"))
        .args(flags);
    let proxy = Process::start("proxy", &mut command, &member.dir.join("proxy.log"), Capture::Append)?;
    Ok((proxy, format!("--endpoints={address}")))
}

fn row<'t>(table: &'t Value, name: &str) -> Outcome<&'t Value> {
    let mut rows = table["rows"].as_array().into_iter().flatten();
    rows.find(|row| row["name"] == name).or_fail(format!("no row {name} in {table}"))
}

/// Checks the counts and sizes of all kinds and, except for a file, that the flooded kind comes first.
fn check_kinds(table: Value, origin: &str) -> Outcome<Value> {
    ensure!(table["origin"] == origin, "the origin is not {origin}: {table}");
    for kind in &KINDS {
        let row = row(&table, kind.name)?;
        let bytes_each = row["live_bytes"].as_u64().unwrap_or(0) as usize / kind.objects;
        let is_right = row["objects"] == kind.objects && (kind.bytes..kind.bytes + 400).contains(&bytes_each);
        ensure!(is_right, "expected {} objects of {} bytes: {row}", kind.objects, kind.bytes);
    }
    ensure!(
        row(&table, "/blobs/")?["live_bytes"].as_u64() > Some(1_500_000),
        "the large value is missed: {table}"
    );
    let first = &table["rows"][0];
    let is_first = first["name"] == FLOODED && first["most_writes_by"] == FLOODER;
    ensure!(is_first || origin == "file", "the flood does not come first: {table}");
    Ok(table)
}

fn check_text(text: &str) -> Outcome {
    let flooded = text.lines().find(|line| line.starts_with(FLOODED));
    ensure!(flooded.is_some_and(|line| line.ends_with(FLOODER)), "the flooder is not named:\n{text}");
    let is_clean = !text.contains(|c: char| c != '\n' && c.is_control());
    ensure!(is_clean && text.contains(HOSTILE_ESCAPED), "a key is not escaped: {text:?}");
    Ok(())
}

/// Checks `etcdutl top` on a snapshot, which must stay unchanged, and on files that it must refuse.
fn check_file(member: &mut Member) -> Outcome {
    member.etcdctl_until_ok(&["snapshot", "save", "saved.db"])?;
    let saved = std::fs::read(member.dir.join("saved.db"))?;
    let top =
        |words: &[&str]| process::output(member.command_of(&member.programs.etcdutl).arg("top").args(words));
    let table = check_kinds(serde_json::from_str(&top(&["saved.db", "-w", "json"])?)?, "file")?;
    let has_history = row(&table, FLOODED)?["history_bytes"].as_u64() > Some(0);
    ensure!(has_history && table["total"]["writes_per_second"].is_null(), "wrong figures of a file: {table}");
    ensure!(std::fs::read(member.dir.join("saved.db"))? == saved, "the snapshot has changed");
    std::fs::write(member.dir.join("cut.db"), &saved[..saved.len() / 2])?;
    expect_error(top(&["cut.db"]), "is cut off")?;
    expect_error(top(&["data", "--timeout=1ms"]), "use \"etcdctl top\"")
}

fn check_permissions(member: &Member) -> Outcome {
    for command in [
        "user add root:secret",
        "user add reader:secret",
        "role add readers",
        "role grant-permission readers read /registry/ --prefix",
        "user grant-role reader readers",
        "auth enable",
    ] {
        member.etcdctl(&command.split(' ').collect::<Vec<_>>())?;
    }
    let top = || member.etcdctl(&["--user=reader:secret", "top"]);
    expect_error(top(), "role grant-permission ROLE read '' --prefix")?;
    member.etcdctl(&["--user=root:secret", "role", "grant-permission", "readers", "read", "", "--prefix"])?;
    ensure!(top()?.contains(FLOODED), "a reader of all keys sees no table");
    Ok(())
}

fn expect_error(outcome: Outcome<String>, text: &str) -> Outcome {
    ensure!(
        outcome.as_ref().is_err_and(|error| error.0.contains(text)),
        "expected {text:?}, got {outcome:?}"
    );
    Ok(())
}
