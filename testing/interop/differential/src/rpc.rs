//! A request for both servers, and the rules for comparing its responses.

use std::fmt::Debug;

use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb as pb;
use support::failure::{During, Outcome};

use crate::wire::{Answer, CallOptions, Wire, frame};

/// The tolerance for remaining TTLs, which depend on each server's timing.
const TTL_SLACK_SECS: i64 = 60;

#[derive(Clone)]
pub struct Rpc {
    pub path: &'static str,
    pub body: Bytes,
    pub shown: String,
    show: fn(&[Bytes]) -> String,
}

fn shown<Response: Message + Default + Debug>(messages: &[Bytes]) -> String {
    let decoded = messages.iter().map(|message| match Response::decode(message.clone()) {
        Ok(message) => format!("{message:?}"),
        Err(error) => format!("{error}: {message:?}"),
    });
    decoded.collect::<Vec<_>>().join("\n")
}

/// Formats a response, rounding the remaining TTL up to the granted one if it is within the tolerance.
fn time_to_live(messages: &[Bytes]) -> String {
    let decoded = messages.iter().map(|message| match pb::LeaseTimeToLiveResponse::decode(message.clone()) {
        Ok(mut message) => {
            if message.ttl > 0 && message.granted_ttl - message.ttl < TTL_SLACK_SECS {
                message.ttl = message.granted_ttl;
            }
            message.keys.sort();
            format!("{message:?}")
        }
        Err(error) => error.to_string(),
    });
    decoded.collect::<Vec<_>>().join("\n")
}

/// Formats leases sorted by id. The servers sort by expiry, which depends on timing.
fn leases(messages: &[Bytes]) -> String {
    let Some(message) = messages.first() else { return String::new() };
    let Ok(mut message) = pb::LeaseLeasesResponse::decode(message.clone()) else {
        return "broken".to_owned();
    };
    message.leases.sort_by_key(|lease| lease.id);
    format!("{message:?}")
}

/// Merges the chunks of a range stream, because each server may split it differently.
fn merged_range(messages: &[Bytes]) -> String {
    let mut merged = pb::RangeResponse::default();
    for message in messages {
        let Ok(chunk) = pb::RangeStreamResponse::decode(message.clone()) else { return "broken".to_owned() };
        let Some(chunk) = chunk.range_response else { return "an empty chunk".to_owned() };
        if chunk.header.is_some() {
            merged.header = chunk.header;
        }
        merged.kvs.extend(chunk.kvs);
        merged.more |= chunk.more;
        merged.count = merged.count.max(chunk.count);
    }
    format!("{merged:?}")
}

/// Detects a timing-dependent difference. Once a compaction has finished, etcd answers HashKV at its revision
/// with a cached hash, which starts at the previous compaction.
fn is_cached_hash(theirs: &Answer, ours: &Answer) -> bool {
    let (Some(theirs), Some(ours)) =
        (theirs.message::<pb::HashKvResponse>(), ours.message::<pb::HashKvResponse>())
    else {
        return false;
    };
    let same_place = theirs.header == ours.header && theirs.hash_revision == ours.hash_revision;
    same_place
        && ours.compact_revision == ours.hash_revision
        && theirs.compact_revision < ours.compact_revision
}

/// Formats a sorted range, ignoring ties. etcd orders ties arbitrarily, which also affects the keys that a
/// limit keeps.
fn sorted_range<const TARGET: i32>(messages: &[Bytes]) -> String {
    let Some(message) = messages.first() else { return String::new() };
    let Ok(mut message) = pb::RangeResponse::decode(message.clone()) else { return "broken".to_owned() };
    let order: Vec<String> = message
        .kvs
        .iter()
        .map(|kv| match TARGET {
            1 => kv.version.to_string(),
            2 => kv.create_revision.to_string(),
            3 => kv.mod_revision.to_string(),
            _ => format!("{:?}", kv.value),
        })
        .collect();
    if message.more {
        message.kvs.clear();
    }
    message.kvs.sort_by(|left, right| left.key.cmp(&right.key));
    format!("{order:?} {message:?}")
}

/// Formats a status without the database sizes, which depend on the storage engine.
fn status(messages: &[Bytes]) -> String {
    let Some(message) = messages.first() else { return String::new() };
    let Ok(mut message) = pb::StatusResponse::decode(message.clone()) else { return "broken".to_owned() };
    (message.db_size, message.db_size_in_use) = (0, 0);
    format!("{message:?}")
}

