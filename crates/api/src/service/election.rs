//! The Election service. The owner of the oldest claim is the leader, and proclaims a value in that key.
//!
//! Source: etcd `server/etcdserver/api/v3election/election.go`.

use std::sync::Arc;

use bytes::Bytes;
use mvcc::watch::{Filters, Output};
use mvcc::{KeyRange, RangeQuery, Revision, Sort, SortOrder, SortTarget};
use prost::Message as _;
use proto::etcdserverpb::PutRequest;
use proto::etcdserverpb::request_op::Request;
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};

use super::rpcs;
use crate::claims::{claims_to, first_of, watch_of, with_unknown_code};
use crate::context::{OnLearner, Services};
use crate::grpc::{Call, Code, Message, Outbound, Router, Status};

const SERVICE: &str = "v3electionpb.Election";

pub(super) fn register(services: &Services, router: &mut Router) {
    rpcs!(services, router, SERVICE, {
        "Campaign" => unary(campaign),
        "Proclaim" => unary(proclaim),
        "Leader" => unary(leader_of),
        "Resign" => unary(resign),
        "Observe" => server_stream(observe),
    });
}

fn not_leader() -> Status {
    Status::new(Code::Unknown, "election: not leader")
}

/// Returns a query for the oldest claim to `name`, which is the leader's.
fn oldest(name: &[u8]) -> RangeQuery {
    RangeQuery {
        limit: Some(1),
        sort: Sort { order: SortOrder::Ascend, target: SortTarget::Create },
        ..RangeQuery::latest(claims_to(name))
    }
}

fn require_leader_key(leader: Option<LeaderKey>) -> Result<LeaderKey, Status> {
    leader.ok_or_else(|| Status::new(Code::Unknown, "\"leader\" field must be provided"))
}

impl Services {
    async fn campaign(&self, call: Call, request: CampaignRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        self.win_election(&Arc::new(call), request).await.map_err(with_unknown_code)
    }

    async fn win_election(&self, call: &Arc<Call>, request: CampaignRequest) -> Result<Message, Status> {
        let CampaignRequest { name, lease, value } = request;
        let claimed = self.claim(call, &name, lease, value.clone()).await?;
        let claim = claimed.claim;
        let claim_guard = self.claim_guard(call, &claim);
        let leader = LeaderKey {
            name: name.clone(),
            key: claim.key.clone(),
            rev: claim.create_revision,
            lease: claim.lease,
        };
        if claimed.earlier_value.is_some_and(|earlier| earlier != value) {
            self.put_leader_value(call, &leader, value).await?;
        }
        self.wait_for_turn(call, &name, &claim).await?;
        claim_guard.disarm();
        // Compat: the header has the revision of the claim, not that at which the election was won.
        let header = Some(self.header(claimed.revision).to_proto());
        Ok(Message::encode(&CampaignResponse { header, leader: Some(leader) }))
    }

    async fn proclaim(&self, call: Call, request: ProclaimRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        let revision = self
            .put_leader_value(&call, &require_leader_key(request.leader)?, request.value)
            .await
            .map_err(with_unknown_code)?;
        Ok(Message::encode(&ProclaimResponse { header: Some(self.header(revision).to_proto()) }))
    }

    async fn put_leader_value(
        &self,
        call: &Call,
        leader: &LeaderKey,
        value: Bytes,
    ) -> Result<Revision, Status> {
        let put = PutRequest { key: leader.key.clone(), value, lease: leader.lease, ..PutRequest::default() };
        match self.if_claimed(call, &leader.key, leader.rev, Request::RequestPut(put)).await? {
            (revision, true) => Ok(revision),
            (_, false) => Err(not_leader()),
        }
    }

    /// Deletes the leader's claim. Compat: succeeds even if the claim no longer exists.
    async fn resign(&self, call: Call, request: ResignRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        let leader = require_leader_key(request.leader)?;
        let revision = self.withdraw(&call, &leader.key, leader.rev).await.map_err(with_unknown_code)?;
        Ok(Message::encode(&ResignResponse { header: Some(self.header(revision).to_proto()) }))
    }

