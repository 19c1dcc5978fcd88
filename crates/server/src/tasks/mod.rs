//! Tasks that a member runs on its own, beside client requests.

mod auto_compaction;
mod cluster_version;
mod corruption;
mod diagnosis;
mod first_election;
mod lease_checkpoints;
mod lease_expiry;
mod publish;
mod revision_times;
mod space;

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::config::Maintenance;
use crate::requests::server::Server;

impl Server {
    /// Publishes this member's attributes and waits until the cluster version is decided, or the member
    /// stops.
    pub async fn become_ready(&self) {
        let mut stopping = self.stopping();
        let ready = async {
            publish::publish(self.clone()).await;
            self.shared.space.ready_revision.get_or_init(|| self.view().revision());
            while self.cluster().version().is_none() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::select! {
            () = ready => {}
            _ = stopping.wait_for(Option::is_some) => {}
        }
    }

    /// Spawns the member's tasks. Dropping the set aborts them.
    pub fn start_tasks(&self, runtime: &Handle) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        tasks.spawn_on(lease_expiry::expire_leases(self.clone()), runtime);
        tasks.spawn_on(lease_checkpoints::checkpoint_leases(self.clone()), runtime);
        tasks.spawn_on(first_election::advance_election(self.clone()), runtime);
        tasks.spawn_on(auto_compaction::compact_automatically(self.clone()), runtime);
        tasks.spawn_on(corruption::compare_keys(self.clone()), runtime);
        tasks.spawn_on(corruption::compare_compactions(self.clone()), runtime);
        tasks.spawn_on(cluster_version::monitor_versions(self.clone()), runtime);
        tasks.spawn_on(cluster_version::end_downgrade(self.clone()), runtime);
        tasks.spawn_on(space::raise_alarm_when_wanted(self.clone()), runtime);
        tasks.spawn_on(diagnosis::diagnose_periodically(self.clone()), runtime);
        if self.config().maintenance == Maintenance::Auto {
            tasks.spawn_on(space::follow_policy(self.clone()), runtime);
        }
        tasks
    }
}
