//! The HTTP handlers of the peer port. Statuses and texts are etcd's
//! (`server/etcdserver/api/rafthttp/http.go`, `etcdhttp/peer.go`, `server/lease/leasehttp/http.go`).

use proto::version::RELEASE;
use std::convert::Infallible;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use http::header::{ALLOW, AUTHORIZATION, CONNECTION, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, Method, Request, Response, StatusCode, Version};
use http_body::Body as _;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use lease::LeaseId;
use membership::{Member, MemberId, encode_members};
use mvcc::Revision;
use prost::Message;
use proto::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveResponse, ResponseHeader,
};
use proto::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use raft::codec;
use server::offload::{is_bulky, offload_if};
use server::{Credentials, Error, LeaseKeys};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::activity::Contact;
use crate::body::Body;
use crate::hash_kv::{HashKvHeaderJson, HashKvJson, HashKvRequestJson};
use crate::headers::{
    CLUSTER_ID, Incompatible, MIN_CLUSTER_VERSION, RAFT_TO, SERVER_FROM, SERVER_VERSION_NAME, VERSION_MIN,
    hex, parse_id, peer_urls, sender,
};
use crate::local::Local;
use crate::peer::Peer;
use crate::peers::Peers;
use crate::stream::Admitted;
use crate::stream_kind::StreamKind;
use crate::{conditions, kept_hashes, reader, snapshot, stream};

const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const PROTOBUF: HeaderValue = HeaderValue::from_static("application/protobuf");

/// Maximum size of a posted message, a fraction of the limit on streams. Source: etcd `rafthttp/http.go`,
/// where `connReadLimitByte` limits only a single read.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Maximum size of a lease request. Source: etcd `leasehttp/http.go`.
const LEASE_REQUEST_BYTES_MAX: usize = 64 << 10;

/// Maximum size of a hash request.
const HASH_REQUEST_BYTES_MAX: usize = 64 << 10;

/// Signals the listener to take the connection away from hyper and serve a stream on it directly.
pub type Takeover = oneshot::Sender<Admitted>;

/// Routes a request to its handler. Never returns if a stream takes the connection over.
pub async fn respond(
    local: &Arc<Local>,
    peers: &Peers,
    request: Request<Incoming>,
    takeover: Option<Takeover>,
) -> Response<Body> {
    let path = request.uri().path().to_owned();
    match path.as_str() {
        "/raft" => pipeline(local, peers, request).await,
        "/raft/snapshot" => receive_snapshot(local, peers, request).await,
        "/raft/probing" => probing(),
        "/members" => members(local, &request),
        "/members/hashkv" => hash_kv(local, request).await,
        "/leases" => renew(local, request).await,
        "/leases/internal" => lease_times(local, request).await,
        "/downgrade/enabled" => downgrade_enabled(local, &request).await,
        "/kelson/low-disk" => plain_text(&request, local.server().is_low_on_disk()),
        "/kelson/activity" => plain_text(&request, local.server().activity().name()),
        "/kelson/fitness" => plain_text(&request, local.server().fitness().name()),
        "/kelson/hashes" => plain_text(&request, kept_hashes::encode(&local.server().kept_hashes())),
        "/version" => version(local, &request),
        path if path.starts_with("/raft/stream/") => open_stream(local, peers, &request, takeover).await,
        path if path.starts_with("/members/promote/") => promote(local, &request).await,
        _ => error(StatusCode::NOT_FOUND, "404 page not found"),
    }
}

// --- raft ---

/// Checks the version and cluster ID of a raft request, and registers an unknown sender as a remote.
fn admit(local: &Arc<Local>, peers: &Peers, headers: &HeaderMap) -> Result<(), Box<Response<Body>>> {
    if let Err(incompatible) = local.identity().check(headers) {
        // Compat: etcd's log messages.
        let message = match incompatible {
            Incompatible::Version => "failed version compatibility check",
            Incompatible::ClusterId => "request cluster ID mismatch",
        };
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        tracing::warn!(
            local_member_id = %local.identity().member_id,
            local_member_server_version = RELEASE,
            local_member_server_minimum_cluster_version = %VERSION_MIN,
            local_member_cluster_id = %local.identity().cluster_id,
            remote_peer_server_name = text(SERVER_FROM),
            remote_peer_server_version = text(SERVER_VERSION_NAME),
            remote_peer_server_minimum_cluster_version = text(MIN_CLUSTER_VERSION),
            remote_peer_cluster_id = text(CLUSTER_ID),
            "{message}"
        );
        if incompatible == Incompatible::ClusterId {
            conditions::report_foreign(local, text(CLUSTER_ID), &peer_urls(headers).join(","));
        }
        let mut refusal = error(StatusCode::PRECONDITION_FAILED, &incompatible.to_string());
        add_cluster_id(local, &mut refusal);
        return Err(Box::new(refusal));
    }
    if let Some(from) = sender(headers)
        && !local.server().is_removed(from)
    {
        let is_known = peers.known(from).is_some();
        if !is_known {
            let urls = peer_urls(headers);
            local.server().note_caller(from, &urls);
            peers.add_remote(from, urls);
            examine_if_stranger(local, peers, from);
        }
    }
    Ok(())
}

