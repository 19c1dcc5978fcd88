//! Adds a prefix to the keys in requests, and strips it from responses.
//!
//! Source: etcd `client/v3/namespace`. As in etcd, locks and elections are not prefixed.

use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::*;
use proto::mvccpb::KeyValue;

use crate::grpc::{Code, Status};

pub(super) struct Namespace(Vec<u8>);

impl Namespace {
    /// Creates a namespace. `prefix` must not be empty.
    pub(super) fn new(prefix: Vec<u8>) -> Namespace {
        Namespace(prefix)
    }

    pub(super) fn key(&self, key: &[u8]) -> Bytes {
        [&self.0, key].concat().into()
    }

    /// Adds the prefix to the keys of an encoded request. Refuses a request that would show keys without the prefix.
    pub(super) fn prefix_request(&self, path: &str, request: Bytes) -> Result<Bytes, Status> {
        match path {
            "/etcdserverpb.KV/Range" | "/etcdserverpb.KV/RangeStream" => {
                rewrite(request, |range: &mut RangeRequest| {
                    self.prefix_range(&mut range.key, &mut range.range_end)
                })
            }
            "/etcdserverpb.KV/Put" => rewrite(request, |put: &mut PutRequest| self.prefix_key(&mut put.key)),
            "/etcdserverpb.KV/DeleteRange" => rewrite(request, |delete: &mut DeleteRangeRequest| {
                self.prefix_range(&mut delete.key, &mut delete.range_end)
            }),
            "/etcdserverpb.KV/Txn" => rewrite(request, |txn| self.prefix_txn(txn)),
            "/etcdserverpb.Watch/Watch" => {
                rewrite(request, |request: &mut WatchRequest| match &mut request.request_union {
                    Some(RequestUnion::CreateRequest(create)) => {
                        let (key, end) = self.interval(&create.key, &create.range_end);
                        (create.key, create.range_end) = (key, end);
                        Ok(())
                    }
                    _ => Ok(()),
                })
            }
            // The report covers the keys of all namespaces. `etcdctl top` then counts by ranges, which get the prefix.
            "/kelsonpb.Usage/Report" => Err(Status::new(
                Code::Unimplemented,
                "a proxy with --namespace does not report the store's usage",
            )),
            _ => Ok(request),
        }
    }

    /// Strips the prefix from the keys of an encoded response.
    pub(super) fn strip_response(&self, path: &str, response: Bytes) -> Result<Bytes, Status> {
        match path {
            "/etcdserverpb.KV/Range" => {
                rewrite(response, |response: &mut RangeResponse| self.strip(&mut response.kvs))
            }
            "/etcdserverpb.KV/RangeStream" => rewrite(response, |response: &mut RangeStreamResponse| {
                response.range_response.as_mut().map_or(Ok(()), |response| self.strip(&mut response.kvs))
            }),
            "/etcdserverpb.KV/Put" => {
                rewrite(response, |response: &mut PutResponse| self.strip(&mut response.prev_kv))
            }
            "/etcdserverpb.KV/DeleteRange" => {
                rewrite(response, |response: &mut DeleteRangeResponse| self.strip(&mut response.prev_kvs))
            }
            "/etcdserverpb.KV/Txn" => rewrite(response, |response| self.strip_txn(response)),
            "/etcdserverpb.Watch/Watch" => rewrite(response, |response: &mut WatchResponse| {
                let of_events = response
                    .events
                    .iter_mut()
                    .flat_map(|event| event.kv.iter_mut().chain(&mut event.prev_kv));
                self.strip(of_events)
            }),
            "/etcdserverpb.Lease/LeaseTimeToLive" => {
                rewrite(response, |response: &mut LeaseTimeToLiveResponse| {
                    // Hide the lease's keys outside the namespace.
                    response.keys.retain(|key| key.starts_with(&self.0));
                    response.keys.iter_mut().for_each(|key| *key = key.split_off(self.0.len()));
                    Ok(())
                })
            }
            _ => Ok(response),
        }
    }

