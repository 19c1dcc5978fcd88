//! The steps of the single-master script, in order.

mod create;
mod durability;
mod listing;
mod outside;
mod read;
mod restart;
mod soak;
mod stored;
mod workload;

use std::time::Duration;

use support::failure::Outcome;

use crate::bench::Bench;

/// Starts etcd, the control plane and the nodes.
pub fn start(bench: &mut Bench) -> Outcome {
    create::control_plane(bench)?;
    create::nodes(bench)
}

pub fn all(bench: &mut Bench, kill_rounds: usize, soak: Option<Duration>) -> Outcome {
    start(bench)?;
    create::objects(bench)?;
    stored::places(bench)?;
    if bench.kubernetes.variant.encrypts {
        stored::encryption(bench)?;
    }
    workload::deployment(bench)?;
    workload::events(bench)?;
    read::counted(bench)?;
    read::after_writes(bench)?;
    read::pages(bench)?;
    read::changes(bench)?;
    read::caches(bench)?;
    outside::put_and_delete(bench)?;
    durability::conflict(bench)?;
    durability::paused(bench)?;
    durability::killed(bench, kill_rounds)?;
    if let Some(length) = soak {
        soak::soak(bench, length)?;
    }
    listing::compaction(bench)?;
    listing::keys(bench)?;
    restart::everything(bench)?;
    restart::logs(bench)
}