/// Lets the server examine a remote in the background, if it is a stranger.
fn examine_if_stranger(local: &Local, peers: &Peers, id: MemberId) {
    let server = local.server().clone();
    if server.is_stranger(id)
        && let Some(remote) = peers.known_or_remote(id)
        && remote.claim_examination()
    {
        let urls = remote.urls();
        remote.spawn(local, async move { server.examine_stranger(id, &urls).await });
    }
}

fn add_cluster_id(local: &Local, response: &mut Response<Body>) {
    let headers = response.headers_mut();
    headers.insert(CLUSTER_ID, hex(local.identity().cluster_id.0));
}

async fn pipeline(local: &Arc<Local>, peers: &Peers, request: Request<Incoming>) -> Response<Body> {
    if request.method() != Method::POST {
        return method_not_allowed("POST");
    }
    if let Err(refusal) = admit(local, peers, request.headers()) {
        return *refusal;
    }
    let mut response = match sender(request.headers()) {
        None => error(StatusCode::BAD_REQUEST, "error unmarshalling raft message"),
        Some(from) => receive_message(local, peers, from, request.into_body()).await,
    };
    add_cluster_id(local, &mut response);
    response
}

async fn receive_message(
    local: &Arc<Local>,
    peers: &Peers,
    from: MemberId,
    body: Incoming,
) -> Response<Body> {
    let label = peers.label_of(from);
    let failed = || local.metrics.received_failures.with_label_values(&[&label]).inc();
    let Ok(bytes) = read(body, MESSAGE_BYTES_MAX, local).await else {
        failed();
        return error(StatusCode::BAD_REQUEST, "error reading raft message");
    };
    local.metrics.received_bytes.with_label_values(&[&label]).inc_by(bytes.len() as f64);
    let message = match codec::decode_message(bytes) {
        Ok(message) => message,
        Err(why) => {
            tracing::warn!(remote_peer_id = %from, error = %why, "failed to unmarshal Raft message");
            failed();
            return error(StatusCode::BAD_REQUEST, "error unmarshalling raft message");
        }
    };
    let taken = reader::enqueue_for_raft(local.server(), from, message);
    local.server().step_received();
    match taken {
        Ok(()) => {
            if let Some(peer) = peers.known(from) {
                peer.record(local, Contact::MessageAccepted);
            }
            status(StatusCode::NO_CONTENT)
        }
        Err(why) => {
            tracing::warn!(remote_peer_id = %from, error = %why, "failed to process Raft message");
            failed();
            let mut refusal = error(StatusCode::INTERNAL_SERVER_ERROR, "error processing raft message");
            // Compat: etcd breaks the connection here.
            refusal.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            refusal
        }
    }
}

async fn receive_snapshot(local: &Arc<Local>, peers: &Peers, request: Request<Incoming>) -> Response<Body> {
    if request.method() != Method::POST {
        return method_not_allowed("POST");
    }
    if let Err(refusal) = admit(local, peers, request.headers()) {
        return *refusal;
    }
    let mut response = match sender(request.headers()) {
        None => error(StatusCode::BAD_REQUEST, "failed to decode raft message (no sender)"),
        Some(from) => match snapshot::receive(local, peers, from, request.into_body()).await {
            Ok(()) => status(StatusCode::NO_CONTENT),
            Err(snapshot::Rejection(code, text)) => error(code, &text),
        },
    };
    add_cluster_id(local, &mut response);
    response
}

