//! The steps of the single-master script, in order.

mod create;
mod durability;
mod listing;
mod outside;
mod pod_life;
mod read;
mod restart;
mod soak;
mod stored;
mod workload;

use std::path::Path;
use std::time::Duration;

use support::failure::Outcome;

use crate::bench::Bench;

/// Starts etcd, the control plane and the nodes.
pub fn start(bench: &mut Bench) -> Outcome {
    create::control_plane(bench)?;
    create::nodes(bench)
}

/// Works like [`start`], and creates objects of the common kinds.
pub fn start_with_objects(bench: &mut Bench) -> Outcome {
    start(bench)?;
    create::objects(bench)
}

/// `our_etcdctl` serves the page, also for Go's etcd. Without it the page is not tested.
pub fn all(
    bench: &mut Bench,
    kill_rounds: usize,
    soak: Option<Duration>,
    our_etcdctl: Option<&Path>,
) -> Outcome {
    start_with_objects(bench)?;
    stored::places(bench)?;
    if bench.kubernetes.variant.encrypts {
        stored::encryption(bench)?;
    }
    let recording = pod_life::Recording::start(bench)?;
    workload::deployment(bench)?;
    recording.check(bench)?;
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
    if let Some(etcdctl) = our_etcdctl {
        crate::page::short(bench, etcdctl)?;
    }
    restart::logs(bench)
}
