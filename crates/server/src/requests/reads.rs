//! Serializable and linearizable reads.

use std::sync::Arc;
use std::time::Duration;

use apply::RangeOutcome;
use mvcc::{MvccError, View};
use proto::etcdserverpb::RangeRequest;
use tokio::time::{Instant, timeout};

use crate::error::Error;
use crate::requests::server::Server;
use crate::state::inputs::RaftInput;
use crate::state::read_waiters::{self, ReadWaiter, Until};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// Reads this member's current state, which may be stale.
    Serializable,
    /// Sees every write that any member acknowledged before the call.
    Linearizable,
}

impl Server {
    /// Returns the latest published view.
    pub fn view(&self) -> Arc<View> {
        self.shared.store.views.load()
    }

    /// Returns a view that includes every write acknowledged before the call.
    pub async fn linearizable_view(&self) -> Result<Arc<View>, Error> {
        self.read_index(Until::Applied).await?;
        Ok(self.view())
    }

    pub async fn view_for(&self, mode: ReadMode) -> Result<Arc<View>, Error> {
        match mode {
            ReadMode::Serializable => Ok(self.view()),
            ReadMode::Linearizable => self.linearizable_view().await,
        }
    }

    /// Reads a range of `view` entirely into memory. For large ranges use [`mvcc::View::range`].
    pub fn read_range(&self, view: &Arc<View>, range: RangeRequest) -> Result<RangeOutcome, Error> {
        apply::read_range(view, &range).map_err(|error| self.shared.local.read_error(error))
    }

    /// Converts the error of a failed read. A damaged page is also reported to the scrubber.
    pub fn read_error(&self, error: MvccError) -> Error {
        self.shared.local.read_error(error)
    }

    pub fn watch_hub(&self) -> &mvcc::watch::Hub {
        &self.shared.store.hub
    }

    /// Warns if a request exceeded `--warning-apply-duration` while it was read. `describe` returns the
    /// request and the response as text, and is called only for a slow request.
    pub fn warn_when_slow(&self, took: Duration, prefix: &str, describe: impl FnOnce() -> (String, String)) {
        self.shared.local.warn_when_slow(took, prefix, || {
            let (request, response) = describe();
            (request, Some(response))
        });
    }

    /// Requests a read index, for which the leader checks with a quorum, and waits as `until` specifies.
    pub(crate) async fn read_index(&self, until: Until) -> Result<(), Error> {
        if self.is_repairing() {
            return Err(Error::Repairing);
        }
        let started = Instant::now();
        let (waiter, answered) = ReadWaiter::new(until);
        if self.shared.in_flight.reads.enqueue(waiter) {
            if self.shared.consensus.to_raft.enqueue(RaftInput::ReadsWait).is_err() {
                // Only the first read in the queue notifies the raft stage, and that has failed. Fail all
                // queued reads, or they and all later reads would wait for a read index that is never
                // requested.
                read_waiters::answer(self.shared.in_flight.reads.take(), &Err(Error::Stopped));
            }
            self.shared.consensus.to_raft.turn_here();
        }
        let result = match timeout(self.shared.local.config.request_timeout(), answered).await {
            Err(_) => Err(Error::Timeout),
            Ok(Err(_)) => Err(Error::Stopped),
            Ok(Ok(result)) => result,
        };
        result.inspect_err(|error| match error {
            Error::Timeout => tracing::warn!(
                timeout = ?self.shared.local.config.request_timeout(),
                "timed out waiting for read index response (local node might have slow network)"
            ),
            _ => tracing::warn!(%error, took = ?started.elapsed(), "a linearizable read failed"),
        })
    }

    /// Waits up to a second until this member has applied its current commit index.
    pub(crate) async fn wait_applied(&self) -> Result<(), Error> {
        let shared = &self.shared;
        let (waiter, answered) = ReadWaiter::new(Until::Applied);
        shared
            .in_flight
            .apply_waiters
            .wait(shared.consensus.raft.committed(), vec![waiter], || shared.consensus.raft.applied());
        match timeout(Duration::from_secs(1), answered).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(Error::Stopped),
            Err(_) => Err(Error::TimeoutWaitAppliedIndex),
        }
    }
}
