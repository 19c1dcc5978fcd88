//! What a nearly idle control plane costs: one cluster in the row `idle`, and a hundred in the row `fleet`.

pub mod fleet;
pub mod idle;

use std::time::{Duration, Instant};

use support::failure::Outcome;

use crate::histogram::Histogram;
use crate::http2::{Event, Keep};
use crate::load::{Pool, Work};
use crate::work::Put;

/// What an idle Kubernetes writes.
const PUTS_PER_SECOND: u32 = 5;
const VALUE_BYTES: usize = 500;
/// A new cluster has about 1 MiB of objects.
const KEYS: u64 = (1 << 20) / VALUE_BYTES as u64;
const PREFIX: &str = "/registry/leases/kube-system/";

/// The puts run for this long before they are measured, which uses up Kelson's allowance of prompt commits.
const WARM_UP: Duration = Duration::from_secs(6);

pub const WRITTEN: &str = "written to the disk per day, GiB";
pub const SPACE: &str = "disk space of a new store, MiB";
pub const MILLICORES: &str = "CPU, millicores";
pub const MEMORY: &str = "anonymous memory, MiB";

#[derive(Default)]
struct Trickle {
    latencies: Histogram,
    /// The puts that failed, or were not answered within a second after the end.
    failed: u32,
}

/// Sends each of `clusters` its puts for `length`. Connection `c` of `pool` belongs to cluster `c % clusters`, and a
/// cluster's connections take turns.
fn trickle(pool: &mut Pool, clusters: usize, length: Duration) -> Outcome<Trickle> {
    let interval = Duration::from_secs(1) / PUTS_PER_SECOND / clusters as u32;
    let (started, mut put, mut message) = (Instant::now(), Put::new(PREFIX, KEYS, VALUE_BYTES), Vec::new());
    let (mut seen, mut sent, mut pending) = (Trickle::default(), 0, 0);
    loop {
        while interval * sent <= started.elapsed() && interval * sent < length {
            message.clear();
            let (path, at) = (put.request(0, &mut message), sent as usize % pool.connections.len());
            pool.connections[at].start(sent as usize, path, &message, Keep::Nothing, true);
            (sent, pending) = (sent + 1, pending + 1);
        }
        let deadline = match pending {
            _ if interval * sent < length => interval * sent,
            0 => length,
            _ => length + Duration::from_secs(1),
        };
        if interval * sent >= length && started.elapsed() >= deadline {
            return Ok(Trickle { failed: seen.failed + pending, ..seen });
        }
        pool.turn_within(deadline.saturating_sub(started.elapsed()), |_, event| {
            if let Event::End { client, bytes, .. } = event {
                seen.latencies.record(started.elapsed().saturating_sub(interval * client as u32));
                seen.failed += u32::from(bytes == 0);
                pending -= 1;
            }
        })?;
    }
}
