//! The memory budget of responses. The unit tests of `budget` and `response::delivery` cover its time limits.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::*;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tonic::codec::CompressionEncoding;
use tonic::transport::Channel;

use crate::json_gateway::post_with;
use crate::running::{Running, start_with};
use crate::{Op, put, range, refused};

const KEYS: usize = 5_000;
const REFUSED: &str = "etcdserver: too many requests";
/// A call with this timeout is refused after half of it.
const TIMEOUT: Duration = Duration::from_secs(8);
const GRPC: &str = "application/grpc";

/// Starts a member with 2 MB under the prefix `k`.
async fn filled(budget_bytes: usize) -> (Running, KvClient<Channel>) {
    let running = start_with(|config| config.response_budget_bytes = Some(budget_bytes)).await;
    let mut kv = KvClient::new(running.channel().await);
    for first in (0..KEYS).step_by(125) {
        let puts = (first..first + 125).map(|n| Op::RequestPut(put(&format!("k{n:04}"), &"v".repeat(400))));
        kv.txn(txn(puts)).await.unwrap();
    }
    (running, kv)
}

fn txn(ops: impl IntoIterator<Item = Op>) -> TxnRequest {
    TxnRequest {
        success: ops.into_iter().map(|op| RequestOp { request: Some(op) }).collect(),
        ..Default::default()
    }
}

fn all() -> RangeRequest {
    range("k", "l")
}

fn all_as_json() -> Value {
    json!({ "key": "aw==", "range_end": "bA==" })
}

fn timed<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(TIMEOUT);
    request
}

fn framed(message: &impl Message) -> Vec<u8> {
    [&[0][..], &(message.encoded_len() as u32).to_be_bytes(), &message.encode_to_vec()].concat()
}

/// Starts a call with a tiny flow-control window, so that the response stalls until it is read.
async fn unread(running: &Running, path: &str, content_type: &str, body: Vec<u8>) -> Incoming {
    let socket = TcpStream::connect(&running.address).await.unwrap();
    socket.set_nodelay(true).unwrap();
    let mut builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) =
        builder.initial_stream_window_size(65_535).handshake(TokioIo::new(socket)).await.unwrap();
    tokio::spawn(connection);
    let request =
        http::Request::post(format!("http://{}{path}", running.address)).header("content-type", content_type);
    sender.send_request(request.body(Full::new(Bytes::from(body))).unwrap()).await.unwrap().into_body()
}

async fn stalled_list(running: &Running) -> Incoming {
    unread(running, "/etcdserverpb.KV/Range", GRPC, framed(&all())).await
}

async fn await_metric(running: &Running, name: &str, holds: impl Fn(u64) -> bool) {
    let prefix = format!("kelson_response_{name} ");
    let value =
        |page: String| page.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap().parse().unwrap();
    let polling = async {
        while !holds(value(running.get("/metrics").await)) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), polling).await.expect(name);
}

async fn streamed_keys(
    mut kv: KvClient<Channel>,
    request: impl tonic::IntoRequest<RangeRequest>,
) -> tonic::Result<usize> {
    let (mut stream, mut keys) = (kv.range_stream(request).await?.into_inner(), 0);
    while let Some(chunk) = stream.message().await? {
        keys += chunk.range_response.unwrap().kvs.len();
    }
    Ok(keys)
}

/// Starts a watch of all keys from the first revision.
async fn unread_watch(running: &Running) -> Incoming {
    let create = WatchCreateRequest {
        key: "k".into(),
        range_end: "l".into(),
        start_revision: 1,
        ..Default::default()
    };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    unread(running, "/etcdserverpb.Watch/Watch", GRPC, framed(&request)).await
}

