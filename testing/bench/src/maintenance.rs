//! Measures write latency during defragmentation, compaction and snapshots.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use support::failure::{Failure, Outcome};

use crate::Plan;
use crate::load::{Pool, Slice};
use crate::results::{Figures, RATE, Run};
use crate::rows::{fill, start_all};
use crate::server::LONG_ELECTION_TIMEOUT;
use crate::socket::Endpoint;
use crate::work::{Put, Repeated};

const CLIENTS: usize = 100;
const CONNECTIONS: usize = 10;
/// The number of 1 KiB values stored beforehand.
const KEYS: u64 = 200_000;

pub fn run(plan: &Plan, home: &Path) -> Outcome<Run> {
    // With the default timeout, Go's etcd would fail the puts that wait for its defragmentations.
    let mut servers = start_all(plan, home, &[LONG_ELECTION_TIMEOUT])?;
    let keys = plan.sized(KEYS);
    let slice_time = (plan.row_time / 4).max(Duration::from_millis(plan.sized(500)));
    let mut run = Run::new();
    for server in &mut servers {
        // The compaction may free half of the file, which would start a defragmentation beside the snapshots.
        server.restart_with_manual_maintenance()?;
        fill(server, "fill/", keys, 1024)?;
        let mut put = Put::new("put/", 10_000, 256);
        let mut pool = Pool::open(&server.endpoint, CONNECTIONS)?;
        pool.run(CONNECTIONS, plan.sized(5_000), &mut put)?;
        let endpoint = &server.endpoint;
        let (quiet, _) = put_during(&mut pool, &mut put, slice_time, || Ok(false))?;
        let once = |same: Repeated| move || one_call(endpoint, &same).map(|()| false);
        let again = |make: fn() -> Repeated| move || one_call(endpoint, &make()).map(|()| true);
        let (defragment, defragments) =
            put_during(&mut pool, &mut put, slice_time, again(Repeated::defragment))?;
        let written = (keys + put.next) as i64;
        let (compaction, _) = put_during(&mut pool, &mut put, slice_time, once(Repeated::compact(written)))?;
        let (snapshot, snapshots) = put_during(&mut pool, &mut put, slice_time, again(Repeated::snapshot))?;
        let mut figures = Figures::new();
        for (name, slice) in
            [("quiet", quiet), ("defragment", defragment), ("compaction", compaction), ("snapshot", snapshot)]
        {
            figures.push((format!("{name}: puts {RATE}"), slice.per_second()));
            figures.push((format!("{name}: p99 ms"), slice.latencies.quantile_ms(990)));
        }
        figures.push(("defragmentations".to_owned(), defragments.into()));
        figures.push(("snapshots".to_owned(), snapshots.into()));
        run.push(figures);
    }
    Ok(run)
}

/// Sends puts for `time` while another thread repeats `beside` until it returns false. Returns the
/// measurements and the number of calls to `beside`.
fn put_during(
    pool: &mut Pool,
    put: &mut Put,
    time: Duration,
    beside: impl FnMut() -> Outcome<bool> + Send,
) -> Outcome<(Slice, u32)> {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let stop = &stop;
        let mut beside = beside;
        let other = scope.spawn(move || -> Outcome<u32> {
            let mut count = 0;
            while !stop.load(Ordering::Relaxed) {
                let again = beside()?;
                count += 1;
                if !again {
                    break;
                }
            }
            Ok(count)
        });
        let started = Instant::now();
        let slice = pool.run_while(CLIENTS, put, |now| now - started < time);
        stop.store(true, Ordering::Relaxed);
        let count = other.join().map_err(|_| Failure("the maintenance call panicked".to_owned()))??;
        Ok((slice?, count))
    })
}

fn one_call(endpoint: &Endpoint, mut same: &Repeated) -> Outcome {
    Pool::open(endpoint, 1)?.run(1, 1, &mut same).map(drop)
}
