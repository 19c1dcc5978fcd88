//! The report on what fills the store, and the clients' part in it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mvcc::Revision;
use usage::Report;

use crate::requests::server::Server;

/// The longest wait for a resting worker, whose turn may need a slow disk.
const WAKING_WAIT_MAX: Duration = Duration::from_millis(250);

impl Server {
    /// Makes [`Server::usage`] current, and keeps it so for a while, even if the store is quiet.
    pub async fn update_usage(&self) {
        let usage = &self.shared.store.usage;
        usage.was_asked.store(true, Ordering::Relaxed);
        let mut is_resting = usage.is_resting.subscribe();
        if *is_resting.borrow() {
            usage.bell.ring();
            tokio::time::timeout(WAKING_WAIT_MAX, is_resting.wait_for(|is_resting| !is_resting)).await.ok();
        }
    }

    /// Returns the store's contents by kind, namespace, key, writer and client, or `None` until they are first
    /// counted. The report names keys, so show it only to a caller who may read all keys.
    pub fn usage(&self) -> Option<Arc<Report>> {
        self.shared.store.usage.report()
    }

    /// Returns the time that the report's growth covers by now.
    pub fn growth_span(&self, report: &Report) -> Duration {
        self.shared.local.clock.elapsed().saturating_sub(report.growth_since)
    }

    /// Counts the `keys` that a request has put or deleted at `revision` for its user. Without authentication, they
    /// count for the name that `connection` returns.
    pub fn count_for_client(&self, revision: Revision, keys: u64, connection: impl FnOnce() -> String) {
        let user = &self.caller.user;
        let client = || if user.is_empty() { connection() } else { user.clone() };
        self.shared.store.usage.clients.lock().offer(revision, keys, client);
    }
}