    async fn leader_of(&self, call: Call, request: LeaderRequest) -> Result<Message, Status> {
        self.admit_unary(&call, OnLearner::Refused)?;
        let view = self.server.linearizable_view().await.map_err(|error| with_unknown_code(error.into()))?;
        let found = self.read_claims(&call, view, oldest(&request.name)).await.map_err(with_unknown_code)?;
        let leader = first_of(&found).ok_or_else(|| Status::new(Code::Unknown, "election: no leader"))?;
        Ok(self.leader_response(found.revision, leader))
    }

    fn leader_response(&self, revision: Revision, leader: KeyValue) -> Message {
        let header = Some(self.header(revision).to_proto());
        Message::encode(&LeaderResponse { header, kv: Some(leader) })
    }

    async fn observe(&self, call: Call, request: LeaderRequest, out: Outbound) -> Result<(), Status> {
        let requirement = self.admit_stream(&call, OnLearner::Refused)?;
        tokio::select! {
            outcome = self.stream_leaders(&call, &request.name, &out) => outcome,
            status = self.forced_end(requirement) => Err(status),
        }
    }

    /// Streams the current leader's key and each update of it, then does the same for each later leader.
    async fn stream_leaders(&self, call: &Call, name: &[u8], out: &Outbound) -> Result<(), Status> {
        loop {
            let view =
                self.server.linearizable_view().await.map_err(|error| with_unknown_code(error.into()))?;
            let found = self.read_claims(call, view, oldest(name)).await.map_err(with_unknown_code)?;
            let (revision, leader) = (found.revision, first_of(&found));
            drop(found);
            match leader {
                Some(leader) => {
                    let key = leader.key.clone();
                    out.send(self.leader_response(revision, leader)).await?;
                    self.stream_puts(KeyRange::One(key), revision, out).await?;
                }
                None => self.wait_for_claim(name, revision).await?,
            }
        }
    }

    /// Streams the puts of `key` until it is deleted or a compaction cancels the watch.
    async fn stream_puts(&self, key: KeyRange, after: Revision, out: &Outbound) -> Result<(), Status> {
        let mut stream = self.open_hub_stream().await;
        create(&mut stream, key, after, Filters::default())?;
        loop {
            let batch = match std::future::poll_fn(|cx| stream.poll_next(cx)).await {
                Output::Events(batch) => batch,
                Output::Canceled { reason: mvcc::watch::CancelReason::Unreadable, .. } => {
                    return Err(server::Error::Damaged.into());
                }
                Output::Canceled { .. } => return Ok(()),
                Output::Created(_) | Output::Progress { .. } => continue,
            };
            for event in batch.events {
                let Ok(event) = Event::decode(event) else { return Ok(()) };
                let is_put = event.r#type() == EventType::Put;
                let Some(leader) = event.kv.filter(|_| is_put) else { return Ok(()) };
                out.send(self.leader_response(batch.revision, leader)).await?;
            }
        }
    }

    async fn wait_for_claim(&self, name: &[u8], after: Revision) -> Result<(), Status> {
        let mut stream = self.open_hub_stream().await;
        create(&mut stream, claims_to(name), after, Filters { no_put: false, no_delete: true })?;
        loop {
            match std::future::poll_fn(|cx| stream.poll_next(cx)).await {
                Output::Events(_) | Output::Canceled { .. } => return Ok(()),
                Output::Created(_) | Output::Progress { .. } => {}
            }
        }
    }
}

fn create(
    stream: &mut mvcc::watch::Stream,
    range: KeyRange,
    after: Revision,
    filters: Filters,
) -> Result<(), Status> {
    let created = stream.create(watch_of(range, after.next(), filters), after);
    created.map(drop).map_err(|error| Status::new(Code::Unknown, error.to_string()))
}