async fn open_stream(
    local: &Arc<Local>,
    peers: &Peers,
    request: &Request<Incoming>,
    takeover: Option<Takeover>,
) -> Response<Body> {
    if request.method() != Method::GET {
        return method_not_allowed("GET");
    }
    let admitted =
        admit(local, peers, request.headers()).and_then(|()| requested_stream(local, peers, request));
    let (mut response, admitted) = match admitted {
        Ok(stream) => (status(StatusCode::OK), Some(stream)),
        Err(refusal) => (*refusal, None),
    };
    add_cluster_id(local, &mut response);
    response.headers_mut().insert(SERVER_VERSION_NAME, HeaderValue::from_static(RELEASE));
    let Some((peer, kind)) = admitted else { return response };
    if let Some(takeover) = takeover
        && request.version() == Version::HTTP_11
        && request.body().is_end_stream()
    {
        let headers = std::mem::take(response.headers_mut());
        // An error means that the connection is already closing.
        takeover.send(Admitted { peer, kind, headers }).ok();
        match std::future::pending::<Infallible>().await {}
    }
    *response.body_mut() = stream::begin(local, peer, kind);
    response
}

/// Returns the peer and the kind of the requested stream, or the response that rejects the request.
fn requested_stream(
    local: &Arc<Local>,
    peers: &Peers,
    request: &Request<Incoming>,
) -> Result<(Arc<Peer>, StreamKind), Box<Response<Body>>> {
    let refused = |code, text| Err(Box::new(error(code, text)));
    let path = request.uri().path();
    let split = path.rsplit_once('/').unwrap_or((path, ""));
    let Some(kind) = StreamKind::BOTH.into_iter().find(|kind| kind.path() == split.0) else {
        return refused(StatusCode::NOT_FOUND, "invalid path");
    };
    let Some(from) = parse_id(split.1, 16) else {
        return refused(StatusCode::NOT_FOUND, "invalid from");
    };
    let to = request.headers().get(RAFT_TO).and_then(|to| to.to_str().ok()).unwrap_or_default();
    // Compat: start scripts wait for these texts.
    let warn = |message: &str| {
        let own = local.identity();
        tracing::warn!(
            local_member_id = %own.member_id,
            remote_peer_id_stream_handler = %own.member_id,
            remote_peer_id_header = to,
            remote_peer_id_from = %from,
            cluster_id = %own.cluster_id,
            "{message}"
        );
    };
    if local.server().is_removed(from) {
        warn("rejected stream from remote peer because it was removed");
        return refused(StatusCode::GONE, "removed member");
    }
    let Some(peer) = peers.known(from) else {
        warn("failed to find remote peer in cluster");
        // `admit` has registered the sender as a remote. The sender will retry.
        return refused(StatusCode::NOT_FOUND, "error sender not found");
    };
    if to != local.identity().member_id.to_string() {
        warn("ignored streaming request; ID mismatch");
        return refused(StatusCode::PRECONDITION_FAILED, "to field mismatch");
    }
    Ok((peer, kind))
}

fn probing() -> Response<Body> {
    let now = jiff::Timestamp::now();
    let mut response = Response::new(Body::from(format!("{{\"OK\":true,\"Now\":\"{now}\"}}\n")));
    response.headers_mut().insert(CONTENT_TYPE, TEXT);
    response
}

// --- the cluster ---

fn member_list<'a>(members: impl IntoIterator<Item = &'a Member>) -> Response<Body> {
    json_response(&format!("{}\n", encode_members(members)))
}

fn members(local: &Local, request: &Request<Incoming>) -> Response<Body> {
    if request.method() != Method::GET {
        return method_not_allowed("GET");
    }
    let mut response = member_list(&local.server().members_for_peers());
    add_cluster_id(local, &mut response);
    response
}

async fn promote(local: &Local, request: &Request<Incoming>) -> Response<Body> {
    if request.method() != Method::POST {
        return method_not_allowed("POST");
    }
    let path = request.uri().path();
    let id = path.strip_prefix("/members/promote/").unwrap_or(path);
    let mut response = match parse_id(id, 10) {
        None => error(StatusCode::NOT_FOUND, &format!("member {id} not found in cluster")),
        Some(id) => match promote_for(local, id, request.headers().get(AUTHORIZATION)).await {
            Ok(members) => member_list(&members),
            Err(why @ Error::MemberNotFound) => error(StatusCode::NOT_FOUND, &why.to_string()),
            Err(why @ (Error::MemberNotLearner | Error::LearnerNotReady)) => {
                error(StatusCode::PRECONDITION_FAILED, &why.to_string())
            }
            Err(why) => {
                tracing::warn!(error = %why, "failed to promote a member");
                internal_error()
            }
        },
    };
    add_cluster_id(local, &mut response);
    response
}

