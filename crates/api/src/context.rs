//! The state that all RPC handlers share, and their common steps: admission, authentication, response headers.

use std::sync::Arc;
use std::time::Duration;

use mvcc::Revision;
use server::Server;
use tokio::sync::{Semaphore, watch as signal};

use crate::budget::Budget;
use crate::config::ApiConfig;
use crate::connection::stopped;
use crate::error::RequestError;
use crate::grpc::message::PIECE_BYTES;
use crate::grpc::metrics::GrpcMetrics;
use crate::grpc::{Call, Code, Message, Status};
use crate::response::wire::Header;

/// Maximum number of concurrent snapshot downloads; further ones fail with "too many requests". Each uses a thread
/// and prevents the database file from reusing the pages that it reads.
const SNAPSHOTS_MAX: usize = 16;

/// A shared handle to the member and the API's settings. All RPC handlers are methods of this type.
#[derive(Clone)]
pub(crate) struct Services {
    shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) server: Server,
    pub(crate) metrics: Arc<GrpcMetrics>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) max_txn_ops: usize,
    pub(crate) max_request_bytes: usize,
    pub(crate) fragment_limit_bytes: usize,
    pub(crate) progress_interval: Duration,
    pub(crate) election_timeout: Duration,
    /// Free slots for snapshot downloads, out of [`SNAPSHOTS_MAX`].
    pub(crate) snapshots: Semaphore,
    /// Number of running defragmentations, for the health service. `None` if StopGRPCServiceOnDefrag is off.
    pub(crate) pauses: Option<signal::Sender<usize>>,
    /// Becomes true at shutdown, which ends all streams.
    pub(crate) stop: signal::Receiver<bool>,
}

impl std::ops::Deref for Services {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

/// Whether a method is served by a learner too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnLearner {
    Served,
    Refused,
}

impl Services {
    pub(crate) fn new(
        config: &ApiConfig,
        server: Server,
        metrics: Arc<GrpcMetrics>,
        budget: Arc<Budget>,
        stop: signal::Receiver<bool>,
    ) -> Services {
        Services {
            shared: Arc::new(Shared {
                server,
                metrics,
                budget,
                max_txn_ops: config.max_txn_ops,
                max_request_bytes: config.max_request_bytes,
                fragment_limit_bytes: config.receive_limit_bytes(),
                progress_interval: config.watch_progress_notify_interval,
                election_timeout: config.election_timeout,
                snapshots: Semaphore::new(SNAPSHOTS_MAX),
                pauses: config.stop_serving_on_defrag.then(|| signal::Sender::new(0)),
                stop,
            }),
        }
    }

    /// Runs the checks that precede every unary call.
    pub(crate) fn admit_unary(&self, call: &Call, on_learner: OnLearner) -> Result<(), Status> {
        self.admit(call, on_learner, "unary").map(drop)
    }

    /// Runs the checks that precede every stream. Returns whether the stream requires a leader while it
    /// lasts.
    pub(crate) fn admit_stream(
        &self,
        call: &Call,
        on_learner: OnLearner,
    ) -> Result<LeaderRequirement, Status> {
        self.admit(call, on_learner, "stream")
    }

    /// Checks that this member can serve the call, and counts it. Compat: in the order of
    /// `v3rpc/interceptor.go`.
    fn admit(&self, call: &Call, on_learner: OnLearner, kind: &str) -> Result<LeaderRequirement, Status> {
        if self.server.is_repairing() {
            return Err(server::Error::Repairing.into());
        }
        if self.server.cluster().version().is_none() {
            return Err(server::Error::NotCapable.into());
        }
        if on_learner == OnLearner::Refused && self.server.is_learner() {
            return Err(server::Error::LearnerNotSupported.into());
        }
        let version = match call.metadata("client-api-version") {
            None => "unknown",
            Some(bytes) => {
                std::str::from_utf8(bytes).map_err(|_| Status::from(RequestError::InvalidClientApiVersion))?
            }
        };
        self.metrics.client_requests.with_label_values(&[kind, version]).inc();
        if call.metadata("hasleader") != Some(b"true") {
            return Ok(LeaderRequirement::None);
        }
        if self.server.raft().leader().is_none() {
            return Err(server::Error::NoLeader.into());
        }
        Ok(LeaderRequirement::Required)
    }

    /// Authenticates the caller, and returns a [`Server`] handle that acts as that user.
    ///
    /// Proposals are authorised when they are applied. For all other requests, the handler must check
    /// permissions.
    pub(crate) async fn server_for(&self, call: &Call) -> Result<Server, Status> {
        Ok(self.server.with_credentials(call.credentials()).await?)
    }

    /// Authenticates the caller, and fails unless it has admin rights.
    pub(crate) async fn server_for_admin(&self, call: &Call) -> Result<Server, Status> {
        let server = self.server_for(call).await?;
        server.require_admin()?;
        Ok(server)
    }

    /// Authenticates the caller, and rejects an anonymous one if authentication is enabled.
    pub(crate) async fn server_for_user(&self, call: &Call) -> Result<Server, Status> {
        let server = self.server_for(call).await?;
        server.require_user()?;
        Ok(server)
    }

    /// Counts a large response against the budget without delaying or ever ending it. For writes and leases.
    pub(crate) fn charged(&self, message: Message) -> Message {
        match message.payload_len() {
            ..=PIECE_BYTES => message,
            bytes => message.holding(self.budget.charge(bytes)),
        }
    }

    pub(crate) fn header(&self, revision: Revision) -> Header {
        Header {
            cluster_id: self.server.cluster_id().0,
            member_id: self.server.member_id().0,
            revision: revision.to_wire(),
            raft_term: self.server.raft().term().0,
        }
    }

    /// Returns a header with the store's current revision.
    pub(crate) fn header_now(&self) -> Header {
        self.header(self.server.view().revision())
    }

    /// Resolves with a stream's final status when the member shuts down or a required leader is lost.
    pub(crate) async fn forced_end(&self, requirement: LeaderRequirement) -> Status {
        let leader_lost = async {
            match requirement {
                LeaderRequirement::Required => self.leader_lost().await,
                LeaderRequirement::None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = leader_lost => server::Error::NoLeader.into(),
            () = stopped(self.stop.clone()) => shutdown_status(),
        }
    }

    /// Resolves after three election timeouts without a leader.
    ///
    /// Compat: etcd checks once per election timeout, and ends streams after three failed checks in a row.
    async fn leader_lost(&self) {
        const TIMEOUTS: u32 = 3;
        let mut leader = self.server.leader();
        loop {
            if leader.wait_for(Option::is_none).await.is_err() {
                return;
            }
            let back =
                tokio::time::timeout(self.election_timeout * TIMEOUTS, leader.wait_for(Option::is_some))
                    .await;
            if back.is_err() {
                return;
            }
        }
    }
}

/// Whether a stream's metadata contains `hasleader: true`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaderRequirement {
    Required,
    None,
}

/// Returns the status that ends streams at shutdown.
///
/// Compat: imitates a closed connection, because etcd closes it. Go's `KeepAliveOnce` then tries another
/// member, whereas it would return `etcdserver: server stopped` to its caller.
pub(crate) fn shutdown_status() -> Status {
    Status::new(Code::Unavailable, "transport is closing")
}

/// Converts the failure of a spawned task, which only happens at shutdown.
pub(crate) fn join_error_status(_: tokio::task::JoinError) -> Status {
    Status::new(Code::Unavailable, "etcdserver: server stopped")
}
