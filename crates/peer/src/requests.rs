//! Outgoing requests other than raft messages: members, versions, promotion, leases and hashes.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::BodyExt;
use membership::{ClusterId, Member, MemberId, decode_members};
use mvcc::Revision;
use prost::Message;
use proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest};
use proto::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use serde::Deserialize;
use server::{Activity, AskError, Fitness, HashKvAnswer, KeptHashes, RemoteCluster, RemoteVersion};

use crate::body::Body;
use crate::hash_kv::{HashKvJson, HashKvRequestJson};
use crate::headers::{CLUSTER_ID, authority, hex};
use crate::local::Local;

/// Maximum size of a response body. It is large because one response may list all keys of a lease.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// A response with status 200.
struct Success {
    headers: HeaderMap,
    body: Bytes,
}

/// Sends a GET request and returns the response body.
pub async fn get(local: &Arc<Local>, url: &str, path: &str) -> Result<Bytes, AskError> {
    send(local, url, Method::GET, path, None, HeaderMap::new()).await.map(|answer| answer.body)
}

async fn send(
    local: &Arc<Local>,
    url: &str,
    method: Method,
    path: &str,
    content: Option<(&'static str, Bytes)>,
    headers: HeaderMap,
) -> Result<Success, AskError> {
    let mut request = Request::builder().method(method).uri(path).header(HOST, authority(url));
    let mut body = Body::empty();
    if let Some((content_type, bytes)) = content {
        request = request.header(CONTENT_TYPE, HeaderValue::from_static(content_type));
        body = Body::from(bytes);
    }
    let mut request = request.body(body).map_err(|error| AskError::Malformed(error.to_string()))?;
    if let Some(identity) = local.identity_if_known() {
        identity.add_headers(request.headers_mut());
    }
    request.headers_mut().extend(headers);
    let sent = local.dialer.send(url, request).await;
    let (response, sender) = sent.map_err(|error| AskError::Unreachable(error.to_string()))?;
    let (parts, mut incoming) = response.into_parts();
    let mut body = BytesMut::new();
    while let Some(frame) = incoming.frame().await {
        let frame = frame.map_err(|error| AskError::Unreachable(error.to_string()))?;
        body.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
        if body.len() > RESPONSE_BYTES_MAX {
            return Err(AskError::Malformed(format!("more than {RESPONSE_BYTES_MAX} bytes")));
        }
    }
    local.dialer.return_to_pool(url, sender);
    let body = body.freeze();
    match parts.status {
        StatusCode::OK => Ok(Success { headers: parts.headers, body }),
        status => Err(AskError::Refused {
            status: status.as_u16(),
            text: String::from_utf8_lossy(&body).trim_end().to_owned(),
        }),
    }
}

fn json<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, AskError> {
    serde_json::from_slice(body).map_err(|error| AskError::Malformed(error.to_string()))
}

fn member_list(body: &[u8]) -> Result<Vec<Member>, AskError> {
    decode_members(body).map_err(|error| AskError::Malformed(error.to_string()))
}

pub async fn members(local: Arc<Local>, url: String) -> Result<RemoteCluster, AskError> {
    let answer = send(&local, &url, Method::GET, "/members", None, HeaderMap::new()).await?;
    let id = answer.headers.get(CLUSTER_ID).and_then(|id| id.to_str().ok());
    let id = id.and_then(|id| u64::from_str_radix(id, 16).ok());
    let id = id.ok_or_else(|| AskError::Malformed("no X-Etcd-Cluster-ID".to_owned()))?;
    Ok(RemoteCluster { cluster_id: ClusterId(id), members: member_list(&answer.body)? })
}

#[derive(Deserialize)]
struct VersionJson {
    etcdserver: String,
    #[serde(default)]
    etcdcluster: String,
}

pub async fn version(local: Arc<Local>, url: String) -> Result<RemoteVersion, AskError> {
    let body = get(&local, &url, "/version").await?;
    let versions: VersionJson = json(&body)?;
    let server = versions.etcdserver.parse().map_err(|error| AskError::Malformed(format!("{error}")))?;
    // "not_decided" becomes `None`.
    Ok(RemoteVersion { server, cluster: versions.etcdcluster.parse().ok() })
}

pub async fn fitness(local: Arc<Local>, url: String) -> Result<Fitness, AskError> {
    let body = get(&local, &url, "/kelson/fitness").await?;
    Fitness::parse(body.trim_ascii()).ok_or_else(|| AskError::Malformed("unknown fitness".to_owned()))
}

pub async fn yes_or_no(local: Arc<Local>, url: String, path: &'static str) -> Result<bool, AskError> {
    let body = get(&local, &url, path).await?;
    match body.trim_ascii() {
        b"true" => Ok(true),
        b"false" => Ok(false),
        _ => Err(AskError::Malformed("neither true nor false".to_owned())),
    }
}

pub async fn activity(local: Arc<Local>, url: String) -> Result<Activity, AskError> {
    let body = get(&local, &url, "/kelson/activity").await?;
    Activity::from_name(&body).ok_or_else(|| AskError::Malformed("unknown activity".to_owned()))
}

pub async fn kept_hashes(local: Arc<Local>, url: String) -> Result<KeptHashes, AskError> {
    let body = get(&local, &url, "/kelson/hashes").await?;
    crate::kept_hashes::decode(&body).ok_or_else(|| AskError::Malformed("no list of hashes".to_owned()))
}

pub async fn promote(
    local: Arc<Local>,
    url: String,
    id: MemberId,
    token: Option<HeaderValue>,
) -> Result<Vec<Member>, AskError> {
    let path = format!("/members/promote/{}", id.0);
    let headers = token.map(|token| (AUTHORIZATION, token)).into_iter().collect();
    let answer = send(&local, &url, Method::POST, &path, None, headers).await?;
    member_list(&answer.body)
}

const PROTOBUF: &str = "application/protobuf";

pub async fn renew(local: Arc<Local>, url: String, lease_id: i64) -> Result<i64, AskError> {
    let request = LeaseKeepAliveRequest { id: lease_id }.encode_to_vec().into();
    let content = Some((PROTOBUF, request));
    let answer = send(&local, &url, Method::POST, "/leases", content, HeaderMap::new()).await?;
    let response = LeaseKeepAliveResponse::decode(answer.body)
        .map_err(|error| AskError::Malformed(error.to_string()))?;
    if response.id != lease_id {
        return Err(AskError::Malformed("renewed another lease".to_owned()));
    }
    Ok(response.ttl)
}

pub async fn lease_times(local: Arc<Local>, url: String, request: Bytes) -> Result<Bytes, AskError> {
    let malformed = |error: prost::DecodeError| AskError::Malformed(error.to_string());
    let request = LeaseTimeToLiveRequest::decode(request).map_err(malformed)?;
    let request = LeaseInternalRequest { lease_time_to_live_request: Some(request) };
    let content = Some((PROTOBUF, request.encode_to_vec().into()));
    let answer = send(&local, &url, Method::POST, "/leases/internal", content, HeaderMap::new()).await?;
    let response = LeaseInternalResponse::decode(answer.body).map_err(malformed)?;
    let times = response.lease_time_to_live_response;
    let times = times.ok_or_else(|| AskError::Malformed("no times".to_owned()))?;
    Ok(times.encode_to_vec().into())
}

pub async fn hash_kv(
    local: Arc<Local>,
    url: String,
    cluster_id: ClusterId,
    revision: i64,
) -> Result<HashKvAnswer, AskError> {
    let request = HashKvRequestJson { revision };
    let request = serde_json::to_string(&request).map_err(|error| AskError::Malformed(error.to_string()))?;
    let headers = HeaderMap::from_iter([(CLUSTER_ID, hex(cluster_id.0))]);
    let content = Some(("application/json", Bytes::from(request)));
    let answer = send(&local, &url, Method::GET, "/members/hashkv", content, headers).await?;
    let hash: HashKvJson = json(&answer.body)?;
    let revision_of =
        |number| Revision::from_wire(number).ok_or_else(|| AskError::Malformed(format!("revision {number}")));
    // Compat: etcd before 3.5.5 does not report which revision it hashed.
    let hash_revision = if hash.hash_revision == 0 { revision } else { hash.hash_revision };
    Ok(HashKvAnswer {
        hash: hash.hash,
        compact_revision: hash.compact_revision,
        hash_revision: revision_of(hash_revision)?,
        revision: revision_of(hash.header.revision)?,
    })
}
