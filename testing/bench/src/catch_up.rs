//! Measures write latency while a restarted member catches up from a snapshot.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use support::failure::{Failure, Outcome, ensure};

use crate::Plan;
use crate::cluster::Cluster;
use crate::load::{Pool, Slice};
use crate::results::{Figures, RATE, Run, figures};
use crate::rows::fill;
use crate::server::Server;
use crate::work::Put;

const CLIENTS: usize = 100;
const CONNECTIONS: usize = 10;
/// The number of 1 KiB values in the snapshot.
const KEYS: u64 = 100_000;
/// Writes made while the member is down. The log retains fewer entries, so the member needs a snapshot.
const MISSED: u64 = 25_000;
/// How often the member is stopped.
const ROUNDS: u32 = 3;
const PATIENCE: Duration = Duration::from_secs(120);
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

fn summary(seen: &Measurements, rounds: u32) -> Figures {
    let mut all =
        figures([("time to catch up, s", seen.seconds / f64::from(rounds)), ("snapshots", seen.snapshots)]);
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
            while begun.elapsed() < PATIENCE {
                if late.status().is_ok_and(|status| status.raft_applied_index >= target) {
                    break;
                }
                std::thread::sleep(Duration::from_millis(20));
            }
            has_caught_up.store(true, Ordering::Relaxed);
            begun.elapsed()
        });
        let slice = pool.run_while(CLIENTS, put, |_| !has_caught_up.load(Ordering::Relaxed));
        let seconds = watching.join().map_err(|_| Failure("the watching thread panicked".to_owned()))?;
        ensure!(seconds < PATIENCE, "a member did not catch up within {PATIENCE:?}");
        Ok((slice?, seconds.as_secs_f64()))
    })
}
