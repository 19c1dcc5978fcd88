//! The Lease service: grant, revoke, keep-alive, time to live and list.

use auth::Access;
use lease::LeaseId;
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use server::LeaseKeys;
use server::offload::{INLINE_ITEMS_MAX, is_bulky, offload_if};

use super::rpcs;
use crate::context::{OnLearner, Services};
use crate::grpc::{Call, Code, Inbound, Message, Outbound, Router, Status};

const SERVICE: &str = "etcdserverpb.Lease";

pub(super) fn register(services: &Services, router: &mut Router) {
    rpcs!(services, router, SERVICE, {
        "LeaseGrant" => summarized_unary(lease_grant),
        "LeaseRevoke" => summarized_unary(lease_revoke),
        "LeaseTimeToLive" => unary(lease_time_to_live),
        "LeaseLeases" => unary(lease_leases),
        "LeaseKeepAlive" => bidi_stream(lease_keep_alive),
    });
}

impl Services {
    async fn lease_grant(&self, call: Call, request: LeaseGrantRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        let (id, ttl) = self
            .server_for_user(&call)
            .await?
            .lease_grant(LeaseId::from_wire(request.id), request.ttl)
            .await?;
        let header = Some(self.header_now().to_proto());
        Ok(Message::encode(&LeaseGrantResponse { header, id: id.0, ttl, error: String::new() }))
    }

    async fn lease_revoke(&self, call: Call, request: LeaseRevokeRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        let revision = self.server_for_user(&call).await?.lease_revoke(LeaseId(request.id)).await?;
        Ok(Message::encode(&LeaseRevokeResponse { header: Some(self.header(revision).to_proto()) }))
    }

    async fn lease_time_to_live(
        &self,
        call: Call,
        request: LeaseTimeToLiveRequest,
    ) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        let keys = if request.keys { LeaseKeys::Listed } else { LeaseKeys::Omitted };
        let server = self.server_for_user(&call).await?;
        let times = server.lease_times(LeaseId(request.id), keys).await?;
        let header = Some(self.header_now().to_proto());
        let response = match times {
            Some(times) => LeaseTimeToLiveResponse {
                header,
                id: request.id,
                ttl: times.remaining_secs,
                granted_ttl: times.granted_secs,
                keys: times.keys,
            },
            // Compat: an unknown lease is not an error.
            None => LeaseTimeToLiveResponse { header, id: request.id, ttl: -1, ..Default::default() },
        };
        let is_long = is_bulky(&response.keys);
        let encode = move || server.may_read_keys(&response.keys).map(|()| Message::encode(&response));
        Ok(self.charged(offload_if(is_long, encode).await??))
    }

    async fn lease_leases(&self, call: Call, _: LeaseLeasesRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        let leases = self.server.leases().await;
        self.server_for_user(&call).await?.may_access_leased(&leases, Access::Read).await?;
        let (header, is_long) = (Some(self.header_now().to_proto()), leases.len() > INLINE_ITEMS_MAX);
        let encode = move || {
            let leases = leases.into_iter().map(|id| LeaseStatus { id: id.0 }).collect();
            Message::encode(&LeaseLeasesResponse { header, leases })
        };
        Ok(self.charged(offload_if(is_long, encode).await?))
    }

    async fn lease_keep_alive(&self, call: Call, inbound: Inbound, out: Outbound) -> Result<(), Status> {
        let requirement = self.admit_stream(&call, OnLearner::Refused)?;
        tokio::select! {
            outcome = self.renew_all(&call, inbound, &out) => outcome,
            status = self.forced_end(requirement) => Err(status),
        }
    }

    async fn renew_all(&self, call: &Call, mut inbound: Inbound, out: &Outbound) -> Result<(), Status> {
        let failures = &self.metrics.stream_failures;
        let count = |status: &Status| {
            if status.code != Code::Canceled {
                failures.with_label_values(&["receive", "lease-keepalive"]).inc();
            }
        };
        while let Some(request) = inbound.next::<LeaseKeepAliveRequest>().await.inspect_err(count)? {
            // Compat: the header is from before the renewal.
            let header = Some(self.header_now().to_proto());
            // An unknown or expired lease is reported with a TTL of 0.
            let server = self.server_for_user(call).await?;
            server.may_access_leased(&[LeaseId(request.id)], Access::Write).await?;
            let ttl = server.lease_renew(LeaseId(request.id)).await?.unwrap_or(0);
            out.send(Message::encode(&LeaseKeepAliveResponse { header, id: request.id, ttl })).await?;
        }
        Ok(())
    }
}
