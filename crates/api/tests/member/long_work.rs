//! Requests that are too large for the runtime's workers, and run in slices or on other threads.

use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::*;
use server::offload::INLINE_ITEMS_MAX;
use tonic::Code;
use tonic::transport::Channel;

use crate::running::start;
use crate::{Op, put, range, refused};

/// Ends exactly at the end of a slice.
const KEYS: usize = 2 * INLINE_ITEMS_MAX;

fn key(n: usize) -> String {
    format!("k{n:05}")
}

fn txn(ops: impl IntoIterator<Item = Op>) -> TxnRequest {
    let success = ops.into_iter().map(|op| RequestOp { request: Some(op) }).collect();
    TxnRequest { success, ..Default::default() }
}

/// Returns a txn of about 100 KB that puts [`KEYS`] keys.
fn nested_puts(lease: i64) -> TxnRequest {
    let leaf = |n| Op::RequestPut(PutRequest { lease, ..put(&key(n), "v") });
    let level = |first: usize| Op::RequestTxn(txn((first..first + 32).map(leaf)));
    txn((0..KEYS).step_by(512).map(|first| Op::RequestTxn(txn((first..first + 512).step_by(32).map(level)))))
}

async fn all_equal(kv: &mut KvClient<Channel>, end: &str) -> bool {
    let compare = Compare {
        key: "k".into(),
        range_end: end.to_owned().into(),
        result: CompareResult::Equal.into(),
        target: CompareTarget::Value.into(),
        target_union: Some(TargetUnion::Value("v".into())),
    };
    let request = TxnRequest { compare: vec![compare], ..txn([Op::RequestRange(range(&key(0), ""))]) };
    let response = kv.txn(request).await.unwrap().into_inner();
    assert_eq!(response.responses.len(), usize::from(response.succeeded));
    response.succeeded
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_large_txn_is_checked_and_compares_see_every_key() {
    let running = start().await;
    let mut kv = KvClient::new(running.channel().await);
    let mut twice = nested_puts(0);
    twice.success.extend(txn([Op::RequestPut(put(&key(7), ""))]).success);
    refused(kv.txn(twice).await, Code::InvalidArgument, "etcdserver: duplicate key given in txn request");
    assert_eq!(kv.txn(nested_puts(0)).await.unwrap().into_inner().responses.len(), 16);
    // The three sizes run on the worker, on a blocking thread and on a thread of their own.
    let ends = [KEYS, 1_000, 100];
    for end in ends {
        assert!(all_equal(&mut kv, &key(end)).await);
        kv.put(put(&key(end - 1), "other")).await.unwrap();
        assert!(!all_equal(&mut kv, &key(end)).await);
    }
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lease_with_many_keys_lists_and_deletes_them_all() {
    let running = start().await;
    let channel = running.channel().await;
    let (mut kv, mut leases) = (KvClient::new(channel.clone()), LeaseClient::new(channel.clone()));
    leases.lease_grant(LeaseGrantRequest { ttl: 600, id: 7 }).await.unwrap();
    kv.txn(nested_puts(7)).await.unwrap();
    for count in [KEYS, KEYS + 1] {
        kv.put(PutRequest { lease: 7, ..put(&key(count - 1), "v") }).await.unwrap();
        let times = leases.lease_time_to_live(LeaseTimeToLiveRequest { id: 7, keys: true }).await.unwrap();
        assert!(times.into_inner().keys == (0..count).map(key).collect::<Vec<_>>());
    }

    let create = WatchCreateRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut watches = WatchClient::new(channel);
    let mut watch = watches.watch(futures_util::stream::iter([request])).await.unwrap().into_inner();
    assert!(watch.message().await.unwrap().unwrap().created);
    leases.lease_revoke(LeaseRevokeRequest { id: 7 }).await.unwrap();
    assert_eq!(watch.message().await.unwrap().unwrap().events.len(), KEYS + 1);
    drop(watch);
    running.end().await;
}