impl Rpc {
    pub fn new<Request, Response>(path: &'static str, request: &Request) -> Rpc
    where
        Request: Message + Debug,
        Response: Message + Default + Debug,
    {
        let body = Bytes::from(request.encode_to_vec());
        Rpc { path, body, shown: format!("{path} {request:?}"), show: shown::<Response> }
    }

    pub fn range(request: &pb::RangeRequest) -> Rpc {
        let rpc = Rpc::new::<_, pb::RangeResponse>("/etcdserverpb.KV/Range", request);
        let show = match request.sort_target {
            1 => sorted_range::<1>,
            2 => sorted_range::<2>,
            3 => sorted_range::<3>,
            4 => sorted_range::<4>,
            _ => return rpc,
        };
        Rpc { show, ..rpc }
    }

    pub fn range_stream(request: &pb::RangeRequest) -> Rpc {
        let rpc = Rpc::new::<_, pb::RangeStreamResponse>("/etcdserverpb.KV/RangeStream", request);
        Rpc { show: merged_range, ..rpc }
    }

    pub fn put(request: &pb::PutRequest) -> Rpc {
        Rpc::new::<_, pb::PutResponse>("/etcdserverpb.KV/Put", request)
    }

    pub fn delete_range(request: &pb::DeleteRangeRequest) -> Rpc {
        Rpc::new::<_, pb::DeleteRangeResponse>("/etcdserverpb.KV/DeleteRange", request)
    }

    pub fn txn(request: &pb::TxnRequest) -> Rpc {
        Rpc::new::<_, pb::TxnResponse>("/etcdserverpb.KV/Txn", request)
    }

    pub fn compact(request: &pb::CompactionRequest) -> Rpc {
        Rpc::new::<_, pb::CompactionResponse>("/etcdserverpb.KV/Compact", request)
    }

    pub fn hash_kv(revision: i64) -> Rpc {
        let request = pb::HashKvRequest { revision };
        Rpc::new::<_, pb::HashKvResponse>("/etcdserverpb.Maintenance/HashKV", &request)
    }

    pub fn hash() -> Rpc {
        Rpc::new::<_, pb::HashResponse>("/etcdserverpb.Maintenance/Hash", &pb::HashRequest {})
    }

    pub fn status() -> Rpc {
        let path = "/etcdserverpb.Maintenance/Status";
        Rpc { show: status, ..Rpc::new::<_, pb::StatusResponse>(path, &pb::StatusRequest::default()) }
    }

    pub fn alarm(request: &pb::AlarmRequest) -> Rpc {
        Rpc::new::<_, pb::AlarmResponse>("/etcdserverpb.Maintenance/Alarm", request)
    }

    pub fn members(linearizable: bool) -> Rpc {
        let request = pb::MemberListRequest { linearizable };
        Rpc::new::<_, pb::MemberListResponse>("/etcdserverpb.Cluster/MemberList", &request)
    }

    pub fn grant(request: &pb::LeaseGrantRequest) -> Rpc {
        Rpc::new::<_, pb::LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", request)
    }

    pub fn revoke(id: i64) -> Rpc {
        let request = pb::LeaseRevokeRequest { id };
        Rpc::new::<_, pb::LeaseRevokeResponse>("/etcdserverpb.Lease/LeaseRevoke", &request)
    }

    pub fn keep_alive(id: i64) -> Rpc {
        let request = pb::LeaseKeepAliveRequest { id };
        Rpc::new::<_, pb::LeaseKeepAliveResponse>("/etcdserverpb.Lease/LeaseKeepAlive", &request)
    }

    pub fn time_to_live(request: &pb::LeaseTimeToLiveRequest) -> Rpc {
        let path = "/etcdserverpb.Lease/LeaseTimeToLive";
        Rpc { show: time_to_live, ..Rpc::new::<_, pb::LeaseTimeToLiveResponse>(path, request) }
    }

    pub fn leases() -> Rpc {
        let path = "/etcdserverpb.Lease/LeaseLeases";
        Rpc { show: leases, ..Rpc::new::<_, pb::LeaseLeasesResponse>(path, &pb::LeaseLeasesRequest {}) }
    }

    pub async fn send(&self, wire: &Wire) -> Outcome<Answer> {
        let answer = wire.raw(self.path, frame(0, &self.body), &CallOptions::default()).await;
        answer.during(&self.shown)
    }

    /// Returns the revision in the response header.
    pub fn revision(answer: &Answer) -> Option<i64> {
        // Every response has its header in field 1.
        #[derive(Clone, PartialEq, Message)]
        struct Headed {
            #[prost(message, optional, tag = "1")]
            header: Option<pb::ResponseHeader>,
        }
        Some(answer.message::<Headed>()?.header?.revision)
    }

    /// Formats a response without the parts that may differ.
    pub fn shown_answer(&self, answer: &Answer) -> String {
        let Answer { http_status, code, text, broken, headers, .. } = answer;
        let end = format!("http {http_status} code {code} {text:?} {headers:?} {broken:?}");
        format!("{end}\n{}", (self.show)(&answer.messages))
    }

    /// Describes both responses, or returns `None` if they are equivalent.
    pub fn difference(&self, theirs: &Answer, ours: &Answer) -> Option<String> {
        if theirs == ours {
            return None;
        }
        if self.path.ends_with("/HashKV") && is_cached_hash(theirs, ours) {
            return None;
        }
        let (theirs, ours) = (self.shown_answer(theirs), self.shown_answer(ours));
        (theirs != ours).then(|| format!("{}\n  etcd: {theirs}\n  ours: {ours}", self.shown))
    }
}
