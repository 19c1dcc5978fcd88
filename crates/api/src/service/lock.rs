//! The Lock service. A claim holds the lock once no older claim exists.
//!
//! Source: etcd `server/etcdserver/api/v3lock/lock.go`.

use std::sync::Arc;

use bytes::Bytes;
use mvcc::{KeyRange, RangeQuery};
use proto::etcdserverpb::DeleteRangeRequest;
use proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

use super::rpcs;
use crate::claims::{first_of, with_unknown_code};
use crate::context::{OnLearner, Services};
use crate::grpc::{Call, Code, Message, Router, Status};
use crate::request::check;

const SERVICE: &str = "v3lockpb.Lock";

pub(super) fn register(services: &Services, router: &mut Router) {
    rpcs!(services, router, SERVICE, {
        "Lock" => unary(lock),
        "Unlock" => unary(unlock),
    });
}

impl Services {
    async fn lock(&self, call: Call, request: LockRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        self.acquire_lock(&Arc::new(call), request).await.map_err(with_unknown_code)
    }

    async fn acquire_lock(&self, call: &Arc<Call>, request: LockRequest) -> Result<Message, Status> {
        let claimed = self.claim(call, &request.name, request.lease, Bytes::new()).await?;
        let claim_guard = self.claim_guard(call, &claimed.claim);
        let key = claimed.claim.key.clone();
        let mut revision = claimed.revision;
        if self.wait_for_turn(call, &request.name, &claimed.claim).await? {
            // The claim's lease may have expired during the wait.
            let view = self.server.linearizable_view().await?;
            let own = self.read_claims(call, view, RangeQuery::latest(KeyRange::One(key.clone()))).await?;
            if first_of(&own).is_none() {
                return Err(Status::new(Code::Unknown, "mutex: session is expired"));
            }
            revision = own.revision;
        }
        claim_guard.disarm();
        let header = Some(self.header(revision).to_proto());
        Ok(Message::encode(&LockResponse { header, key }))
    }

    /// Deletes a lock's key. Compat: does not check that the caller owns the lock.
    async fn unlock(&self, call: Call, request: UnlockRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        let delete = DeleteRangeRequest { key: request.key, ..DeleteRangeRequest::default() };
        let deleted = async {
            check::delete_range(&delete)?;
            self.delete_for(&call, delete).await
        };
        let outcome = deleted.await.map_err(with_unknown_code)?;
        let header = Some(self.header(outcome.revision).to_proto());
        Ok(Message::encode(&UnlockResponse { header }))
    }
}
