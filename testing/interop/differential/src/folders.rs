//! Passes data directories and snapshots between etcd and ours. Each server must find the same data.

use std::path::Path;
use std::process::Command;

use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb as pb;
use sha2::{Digest, Sha256};
use support::failure::{During, OrFail, Outcome, ensure, fail};
use support::process;
use tempfile::TempDir;

use crate::generate::Generator;
use crate::options::Options;
use crate::rpc::Rpc;
use crate::server;
use crate::wire::Wire;

/// Writes per server start.
const WRITES: usize = 200;

const OLDEST: &str = "etcd 3.5";

#[derive(Debug, Clone, Copy)]
enum Stop {
    Term,
    Kill,
}

struct Owner<'a> {
    name: &'static str,
    etcd: &'a Path,
}

pub async fn run(options: &Options) -> Outcome {
    let (etcd, old, oldest) = (options.etcd(), options.old_etcd("3.6"), options.old_etcd("3.5"));
    let theirs = Owner { name: "etcd", etcd: &etcd };
    let older = Owner { name: "etcd 3.6", etcd: &old };
    let oldest = Owner { name: OLDEST, etcd: &oldest };
    let ours = Owner { name: "ours", etcd: &options.ours };
    for stop in [Stop::Term, Stop::Kill] {
        hand_over(options.seed, &[&ours, &theirs, &ours], stop).await?;
        hand_over(options.seed, &[&theirs, &ours, &theirs], stop).await?;
        hand_over(options.seed, &[&older, &ours, &theirs], stop).await?;
        hand_over(options.seed, &[&oldest, &oldest, &ours, &theirs], stop).await?;
    }
    log_alone(options.seed, &oldest, &ours).await?;
    log_alone(options.seed, &oldest, &older).await?;
    snapshot(options, &ours, &theirs).await?;
    snapshot(options, &theirs, &ours).await?;
    snapshot(options, &oldest, &ours).await
}

/// Checks that `to` recovers everything from the WAL of `from`, including the members and the cluster
/// version. Releases before 3.6 log those two as v2 requests.
async fn log_alone(seed: u64, from: &Owner<'_>, to: &Owner<'_>) -> Outcome {
    let folder = TempDir::new()?;
    let place = format!("the log of {} alone, for {}", from.name, to.name);
    let mut generator = generator_for(seed, &[from, to]);
    let mut left = Vec::new();
    // Start twice, because each start logs the member's attributes again.
    for _start in 0..2 {
        // These limits keep etcd from committing to the database file.
        let mut server = server::start(
            from.etcd,
            folder.path(),
            &["--backend-batch-interval=24h", "--backend-batch-limit=1000000"],
        )?;
        let wire = Wire::connect(server.client_url.port()).await?;
        for _ in 0..WRITES {
            let answer = generator.next_key_write().send(&wire).await;
            let answer = answer.map_err(|error| server.failure(format!("{place}: {error}")))?;
            generator.revision = generator.revision.max(Rpc::revision(&answer).unwrap_or(0));
        }
        // HashKV would commit to the database file.
        let rpcs = state_requests(&generator).into_iter().filter(|rpc| !rpc.shown.contains("HashKV"));
        left = answers(rpcs.collect(), &wire).await?;
        server.kill();
    }
    let server = server::start(to.etcd, folder.path(), &[]).during(&place)?;
    let wire = Wire::connect(server.client_url.port()).await?;
    for (rpc, before) in &left {
        let now = masked_response(rpc, &wire).await?;
        ensure!(*before == now, "{place}: {}\n  before: {before}\n  now:    {now}", rpc.shown);
    }
    println!("  {place}: equal");
    Ok(())
}

