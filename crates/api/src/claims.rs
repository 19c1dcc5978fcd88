//! Claims, the basis of locks and elections. A claim is a key `<name>/<lease in hex>`; the oldest owns the
//! name.
//!
//! Compat: Go's `client/v3/concurrency` creates the same keys, so its claims and ours wait in one queue.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mvcc::watch::{Filters, Output, WatchSpec, WatchStart};
use mvcc::{KeyRange, RangeQuery, RangeResult, Revision, RevisionFilters, Sort, SortOrder, SortTarget, View};
use prost::Message as _;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};
use proto::mvccpb::KeyValue;

use crate::context::{LeaderRequirement, Services, shutdown_status};
use crate::grpc::{Call, Code, Status};

/// TTL of the lease that is granted if the request names none. The client must renew it.
const LEASE_TTL: Duration = Duration::from_secs(60);

/// The key of a client that owns a name or waits for it.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(crate) key: Bytes,
    pub(crate) lease: i64,
    pub(crate) create_revision: i64,
}

/// The result of [`Services::claim`].
pub(crate) struct Claimed {
    pub(crate) claim: Claim,
    pub(crate) revision: Revision,
    /// The value of the existing claim, if this lease had already claimed the name.
    pub(crate) earlier_value: Option<Bytes>,
}

/// Returns the key range of all claims to `name`.
pub(crate) fn claims_to(name: &[u8]) -> KeyRange {
    // '0' follows '/'.
    KeyRange::Span { start: [name, b"/"].concat().into(), end: [name, b"0"].concat().into() }
}

/// Formats a lease ID. Compat: uses a minus sign, like Go's `%x`.
fn hex(lease: i64) -> String {
    let sign = if lease < 0 { "-" } else { "" };
    format!("{sign}{:x}", lease.unsigned_abs())
}

/// Replaces the code of any status except the shutdown status with Unknown.
///
/// Compat: etcd serves locks and elections through an internal client, which loses the codes of errors.
pub(crate) fn with_unknown_code(status: Status) -> Status {
    if status == shutdown_status() { status } else { Status { code: Code::Unknown, ..status } }
}

impl Services {
    /// Creates a claim to `name`, unless the lease already has one. Grants a new lease if `lease` is 0.
    pub(crate) async fn claim(
        &self,
        call: &Call,
        name: &[u8],
        lease: i64,
        value: Bytes,
    ) -> Result<Claimed, Status> {
        let server = self.server_for_user(call).await?;
        let lease = match lease {
            0 => server.lease_grant(None, LEASE_TTL.as_secs() as i64).await?.0.0,
            given => given,
        };
        let key = Bytes::from([name, b"/", hex(lease).as_bytes()].concat());
        let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
        let get = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let txn = TxnRequest {
            compare: vec![is_created_at(&key, 0)],
            success: vec![operation(Request::RequestPut(put))],
            failure: vec![operation(Request::RequestRange(get))],
        };
        let (revision, outcome) = self.txn_for(call, txn).await?;
        let earlier = match &outcome.responses[..] {
            [apply::OpOutcome::Range(range)] => range.records.first().and_then(key_value),
            _ => None,
        };
        let create_revision = earlier.as_ref().map_or(revision.to_wire(), |earlier| earlier.create_revision);
        let claim = Claim { key, lease, create_revision };
        Ok(Claimed { claim, revision, earlier_value: earlier.map(|earlier| earlier.value) })
    }

    /// Returns a guard that deletes the claim if the call fails or is cancelled.
    pub(crate) fn claim_guard(&self, call: &Arc<Call>, claim: &Claim) -> ClaimGuard {
        ClaimGuard { services: self.clone(), call: call.clone(), claim: Some(claim.clone()) }
    }

    /// Waits until all older claims to `name` are deleted. Returns whether there were any.
    pub(crate) async fn wait_for_turn(
        &self,
        call: &Call,
        name: &[u8],
        claim: &Claim,
    ) -> Result<bool, Status> {
        let earlier = RangeQuery {
            limit: Some(1),
            sort: Sort { order: SortOrder::Descend, target: SortTarget::Create },
            filters: RevisionFilters {
                max_create: Some(claim.create_revision - 1),
                ..RevisionFilters::default()
            },
            ..RangeQuery::latest(claims_to(name))
        };
        let mut has_waited = false;
        loop {
            // A local read suffices: this member has applied the claim, and therefore all older ones.
            let found = self.read_claims(call, self.server.view(), earlier.clone()).await?;
            let Some(before) = first_of(&found) else { return Ok(has_waited) };
            let revision = found.revision;
            // Holding the result would prevent the database file from reusing free pages.
            drop(found);
            has_waited = true;
            self.wait_until_deleted(before.key, revision).await?;
        }
    }

