//! Work that a member does on its own, beside client requests.
//!
//! A task waits for timers, peers and proposals on the runtime: see [`spawn`]. A worker computes or reads the disk
//! at low priority: see [`workers`].

mod auto_compaction;
mod cluster_version;
pub mod corruption;
mod damaged_log;
mod diagnosis;
mod first_election;
mod hash_comparison;
mod lease_checkpoints;
mod lease_expiry;
mod newcomer;
mod page_checks;
mod publish;
mod repair;
mod revision_times;
mod scrubber;
mod space;
mod usage;

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::background::Worker;
use crate::config::Maintenance;
use crate::requests::server::Server;
use crate::state::shared::Shared;

impl Server {
    /// Publishes this member's attributes and waits until the cluster version is decided, or the member
    /// stops.
    pub async fn become_ready(&self) {
        let mut stopping = self.stopping();
        let ready = async {
            while self.is_repairing() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            publish::publish(self.clone()).await;
            self.note_ready();
            while self.cluster().version().is_none() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::select! {
            () = ready => {}
            _ = stopping.wait_for(Option::is_some) => {}
        }
    }
}

/// Spawns the member's tasks. Dropping the set aborts them.
pub fn spawn(server: &Server, shared: &Shared, runtime: &Handle) -> JoinSet<()> {
    let (server, local) = (|| server.clone(), || shared.local.clone());
    let (consensus, store, files) =
        (|| shared.consensus.clone(), || shared.store.clone(), || shared.files.clone());
    let mut tasks = JoinSet::new();
    tasks.spawn_on(lease_expiry::expire_leases(server(), local(), store()), runtime);
    tasks.spawn_on(lease_checkpoints::checkpoint_leases(server(), local(), store()), runtime);
    tasks.spawn_on(page_checks::expire_periodically(local()), runtime);
    tasks.spawn_on(first_election::advance_election(local(), consensus()), runtime);
    tasks.spawn_on(auto_compaction::compact_automatically(server(), local()), runtime);
    tasks.spawn_on(corruption::compare_keys(server(), local()), runtime);
    tasks.spawn_on(corruption::compare_compactions(server(), local(), store()), runtime);
    tasks.spawn_on(hash_comparison::compare_hashes(server(), local()), runtime);
    tasks.spawn_on(damaged_log::make_damage_obsolete(server(), local(), files()), runtime);
    tasks.spawn_on(cluster_version::monitor_versions(server(), local(), consensus(), files()), runtime);
    tasks.spawn_on(cluster_version::end_downgrade(server(), local()), runtime);
    tasks.spawn_on(space::raise_alarm_when_wanted(server(), files()), runtime);
    tasks.spawn_on(diagnosis::diagnose_periodically(server()), runtime);
    tasks.spawn_on(repair::repair(server(), local(), consensus()), runtime);
    if shared.local.is_newcomer {
        tasks.spawn_on(newcomer::ask_peers(local(), consensus()), runtime);
    }
    if shared.local.config.maintenance == Maintenance::Auto {
        tasks.spawn_on(space::follow_policy(server(), local(), files()), runtime);
    }
    tasks
}

/// Returns the member's workers. A member gives each a thread, and the simulator runs their turns.
pub fn workers(shared: &Shared) -> Vec<Box<dyn Worker>> {
    let (local, files) = (|| shared.local.clone(), shared.files.clone());
    vec![
        Box::new(usage::UsageWorker::new(local(), shared.store.clone())),
        Box::new(scrubber::Scrubber::new(local(), shared.consensus.clone(), files)),
    ]
}