    fn prefix_txn(&self, txn: &mut TxnRequest) -> Result<(), Status> {
        for compare in &mut txn.compare {
            self.prefix_range(&mut compare.key, &mut compare.range_end)?;
        }
        for operation in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut operation.request {
                Some(Request::RequestRange(range)) => {
                    self.prefix_range(&mut range.key, &mut range.range_end)?
                }
                Some(Request::RequestPut(put)) => self.prefix_key(&mut put.key)?,
                Some(Request::RequestDeleteRange(delete)) => {
                    self.prefix_range(&mut delete.key, &mut delete.range_end)?
                }
                Some(Request::RequestTxn(txn)) => self.prefix_txn(txn)?,
                None => {}
            }
        }
        Ok(())
    }

    fn strip_txn(&self, txn: &mut TxnResponse) -> Result<(), Status> {
        for operation in &mut txn.responses {
            match &mut operation.response {
                Some(Response::ResponseRange(range)) => self.strip(&mut range.kvs)?,
                Some(Response::ResponsePut(put)) => self.strip(&mut put.prev_kv)?,
                Some(Response::ResponseDeleteRange(delete)) => self.strip(&mut delete.prev_kvs)?,
                Some(Response::ResponseTxn(txn)) => self.strip_txn(txn)?,
                None => {}
            }
        }
        Ok(())
    }

    fn prefix_key(&self, key: &mut Bytes) -> Result<(), Status> {
        self.prefix_range(key, &mut Bytes::new())
    }

    fn prefix_range(&self, key: &mut Bytes, end: &mut Bytes) -> Result<(), Status> {
        // With the prefix added, the member could no longer reject an empty key.
        if key.is_empty() {
            return Err(Status::new(Code::InvalidArgument, "etcdserver: key is not provided"));
        }
        (*key, *end) = self.interval(key, end);
        Ok(())
    }

    /// Prefixes a key range. The open end `\0` becomes the end of the namespace.
    fn interval(&self, key: &[u8], end: &[u8]) -> (Bytes, Bytes) {
        let end = match end {
            [] => Bytes::new(),
            [0] => client::prefix_end(&self.0).into(),
            end => self.key(end),
        };
        (self.key(key), end)
    }

    /// Strips the prefix from each key. Fails if the member returned a key outside the namespace.
    fn strip<'a>(&self, found: impl IntoIterator<Item = &'a mut KeyValue>) -> Result<(), Status> {
        for kv in found {
            if !kv.key.starts_with(&self.0) {
                return Err(Status::new(
                    Code::Internal,
                    "a member answered with a key outside of the namespace",
                ));
            }
            kv.key = kv.key.split_off(self.0.len());
        }
        Ok(())
    }
}

fn rewrite<M: Message + Default>(
    payload: Bytes,
    change: impl FnOnce(&mut M) -> Result<(), Status>,
) -> Result<Bytes, Status> {
    let mut message = crate::grpc::decode(payload)?;
    change(&mut message)?;
    Ok(message.encode_to_vec().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn namespace() -> Namespace {
        Namespace::new(b"ns/".to_vec())
    }

    #[test]
    fn ranges_stay_inside_the_namespace() {
        let entered = |key: &'static [u8], range_end: &'static [u8]| {
            let request = RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() };
            let entered =
                namespace().prefix_request("/etcdserverpb.KV/Range", request.encode_to_vec().into())?;
            let range = RangeRequest::decode(entered).unwrap();
            Ok::<_, Status>((range.key, range.range_end))
        };
        assert_eq!(entered(b"a", b""), Ok(("ns/a".into(), "".into())));
        assert_eq!(entered(b"a", b"b"), Ok(("ns/a".into(), "ns/b".into())));
        assert_eq!(entered(b"\0", b"\0"), Ok(("ns/\0".into(), "ns0".into())));
        assert_eq!(entered(b"", b"").unwrap_err().message, "etcdserver: key is not provided");
    }

    #[test]
    fn nested_txns_are_prefixed() {
        let put = |key: &str| RequestOp {
            request: Some(Request::RequestPut(PutRequest {
                key: key.to_owned().into(),
                ..Default::default()
            })),
        };
        let inner = TxnRequest { success: vec![put("b")], ..Default::default() };
        let compare = Compare { key: "c".into(), ..Default::default() };
        let nested = RequestOp { request: Some(Request::RequestTxn(inner)) };
        let txn = TxnRequest { compare: vec![compare], success: vec![put("a")], failure: vec![nested] };
        let entered = namespace().prefix_request("/etcdserverpb.KV/Txn", txn.encode_to_vec().into()).unwrap();
        let text = format!("{:?}", TxnRequest::decode(entered).unwrap());
        for key in ["ns/a", "ns/b", "ns/c"] {
            assert!(text.contains(key), "{text}");
        }
    }

    #[test]
    fn the_usage_of_the_whole_store_is_refused() {
        let rpc = proto::rpc::find("kelsonpb.Usage", "Report").unwrap();
        assert_eq!(namespace().prefix_request(rpc.path, Bytes::new()).unwrap_err().code, Code::Unimplemented);
    }

    #[test]
    fn the_prefix_is_stripped_from_responses() {
        let kv = |key: &'static str| KeyValue { key: key.into(), ..Default::default() };
        let strip_response = |key| {
            let response = RangeResponse { kvs: vec![kv(key)], ..Default::default() };
            let left =
                namespace().strip_response("/etcdserverpb.KV/Range", response.encode_to_vec().into())?;
            Ok::<_, Status>(RangeResponse::decode(left).unwrap().kvs)
        };
        assert_eq!(strip_response("ns/a"), Ok(vec![kv("a")]));
        assert!(strip_response("other").is_err());
        let lease = LeaseTimeToLiveResponse { keys: vec!["ns/a".into(), "b".into()], ..Default::default() };
        let left =
            namespace().strip_response("/etcdserverpb.Lease/LeaseTimeToLive", lease.encode_to_vec().into());
        assert_eq!(LeaseTimeToLiveResponse::decode(left.unwrap()).unwrap().keys, [Bytes::from("a")]);
    }
}