/// Starts the servers in sequence on one directory. Each must find its predecessor's data, and then writes
/// more.
async fn hand_over(seed: u64, owners: &[&Owner<'_>], stop: Stop) -> Outcome {
    let folder = TempDir::new()?;
    let mut generator = generator_for(seed, owners);
    let mut left: Option<Vec<(Rpc, String)>> = None;
    for (turn, owner) in owners.iter().enumerate() {
        let place = format!("turn {turn} ({}) of {}", owner.name, names(owners, stop));
        // A low count forces snapshots and log compaction.
        let server = server::start_keeping_alarms(owner.etcd, folder.path(), &["--snapshot-count=150"]);
        let mut server = server.during(&place)?;
        let wire = Wire::connect(server.client_url.port()).await?;
        if let Some(left) = &left {
            for (rpc, before) in left {
                let now = masked_response(rpc, &wire).await?;
                ensure!(*before == now, "{place}: {}\n  before: {before}\n  now:    {now}", rpc.shown);
            }
        }
        work(&wire, &mut generator).await.during(&place)?;
        left = Some(state(&wire, &generator).await.during(&place)?);
        match stop {
            Stop::Term => server.terminate().map(drop).during(&place)?,
            Stop::Kill => server.kill(),
        }
    }
    println!("  {}: equal", names(owners, stop));
    Ok(())
}

/// Returns a generator of requests that all `owners` can handle.
fn generator_for(seed: u64, owners: &[&Owner<'_>]) -> Generator {
    let gentle = owners.iter().any(|owner| owner.name == OLDEST);
    Generator { gentle, ..Generator::new(seed) }
}

fn names(owners: &[&Owner<'_>], stop: Stop) -> String {
    let names: Vec<&str> = owners.iter().map(|owner| owner.name).collect();
    format!("{} by {stop:?}", names.join(", "))
}

async fn work(wire: &Wire, generator: &mut Generator) -> Outcome {
    let alarm = |action| Rpc::alarm(&pb::AlarmRequest { action, member_id: 77, alarm: 1 });
    alarm(2).send(wire).await?;
    for _ in 0..WRITES {
        for rpc in generator.next_write() {
            let answer = rpc.send(wire).await?;
            generator.revision = generator.revision.max(Rpc::revision(&answer).unwrap_or(0));
        }
    }
    // Leave an alarm for the next server to find.
    alarm(1).send(wire).await.map(|_| ())
}

/// Reads all keys at `revision`.
fn everything(revision: i64) -> Rpc {
    let zero = Bytes::from_static(b"\0");
    Rpc::range(&pb::RangeRequest { key: zero.clone(), range_end: zero, revision, ..Default::default() })
}

/// Returns the client-visible state as pairs of request and response.
async fn state(wire: &Wire, generator: &Generator) -> Outcome<Vec<(Rpc, String)>> {
    answers(state_requests(generator), wire).await
}

fn state_requests(generator: &Generator) -> Vec<Rpc> {
    let (compacted, revision) = (generator.compacted, generator.revision);
    let mut rpcs = vec![everything(0), Rpc::hash_kv(0), Rpc::leases(), Rpc::members(true)];
    // Skip the compact revision itself; see `is_cached_hash`.
    let first = compacted + 1;
    for step in 0..8 {
        let at = (first + (revision - first) * step / 8).min(revision);
        // If the store is compacted at its newest revision, there is no later one to hash.
        if at > compacted {
            rpcs.push(Rpc::hash_kv(at));
        }
        rpcs.push(everything(at));
    }
    rpcs.push(everything((compacted - 1).max(1)));
    rpcs.push(Rpc::alarm(&pb::AlarmRequest { action: 0, member_id: 0, alarm: 0 }));
    for id in [1, 2, 3, 7, 1000, i64::MAX] {
        rpcs.push(Rpc::time_to_live(&pb::LeaseTimeToLiveRequest { id, keys: true }));
    }
    rpcs
}

async fn answers(rpcs: Vec<Rpc>, wire: &Wire) -> Outcome<Vec<(Rpc, String)>> {
    let mut state = Vec::new();
    for rpc in rpcs {
        let answer = masked_response(&rpc, wire).await?;
        state.push((rpc, answer));
    }
    Ok(state)
}

/// Sends a request and formats the response. Omits the term, which each start raises, and the hash revision,
/// which 3.5 lacks.
async fn masked_response(rpc: &Rpc, wire: &Wire) -> Outcome<String> {
    let shown = rpc.shown_answer(&rpc.send(wire).await?);
    Ok(["raft_term: ", "hash_revision: "].iter().fold(shown, |shown, name| without_number(&shown, name)))
}

fn without_number(shown: &str, name: &str) -> String {
    let parts = shown.split(name);
    let masked = parts.map(|part| part.trim_start_matches(|digit: char| digit.is_ascii_digit()));
    masked.collect::<Vec<_>>().join(name)
}

/// Downloads a snapshot from `from`, verifies and restores it, and checks the data in `to`. Uses the etcdutl
/// of `from` if it has one, otherwise etcd's.
async fn snapshot(options: &Options, from: &Owner<'_>, to: &Owner<'_>) -> Outcome {
    let folder = TempDir::new()?;
    let mut generator = generator_for(options.seed, &[from, to]);
    let mut server = server::start_keeping_alarms(from.etcd, &folder.path().join("from"), &[])?;
    let wire = Wire::connect(server.client_url.port()).await?;
    work(&wire, &mut generator).await?;
    let file = folder.path().join("snapshot.db");
    std::fs::write(&file, snapshot_bytes(&wire).await?)?;
    let rpcs = [everything(0), everything(generator.revision - 5), Rpc::leases()];
    let mut before = Vec::new();
    for rpc in &rpcs {
        before.push(data_of(&masked_response(rpc, &wire).await?));
    }
    server.terminate()?;
    let restored = folder.path().join("to").join("data");
    let etcdutl = || Command::new(from.etcd.with_file_name("etcdutl"));
    process::output(etcdutl().args(["snapshot", "status"]).arg(&file).args(["--write-out", "json"]))
        .during("snapshot status")?;
    let mut restore = etcdutl();
    restore.args(["snapshot", "restore"]).arg(&file).arg("--data-dir").arg(&restored);
    restore.args([
        "--name",
        "m0",
        "--initial-cluster",
        "m0=http://127.0.0.1:23800",
        "--initial-cluster-token",
        "interop",
    ]);
    process::output(restore.args(["--initial-advertise-peer-urls", "http://127.0.0.1:23800"]))
        .during("snapshot restore")?;
    let server = server::start_keeping_alarms(to.etcd, &folder.path().join("to"), &[])?;
    let wire = Wire::connect(server.client_url.port()).await?;
    for (rpc, before) in rpcs.iter().zip(before) {
        let now = data_of(&masked_response(rpc, &wire).await?);
        if before != now {
            return fail(format!(
                "snapshot of {} in {}: {}\n  before: {before}\n  now:    {now}",
                from.name, to.name, rpc.shown
            ));
        }
    }
    println!("  a snapshot of {} restored for {}: equal", from.name, to.name);
    Ok(())
}

/// Strips the header from a formatted response.
fn data_of(shown: &str) -> String {
    shown.split_once("), ").map_or(shown, |(_, data)| data).to_owned()
}

async fn snapshot_bytes(wire: &Wire) -> Outcome<Vec<u8>> {
    let answer = wire.unary("/etcdserverpb.Maintenance/Snapshot", &pb::SnapshotRequest {}).await?;
    ensure!(answer.is_ok(), "snapshot: {} {}", answer.code, answer.text);
    let mut file = Vec::new();
    for message in &answer.messages {
        let part = pb::SnapshotResponse::decode(message.clone())?;
        file.extend_from_slice(&part.blob);
    }
    let body_len = file.len().checked_sub(32).or_fail("snapshot: too short")?;
    if body_len % 512 != 0 || Sha256::digest(&file[..body_len])[..] != file[body_len..] {
        return fail(format!("snapshot: {} bytes do not end in their hash", file.len()));
    }
    Ok(file)
}