    /// Checks the caller's read permission, then runs `query`.
    pub(crate) async fn read_claims(
        &self,
        call: &Call,
        view: Arc<View>,
        query: RangeQuery,
    ) -> Result<RangeResult, Status> {
        let (key, range_end) = match &query.keys {
            KeyRange::One(key) => (key, Bytes::new()),
            KeyRange::Span { start, end } => (start, end.clone()),
            KeyRange::From(key) => (key, Bytes::from_static(b"\0")),
        };
        self.server_for(call).await?.may_read(key, &range_end)?;
        self.read_view(view, query).await
    }

    /// Waits until `key`, which existed at `revision`, is deleted. Also returns if a compaction cancels the
    /// watch.
    async fn wait_until_deleted(&self, key: Bytes, revision: Revision) -> Result<(), Status> {
        let spec = watch_of(KeyRange::One(key), revision.next(), Filters { no_put: true, no_delete: false });
        let mut stream = self.open_hub_stream().await;
        stream.create(spec, revision).map_err(|error| Status::new(Code::Unknown, error.to_string()))?;
        loop {
            let output = tokio::select! {
                output = std::future::poll_fn(|cx| stream.poll_next(cx)) => output,
                status = self.forced_end(LeaderRequirement::None) => return Err(status),
            };
            match output {
                Output::Events(_) | Output::Canceled { .. } => return Ok(()),
                Output::Created(_) | Output::Progress { .. } => {}
            }
        }
    }

    /// Executes `request` if the claim still exists. Returns the store's revision and whether it was
    /// executed.
    pub(crate) async fn if_claimed(
        &self,
        call: &Call,
        key: &Bytes,
        create_revision: i64,
        request: Request,
    ) -> Result<(Revision, bool), Status> {
        let txn = TxnRequest {
            compare: vec![is_created_at(key, create_revision)],
            success: vec![operation(request)],
            failure: Vec::new(),
        };
        let (revision, outcome) = self.txn_for(call, txn).await?;
        Ok((revision, outcome.succeeded))
    }

    pub(crate) async fn withdraw(
        &self,
        call: &Call,
        key: &Bytes,
        create_revision: i64,
    ) -> Result<Revision, Status> {
        let delete = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
        Ok(self.if_claimed(call, key, create_revision, Request::RequestDeleteRange(delete)).await?.0)
    }
}

/// Withdraws a claim when it is dropped.
pub(crate) struct ClaimGuard {
    services: Services,
    /// Supplies the credentials for the deletion.
    call: Arc<Call>,
    claim: Option<Claim>,
}

impl ClaimGuard {
    /// Consumes the guard and keeps the claim.
    pub(crate) fn disarm(mut self) {
        self.claim = None;
    }
}

impl Drop for ClaimGuard {
    fn drop(&mut self) {
        let Some(claim) = self.claim.take() else { return };
        let (services, call) = (self.services.clone(), self.call.clone());
        tokio::spawn(async move {
            if let Err(error) = services.withdraw(&call, &claim.key, claim.create_revision).await {
                tracing::warn!(%error, key = %claim.key.escape_ascii(), "failed to delete a lock or election key; it remains until its lease expires");
            }
        });
    }
}

pub(crate) fn watch_of(range: KeyRange, start: Revision, filters: Filters) -> WatchSpec {
    WatchSpec {
        range,
        start: WatchStart::From(start),
        prev_kv: false,
        filters,
        progress_notify: false,
        fragment: false,
        id: None,
    }
}

/// Decodes the first record of a range result, if there is one.
pub(crate) fn first_of(found: &RangeResult) -> Option<KeyValue> {
    found.iter().next().and_then(|record| KeyValue::decode(record).ok())
}

fn key_value(record: &Bytes) -> Option<KeyValue> {
    KeyValue::decode(record.clone()).ok()
}

/// Builds a comparison of the key's create revision. Revision 0 matches a key that does not exist.
fn is_created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        key: key.clone(),
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Compare::default()
    }
}

fn operation(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}
