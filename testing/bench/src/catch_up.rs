//! Measures write latency while a restarted member catches up from a snapshot.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use support::failure::{Failure, Outcome};
use support::wait::Wait;

use crate::Plan;
use crate::cluster::{Cluster, with_large_cluster};
use crate::load::{Pool, Slice};
use crate::paced::puts_during;
use crate::results::{Figures, RATE, REFUSED_PUTS, Run, figures};
use crate::rows::fill;
use crate::server::{LONG_ELECTION_TIMEOUT, Server};
use crate::work::Put;

pub const LARGE_ROW: &str = "catch-up10g";
pub const TIME: &str = "time to catch up, s";
pub const P99: &str = "catching up: p99 ms";

/// The snapshot of [`LARGE_ROW`] has this many pods, which make 10 GiB in the database file.
const PODS: u64 = 1_000_000;
const POD_BYTES: usize = 10_000;
/// The puts beside that snapshot: as many as the leases of 10,000 nodes.
const PACED_PER_SECOND: u64 = 1_000;

const CLIENTS: usize = 100;
const CONNECTIONS: usize = 10;
/// The number of 1 KiB values in the snapshot.
const KEYS: u64 = 100_000;
/// Writes made while the member is down. The log retains fewer entries, so the member needs a snapshot.
const MISSED: u64 = 25_000;
/// How often the member is stopped.
const ROUNDS: u32 = 3;
const PATIENCE: Duration = Duration::from_secs(900);
/// Both servers pause log compaction for 30 s after sending a snapshot. A round within that time would not
/// need a new snapshot.
const LOG_HOLD: Duration = Duration::from_secs(32);

/// The measurements of one cluster.
#[derive(Default)]
struct Measurements {
    quiet: Slice,
    beside: Slice,
    seconds: f64,
    snapshots: f64,
    /// When the last round ended.
    ended: Option<Instant>,
}

pub fn run(plan: &Plan, homes: &[&Path]) -> Outcome<Run> {
    let mut clusters = Cluster::start_all(plan, homes, "catch-up")?;
    let keys = plan.sized(KEYS);
    let mut puts = Vec::new();
    for cluster in &clusters {
        fill(&cluster.members[cluster.leader()?], "fill/", keys, 1024)?;
        puts.push(Put::new("put/", 10_000, 256));
    }
    let slice_time = plan.row_time.max(Duration::from_secs(ROUNDS.into())) / ROUNDS;
    let mut seen: Vec<Measurements> = clusters.iter().map(|_| Measurements::default()).collect();
    let rounds = plan.by_size(ROUNDS, ROUNDS, 1);
    for _ in 0..rounds {
        for ((cluster, put), seen) in clusters.iter_mut().zip(&mut puts).zip(&mut seen) {
            round(cluster, put, seen, slice_time)?;
        }
    }
    Ok(seen.iter().map(|seen| summary(seen, rounds)).collect())
}

/// Measures one server after the other, and gives both the same rate of puts. The member is down while the store is loaded.
pub fn run_large(plan: &Plan, homes: &[&Path]) -> Outcome<Run> {
    let measure = |mut cluster: Cluster| {
        let leader = cluster.leader()?;
        let mut late = cluster.members.remove((leader + 1) % plan.members);
        late.stop()?;
        let leader = &cluster.members[cluster.leader()?];
        let mut pool = Pool::open(&leader.endpoint, CONNECTIONS)?;
        let (pods, mut put) = (plan.keys(PODS), Put::new("put/", 10_000, 869));
        let mut load = Put::new("/registry/pods/default/", pods, POD_BYTES);
        for tenth in 1..=10 {
            pool.run(200, pods / 10, &mut load)?;
            eprintln!("loaded {} of {pods} pods", pods / 10 * tenth);
        }
        let (target, begun) = (leader.status()?.raft_index, Instant::now());
        let (seconds, puts) = puts_during(&leader.endpoint, &mut put, plan.sized(PACED_PER_SECOND), || {
            late.start_again()?;
            wait_until_applied(&late, target)?;
            // The member has caught up once it has also applied the puts that came beside the snapshot.
            wait_until_applied(&late, leader.status()?.raft_index)?;
            Ok(begun.elapsed().as_secs_f64())
        })?;
        Ok(figures([
            ("file, GiB", leader.file_mib() / 1024.0),
            (TIME, seconds),
            ("catching up: p50 ms", puts.latencies.quantile_ms(500)),
            (P99, puts.latencies.quantile_ms(990)),
            (REFUSED_PUTS, f64::from(puts.refused + puts.skipped)),
        ]))
    };
    plan.programs
        .iter()
        .map(|program| with_large_cluster(program, plan, homes, &[LONG_ELECTION_TIMEOUT], measure))
        .collect()
}