async fn expect_all_events(mut watch: Incoming) {
    let (mut received, mut events) = (Vec::new(), 0);
    while events < KEYS {
        received.extend_from_slice(&watch.frame().await.unwrap().unwrap().into_data().unwrap());
        while let [_, a, b, c, d, ref rest @ ..] = received[..]
            && let Some(message) = rest.get(..u32::from_be_bytes([a, b, c, d]) as usize)
        {
            for event in WatchResponse::decode(message).unwrap().events {
                assert_eq!(event.kv.unwrap().key, format!("k{events:04}"));
                events += 1;
            }
            received.drain(..5 + message.len());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn every_kind_of_list_is_refused_while_the_budget_is_taken() {
    let (running, kv) = filled(1).await;
    let holder = stalled_list(&running).await;
    let ranges = [
        all(),
        RangeRequest { keys_only: true, ..all() },
        RangeRequest { sort_order: 2, sort_target: 4, limit: 1, ..all() },
        RangeRequest { min_mod_revision: 40, limit: 1, ..all() },
        RangeRequest { revision: 20, ..all() },
    ];
    let ranges = ranges
        .map(async |range| refused(kv.clone().range(timed(range)).await, tonic::Code::Unknown, REFUSED));
    let (mut txn_client, header) = (kv.clone(), format!("Grpc-Timeout: {}S\r\n", TIMEOUT.as_secs()));
    let (_, of_txn, (_, of_json)) = tokio::join!(
        futures_util::future::join_all(ranges),
        txn_client.txn(timed(txn([Op::RequestRange(all())]))),
        post_with(&running, "/v3/kv/range", &header, all_as_json()),
    );
    refused(of_txn, tonic::Code::Unknown, REFUSED);
    assert_eq!(of_json["message"].as_str(), Some(REFUSED));
    await_metric(&running, "refused_lists_total", |lists| lists == 7).await;
    drop(holder);
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stream_that_has_begun_outwaits_a_refused_list() {
    let (running, mut kv) = filled(1).await;
    let holder = stalled_list(&running).await;
    let stream = tokio::spawn(streamed_keys(kv.clone(), all()));
    await_metric(&running, "waiting_lists", |lists| lists == 1).await;
    // This list began to wait later, and waits as long as any list may.
    refused(kv.range(all()).await, tonic::Code::Unknown, REFUSED);
    drop(holder);
    assert_eq!(stream.await.unwrap().unwrap(), KEYS);
    running.end().await;
}

/// Compat: etcd 3.7.5 fixed this case, which older releases can take for "all keys from here on".
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_range_end_that_is_present_but_empty_means_one_key() {
    let (running, _) = filled(1).await;
    let field = |tag: u8, bytes: &[u8]| [&[tag << 3 | 2, bytes.len() as u8], bytes].concat();
    let call = async |method: &str, payload: Vec<u8>| {
        let body = [&[0, 0, 0, 0, payload.len() as u8], &payload[..]].concat();
        let response = unread(&running, &format!("/etcdserverpb.KV/{method}"), GRPC, body).await;
        response.collect().await.unwrap().to_bytes().slice(5..)
    };
    let one_key = [field(1, b"k0000"), field(2, b"")].concat();
    assert_eq!(RangeResponse::decode(call("Range", one_key.clone()).await).unwrap().count, 1);
    // Only the first keys were created at revision 2. The last three bytes are the empty field 64.
    let compare = [&[0x10, 1][..], &field(3, b"k0000"), &[0x28, 2], &[0x82, 0x04, 0]].concat();
    let txn = [field(1, &compare), field(2, &field(1, &one_key))].concat();
    let response = TxnResponse::decode(call("Txn", txn).await).unwrap();
    assert!(matches!(
        response.responses[0].response,
        Some(response_op::Response::ResponseRange(RangeResponse { count: 1, .. }))
    ));
    assert_eq!(DeleteRangeResponse::decode(call("DeleteRange", one_key).await).unwrap().deleted, 1);
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn other_calls_pass_while_the_budget_is_taken() {
    let (running, mut kv) = filled(1).await;
    let holder = stalled_list(&running).await;
    kv.put(put("large", &"v".repeat(1 << 20))).await.unwrap();
    let page = RangeRequest { limit: 100, ..all() };
    let count = RangeRequest { count_only: true, ..all() };
    for small in [range("large", ""), count, page.clone(), RangeRequest { revision: 20, ..page }] {
        kv.range(small).await.unwrap();
    }
    let gzip = CompressionEncoding::Gzip;
    let mut compressing = kv.clone().send_compressed(gzip).accept_compressed(gzip);
    assert_eq!(compressing.range(range("large", "")).await.unwrap().into_inner().kvs[0].value.len(), 1 << 20);
    LeaseClient::new(running.channel().await)
        .lease_grant(LeaseGrantRequest { ttl: 60, id: 0 })
        .await
        .unwrap();
    expect_all_events(unread_watch(&running).await).await;
    let delete = DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: true };
    assert_eq!(kv.delete_range(delete).await.unwrap().into_inner().prev_kvs.len(), KEYS);
    let list = holder.collect().await.unwrap().to_bytes();
    assert_eq!(RangeResponse::decode(&list[5..]).unwrap().kvs.len(), KEYS);
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_unread_response_holds_room_until_it_is_cancelled() {
    let (running, _) = filled(256 << 20).await;
    let json_txn = json!({ "success": [{ "request_range": all_as_json() }] }).to_string();
    let write = txn([Op::RequestPut(put("a", "")), Op::RequestRange(all())]);
    for (path, content_type, body) in [
        ("/etcdserverpb.KV/Range", GRPC, framed(&all())),
        ("/etcdserverpb.KV/RangeStream", GRPC, framed(&all())),
        ("/etcdserverpb.KV/Txn", GRPC, framed(&write)),
        ("/v3/kv/txn", "application/json", json_txn.into()),
    ] {
        let response = unread(&running, path, content_type, body).await;
        await_metric(&running, "held_bytes", |bytes| bytes > 0).await;
        drop(response);
        await_metric(&running, "held_bytes", |bytes| bytes == 0).await;
    }
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_list_that_outgrows_its_estimate_waits_and_then_passes() {
    let (running, kv) = filled(24 << 20).await;
    let copies = |count| txn(vec![Op::RequestRange(all()); count]);
    // The holder copies its records, if they are not in memory anyway. It must exceed 4 MiB, because the copy of a
    // shorter list never blocks another list.
    let holder = unread(&running, "/etcdserverpb.KV/Txn", GRPC, framed(&copies(3))).await;
    await_metric(&running, "held_bytes", |bytes| bytes > 6_000_000).await;
    // The lookup fits beside it, but the buffer for compressing does not.
    let gzip = CompressionEncoding::Gzip;
    let mut kv = kv.send_compressed(gzip).accept_compressed(gzip).max_decoding_message_size(usize::MAX);
    let list = tokio::spawn(async move { kv.txn(copies(7)).await });
    await_metric(&running, "waiting_bytes", |bytes| bytes > 14_000_000).await;
    drop(holder);
    assert_eq!(list.await.unwrap().unwrap().into_inner().responses.len(), 7);
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn lists_larger_than_the_budget_arrive_whole() {
    let (running, mut kv) = filled(1).await;
    let (one, other) = tokio::join!(streamed_keys(kv.clone(), all()), streamed_keys(kv.clone(), all()));
    assert_eq!((one.unwrap(), other.unwrap()), (KEYS, KEYS));

    // A txn that writes has its own encoder, which serves as the reference.
    let reads = [range("a", ""), all(), RangeRequest { limit: 3, ..all() }].map(Op::RequestRange);
    let with_write = txn([Op::RequestPut(put("z", ""))].into_iter().chain(reads.clone()));
    let expected = kv.txn(with_write).await.unwrap().into_inner();
    assert!(kv.txn(txn(reads)).await.unwrap().into_inner().responses == expected.responses[1..]);

    let request = json!({ "success": [{ "request_range": all_as_json() }] });
    let (_, json) = post_with(&running, "/v3/kv/txn", "", request).await;
    assert_eq!(json["responses"][0]["response_range"]["kvs"].as_array().unwrap().len(), KEYS);
    await_metric(&running, "held_bytes", |bytes| bytes == 0).await;
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn many_stalled_lists_do_not_block_one_that_fits() {
    let (running, mut kv) = filled(256 << 20).await;
    let stalled = futures_util::future::join_all((0..16).map(|_| stalled_list(&running))).await;
    assert_eq!(kv.range(all()).await.unwrap().into_inner().kvs.len(), KEYS);
    drop(stalled);
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stalled_watch_frees_its_room_and_resumes() {
    let (running, _) = filled(1).await;
    let watch = unread_watch(&running).await;
    // The metric is sampled once per second, so this may miss the history before it is discarded.
    let _ = tokio::time::timeout(TIMEOUT, await_metric(&running, "held_bytes", |bytes| bytes > 0)).await;
    await_metric(&running, "held_bytes", |bytes| bytes == 0).await;
    expect_all_events(watch).await;
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_websocket_gets_large_responses_as_whole_messages() {
    let (running, _) = filled(1).await;
    let stream = TcpStream::connect(&running.address).await.unwrap();
    let url = format!("ws://{}/v3/watch", running.address);
    let (mut socket, _) = tokio_tungstenite::client_async(url, stream).await.unwrap();
    let create = json!({ "create_request": { "key": "aw==", "range_end": "bA==", "start_revision": 1 } });
    socket.send(create.to_string().into()).await.unwrap();
    let mut events = 0;
    while events < KEYS {
        let message: Value =
            serde_json::from_slice(&socket.next().await.unwrap().unwrap().into_data()).unwrap();
        events += message["result"]["events"].as_array().map_or(0, Vec::len);
    }
    drop(socket);
    running.end().await;
}
