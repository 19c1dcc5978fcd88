//! The report on what fills the store, and the clients' part in it.

use std::sync::Arc;
use std::time::Duration;

use mvcc::Revision;
use usage::Report;

use crate::requests::server::Server;

impl Server {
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