fn wait_until_applied(member: &Server, index: u64) -> Outcome {
    Wait::up_to(PATIENCE).every(Duration::from_millis(20)).until_true("the member catches up", || {
        Ok(member.status().is_ok_and(|status| status.raft_applied_index >= index))
    })
}

fn summary(seen: &Measurements, rounds: u32) -> Figures {
    let mut all = figures([(TIME, seen.seconds / f64::from(rounds)), ("snapshots", seen.snapshots)]);
    for (name, slice) in [("quiet", &seen.quiet), ("catching up", &seen.beside)] {
        all.push((format!("{name}: puts {RATE}"), slice.per_second()));
        for (quantile, per_mille) in [("p50", 500), ("p99", 990), ("p99.9", 999)] {
            all.push((format!("{name}: {quantile} ms"), slice.latencies.quantile_ms(per_mille)));
        }
    }
    all
}

fn round(cluster: &mut Cluster, put: &mut Put, seen: &mut Measurements, slice_time: Duration) -> Outcome {
    if let Some(ended) = seen.ended {
        std::thread::sleep(LOG_HOLD.saturating_sub(ended.elapsed()));
    }
    let leader = cluster.leader()?;
    let late = (leader + 1) % cluster.members.len();
    let mut pool = Pool::open(&cluster.members[leader].endpoint, CONNECTIONS)?;
    let begun = Instant::now();
    seen.quiet.add(&pool.run_while(CLIENTS, put, |now| now - begun < slice_time)?);
    let sent = "etcd_network_snapshot_send_success";
    let snapshots_before = cluster.members[leader].metric(sent)?;
    cluster.members[late].stop()?;
    pool.run(1_000, MISSED, put)?;
    let target = cluster.members[leader].status()?.raft_index;
    cluster.members[late].start_again()?;
    let (slice, seconds) = put_until_caught_up(&mut pool, put, &cluster.members[late], target)?;
    let (puts, p999) = (slice.ops, slice.latencies.quantile_ms(999));
    eprintln!("caught up in {seconds:.2} s beside {puts} puts, p99.9 {p999:.2} ms");
    seen.beside.add(&slice);
    seen.seconds += seconds;
    seen.snapshots += cluster.members[leader].metric(sent)? - snapshots_before;
    seen.ended = Some(Instant::now());
    Ok(())
}

/// Sends puts until `late` has applied index `target`. Returns their measurements and the elapsed seconds.
fn put_until_caught_up(pool: &mut Pool, put: &mut Put, late: &Server, target: u64) -> Outcome<(Slice, f64)> {
    let has_caught_up = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let has_caught_up = &has_caught_up;
        let watching = scope.spawn(move || {
            let begun = Instant::now();
            let outcome = wait_until_applied(late, target);
            has_caught_up.store(true, Ordering::Relaxed);
            outcome.map(|()| begun.elapsed())
        });
        let slice = pool.run_while(CLIENTS, put, |_| !has_caught_up.load(Ordering::Relaxed));
        let seconds = watching.join().map_err(|_| Failure("the watching thread panicked".to_owned()))??;
        Ok((slice?, seconds.as_secs_f64()))
    })
}