/// Promotes a learner, which requires an admin. The forwarding member passes on its client's token; a client
/// certificate cannot be forwarded.
async fn promote_for(local: &Local, id: MemberId, token: Option<&HeaderValue>) -> Result<Vec<Member>, Error> {
    let token = token.map(HeaderValue::as_bytes);
    let server = local.server().with_credentials(Credentials { token, common_name: None }).await?;
    server.require_admin()?;
    server.member_promote(id, token).await
}

fn plain_text(request: &Request<Incoming>, answer: impl ToString) -> Response<Body> {
    if request.method() != Method::GET {
        return method_not_allowed("GET");
    }
    Response::new(Body::from(answer.to_string()))
}

async fn downgrade_enabled(local: &Local, request: &Request<Incoming>) -> Response<Body> {
    if request.method() != Method::GET {
        return method_not_allowed("GET");
    }
    let mut response = match local.server().is_downgrading().await {
        Ok(enabled) => {
            let mut response = Response::new(Body::from(enabled.to_string()));
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
            response
        }
        Err(why) => error(StatusCode::INTERNAL_SERVER_ERROR, &format!("failed linearized read: {why}")),
    };
    add_cluster_id(local, &mut response);
    response
}

fn version(local: &Local, request: &Request<Incoming>) -> Response<Body> {
    if request.method() != Method::GET {
        return method_not_allowed("GET");
    }
    let server = local.server();
    let cluster = server.cluster().version().map_or("not_decided".to_owned(), |version| version.to_string());
    let storage = server.storage_version().map_or("unknown".to_owned(), |version| version.to_string());
    json_response(&format!(r#"{{"etcdserver":"{RELEASE}","etcdcluster":"{cluster}","storage":"{storage}"}}"#))
}

async fn hash_kv(local: &Arc<Local>, request: Request<Incoming>) -> Response<Body> {
    if request.method() != Method::GET {
        return method_not_allowed("GET");
    }
    let own = local.identity().cluster_id.to_string();
    let theirs = request.headers().get(CLUSTER_ID).and_then(|id| id.to_str().ok());
    if theirs.is_some_and(|theirs| theirs != own) {
        return error(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch");
    }
    let Ok(body) = read(request.into_body(), HASH_REQUEST_BYTES_MAX, local).await else {
        return error(StatusCode::BAD_REQUEST, "error reading body");
    };
    match HashKvRequestJson::parse(&body) {
        None => error(StatusCode::BAD_REQUEST, "error unmarshalling request"),
        Some(request) => hash_at(local, request.revision).await,
    }
}

async fn hash_at(local: &Local, revision: i64) -> Response<Body> {
    let server = local.server();
    let at = Revision::from_wire(revision).filter(|revision| *revision > Revision::ZERO);
    let hashed = match server.hash_kv(at).await {
        Ok(hashed) => hashed,
        Err(why @ (Error::Compacted | Error::FutureRevision)) => {
            return error(StatusCode::BAD_REQUEST, &why.to_string());
        }
        Err(why) => return error(StatusCode::INTERNAL_SERVER_ERROR, &why.to_string()),
    };
    let answer = HashKvJson {
        header: HashKvHeaderJson { revision: hashed.revision.to_wire() },
        hash: hashed.hash,
        compact_revision: hashed.compact_revision,
        hash_revision: hashed.hash_revision.to_wire(),
    };
    let mut response = json_response(&serde_json::to_string(&answer).expect("numbers always serialise"));
    add_cluster_id(local, &mut response);
    response
}

// --- leases ---

/// Returns the body of a lease request, or the response that rejects it.
async fn lease_request(local: &Local, request: Request<Incoming>) -> Result<Bytes, Box<Response<Body>>> {
    if request.method() != Method::POST {
        // Compat: etcd sends no `Allow` header here.
        return Err(Box::new(error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed")));
    }
    match read(request.into_body(), LEASE_REQUEST_BYTES_MAX, local).await {
        Ok(body) => Ok(body),
        Err(BodyError::TooLong) => {
            Err(Box::new(error(StatusCode::PAYLOAD_TOO_LARGE, "request body too large")))
        }
        Err(BodyError::Broken) => Err(Box::new(error(StatusCode::BAD_REQUEST, "error reading body"))),
    }
}

async fn renew(local: &Local, request: Request<Incoming>) -> Response<Body> {
    let body = match lease_request(local, request).await {
        Ok(body) => body,
        Err(refusal) => return *refusal,
    };
    let Ok(request) = LeaseKeepAliveRequest::decode(body) else {
        return error(StatusCode::BAD_REQUEST, "error unmarshalling request");
    };
    match local.server().renew_here(LeaseId(request.id)).await {
        Ok(Some(ttl)) => {
            // Compat: this response has no header, unlike that of `lease_times`.
            protobuf_response(&LeaseKeepAliveResponse { header: None, id: request.id, ttl })
        }
        Ok(None) => error(StatusCode::NOT_FOUND, &Error::LeaseNotFound.to_string()),
        Err(Error::TimeoutWaitAppliedIndex) => apply_timeout(),
        Err(why) => error(StatusCode::BAD_REQUEST, &why.to_string()),
    }
}

async fn lease_times(local: &Local, request: Request<Incoming>) -> Response<Body> {
    let body = match lease_request(local, request).await {
        Ok(body) => body,
        Err(refusal) => return *refusal,
    };
    let request = LeaseInternalRequest::decode(body).ok().and_then(|it| it.lease_time_to_live_request);
    let Some(request) = request else { return error(StatusCode::BAD_REQUEST, "error unmarshalling request") };
    let keys = if request.keys { LeaseKeys::Listed } else { LeaseKeys::Omitted };
    match local.server().lease_times_here(LeaseId(request.id), keys).await {
        Ok(Some(times)) => {
            // This thread also carries raft's messages.
            let is_long = is_bulky(&times.keys);
            let response = LeaseInternalResponse {
                lease_time_to_live_response: Some(LeaseTimeToLiveResponse {
                    header: Some(ResponseHeader::default()),
                    id: request.id,
                    ttl: times.remaining_secs,
                    granted_ttl: times.granted_secs,
                    keys: times.keys,
                }),
            };
            offload_if(is_long, move || protobuf_response(&response))
                .await
                .unwrap_or_else(|_| internal_error())
        }
        Ok(None) => error(StatusCode::NOT_FOUND, &Error::LeaseNotFound.to_string()),
        Err(Error::TimeoutWaitAppliedIndex) => apply_timeout(),
        Err(why) => error(StatusCode::INTERNAL_SERVER_ERROR, &why.to_string()),
    }
}

fn apply_timeout() -> Response<Body> {
    error(StatusCode::REQUEST_TIMEOUT, "waiting for node to catch up its applied index has timed out")
}

// --- reading requests and building responses ---

enum BodyError {
    TooLong,
    Broken,
}

/// Reads a whole body. Fails if it exceeds `limit` or stalls for longer than the read timeout.
async fn read(mut body: Incoming, limit: usize, local: &Local) -> Result<Bytes, BodyError> {
    let mut bytes = BytesMut::new();
    loop {
        match timeout(local.config.read_timeout, body.frame()).await {
            Ok(None) => return Ok(bytes.freeze()),
            Ok(Some(Ok(frame))) => bytes.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data)),
            Ok(Some(Err(_))) | Err(_) => return Err(BodyError::Broken),
        }
        if bytes.len() > limit {
            return Err(BodyError::TooLong);
        }
    }
}

fn status(code: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = code;
    response
}

/// Builds a response like Go's `http.Error`: plain text with `nosniff` and a trailing newline.
fn error(code: StatusCode, text: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(format!("{text}\n")));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, TEXT);
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

fn method_not_allowed(allowed: &'static str) -> Response<Body> {
    let mut response = error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
    response
}

fn internal_error() -> Response<Body> {
    let mut response = json_response("{\"message\":\"Internal Server Error\"}");
    *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
    response
}

fn json_response(text: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(text.to_owned()));
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

fn protobuf_response(message: &impl Message) -> Response<Body> {
    let mut response = Response::new(Body::from(message.encode_to_vec()));
    response.headers_mut().insert(CONTENT_TYPE, PROTOBUF);
    response
}
