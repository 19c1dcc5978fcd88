//! Calls of the Maintenance service. Those that take an endpoint open their own connection to that member.

use proto::etcdserverpb::*;
use proto::kelsonpb::{UsageReport, UsageRequest};
use tonic::{Code, Status, Streaming};

use crate::call::{calls, to_go_status};
use crate::retry::Repeat;
use crate::{Client, Error};

calls! {
    alarm(AlarmRequest) -> AlarmResponse: "/etcdserverpb.Maintenance/Alarm", Harmless;
    move_leader(MoveLeaderRequest) -> MoveLeaderResponse: "/etcdserverpb.Maintenance/MoveLeader", Harmless;
    downgrade(DowngradeRequest) -> DowngradeResponse: "/etcdserverpb.Maintenance/Downgrade", OnlyUnsent;
    hash(HashRequest) -> HashResponse: "/etcdserverpb.Maintenance/Hash", Harmless;
}

impl Client {
    pub async fn status(&self, endpoint: &str) -> Result<StatusResponse, Error> {
        self.dial(endpoint)?.own_status().await
    }

    /// Returns the status of any endpoint, over this client's connections. For polling a client with one endpoint.
    pub async fn own_status(&self) -> Result<StatusResponse, Error> {
        let request = StatusRequest { with_conditions: true };
        self.unary("/etcdserverpb.Maintenance/Status", Repeat::Harmless, request).await
    }

    pub async fn hash_kv(&self, endpoint: &str, revision: i64) -> Result<HashKvResponse, Error> {
        let member = self.dial(endpoint)?;
        member.unary("/etcdserverpb.Maintenance/HashKV", Repeat::Harmless, HashKvRequest { revision }).await
    }

    /// Returns what fills the member's store. Go's etcd answers with `Unimplemented`. A client that has only this
    /// endpoint uses its own connection, so that polling costs no handshakes.
    pub async fn usage(&self, endpoint: &str) -> Result<UsageReport, Error> {
        let is_own = self.endpoints().map(crate::Endpoint::as_str).eq([endpoint]);
        let member = if is_own { self.clone() } else { self.dial(endpoint)? };
        member.unary("/kelsonpb.Usage/Report", Repeat::OnlyUnsent, UsageRequest {}).await
    }

    pub async fn defragment(&self, endpoint: &str) -> Result<DefragmentResponse, Error> {
        let member = self.dial(endpoint)?;
        member.unary("/etcdserverpb.Maintenance/Defragment", Repeat::OnlyUnsent, DefragmentRequest {}).await
    }

    /// Starts downloading a snapshot from any endpoint. To choose the member, use a client with one endpoint.
    pub async fn snapshot(&self) -> Result<SnapshotStream, Error> {
        let mut attempt = 0;
        let endpoints = self.endpoints().count();
        loop {
            match self.open_snapshot().await {
                // Compat: retry without limit until the first message arrives.
                Err(Error::Rpc(status))
                    if Repeat::Harmless.allows(&status, endpoints) || self.is_stale(&status) =>
                {
                    attempt += 1;
                    let pause = crate::retry::pause_before(attempt, endpoints, 0.5);
                    tokio::time::sleep(pause).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn open_snapshot(&self) -> Result<SnapshotStream, Error> {
        let method = "/etcdserverpb.Maintenance/Snapshot";
        let mut pieces = self.server_streaming(method, SnapshotRequest {}).await?;
        match pieces.message().await.map_err(to_go_status)? {
            Some(first) => Ok(SnapshotStream { first: Some(first), pieces }),
            None => Err(Status::new(Code::Internal, "snapshot stream ended before its first piece").into()),
        }
    }
}

/// The pieces of a snapshot. The last one is the SHA-256 of the others.
pub struct SnapshotStream {
    first: Option<SnapshotResponse>,
    pieces: Streaming<SnapshotResponse>,
}

impl SnapshotStream {
    /// Returns the storage version, which old members leave empty. Call it before [`SnapshotStream::next`].
    pub fn version(&self) -> &str {
        self.first.as_ref().map_or("", |first| first.version.as_str())
    }

    /// Returns the next piece, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<SnapshotResponse>, Error> {
        match self.first.take() {
            Some(first) => Ok(Some(first)),
            None => Ok(self.pieces.message().await.map_err(to_go_status)?),
        }
    }
}
