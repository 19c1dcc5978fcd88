#![allow(clippy::unwrap_used)]

//! Tests of the API of a real member, with real clients over loopback.

mod json_gateway;
mod long_work;
mod overload;
mod prompts;
mod reserve;
mod running;
mod tls;
mod usage;
mod users;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::*;
use proto::healthpb::health_client::HealthClient;
use proto::healthpb::{HealthCheckRequest, HealthListRequest};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tonic::{Code, Status, Streaming};

use crate::running::{Running, body, http_get, start, start_with};

fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() }
}

fn range(key: &str, end: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), range_end: end.to_owned().into(), ..Default::default() }
}

fn refused<T: std::fmt::Debug>(answer: Result<tonic::Response<T>, Status>, code: Code, text: &str) {
    let status = answer.unwrap_err();
    assert_eq!((status.code(), status.message()), (code, text));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn keys() {
    let running = start().await;
    let mut kv = KvClient::new(running.channel().await);
    for n in 0..300 {
        let answer = kv.put(put(&format!("k{n:03}"), "v")).await.unwrap().into_inner();
        let header = answer.header.unwrap();
        assert_eq!((header.revision, header.raft_term), (n + 2, 2));
        assert!(header.cluster_id != 0 && header.member_id != 0);
    }
    let page = kv.range(RangeRequest { limit: 10, ..range("k", "l") }).await.unwrap().into_inner();
    assert_eq!((page.kvs.len(), page.count, page.more), (10, 300, true));
    let all = kv.range(range("\0", "\0")).await.unwrap().into_inner();
    assert_eq!((all.kvs.len(), all.count, all.more, all.header.unwrap().revision), (300, 300, false, 301));
    assert!(all.kvs.is_sorted_by_key(|kv| kv.key.clone()));

    let mut stream = kv.range_stream(range("k", "l")).await.unwrap().into_inner();
    let (mut chunks, mut keys) = (Vec::new(), Vec::new());
    while let Some(chunk) = stream.message().await.unwrap() {
        let chunk = chunk.range_response.unwrap();
        keys.extend(chunk.kvs.iter().map(|kv| kv.key.clone()));
        chunks.push((chunk.kvs.len(), chunk.count, chunk.header.map(|header| header.revision)));
    }
    let expected = [(10, 0, None), (20, 0, None), (40, 0, None), (80, 0, None), (150, 300, Some(301))];
    assert_eq!(chunks, expected);
    assert_eq!(keys.len(), 300);

    // The apiserver's update: compare the revision, then put, or else read the current value.
    let guarded = |revision| TxnRequest {
        compare: vec![Compare {
            key: "k000".into(),
            target: compare::CompareTarget::Mod as i32,
            target_union: Some(compare::TargetUnion::ModRevision(revision)),
            ..Default::default()
        }],
        success: vec![RequestOp { request: Some(Op::RequestPut(put("k000", "new"))) }],
        failure: vec![RequestOp { request: Some(Op::RequestRange(range("k000", ""))) }],
    };
    let lost = kv.txn(guarded(77)).await.unwrap().into_inner();
    assert_eq!((lost.succeeded, lost.header.unwrap().revision), (false, 301));
    let Some(response_op::Response::ResponseRange(present)) = &lost.responses[0].response else { panic!() };
    assert_eq!((present.kvs[0].mod_revision, &present.kvs[0].value[..]), (2, &b"v"[..]));
    let won = kv.txn(guarded(2)).await.unwrap().into_inner();
    assert_eq!((won.succeeded, won.header.unwrap().revision), (true, 302));
    let reads = TxnRequest {
        success: vec![RequestOp { request: Some(Op::RequestRange(range("k", "l"))) }],
        ..Default::default()
    };
    let read = kv.txn(reads).await.unwrap().into_inner();
    assert_eq!((read.succeeded, read.header.unwrap().revision), (true, 302));

    let delete = DeleteRangeRequest { key: "k1".into(), range_end: "k2".into(), prev_kv: true };
    let deleted = kv.delete_range(delete).await.unwrap().into_inner();
    assert_eq!((deleted.deleted, deleted.prev_kvs.len(), deleted.header.unwrap().revision), (100, 100, 303));

    kv.compact(CompactionRequest { revision: 300, physical: true }).await.unwrap();
    let compacted = "etcdserver: mvcc: required revision has been compacted";
    let future = "etcdserver: mvcc: required revision is a future revision";
    refused(
        kv.range(RangeRequest { revision: 299, ..range("k", "") }).await.map(|r| r.map(drop)),
        Code::OutOfRange,
        compacted,
    );
    refused(
        kv.range(RangeRequest { revision: 304, ..range("k", "") }).await.map(|r| r.map(drop)),
        Code::OutOfRange,
        future,
    );
    refused(
        kv.compact(CompactionRequest { revision: 300, physical: false }).await,
        Code::OutOfRange,
        compacted,
    );
    refused(
        kv.put(PutRequest { lease: 7, ..put("a", "") }).await,
        Code::NotFound,
        "etcdserver: requested lease not found",
    );
    refused(
        kv.put(PutRequest { ignore_value: true, ..put("nope", "") }).await,
        Code::InvalidArgument,
        "etcdserver: key not found",
    );
    refused(
        kv.put(put("big", &"x".repeat(1536 * 1024))).await,
        Code::InvalidArgument,
        "etcdserver: request is too large",
    );
    refused(
        kv.range_stream(RangeRequest { sort_order: 2, ..range("k", "") }).await.map(|r| r.map(drop)),
        Code::Unimplemented,
        "RangeStream does not support custom sort orders",
    );
    running.end().await;
}

async fn watch(running: &Running) -> (mpsc::Sender<WatchRequest>, Streaming<WatchResponse>) {
    let (requests, source) = mpsc::channel(8);
    let source = futures_util::stream::unfold(source, |mut source: mpsc::Receiver<_>| async move {
        source.recv().await.map(|request| (request, source))
    });
    requests.send(create("a", "z", 0)).await.unwrap();
    let mut client = WatchClient::new(running.channel().await);
    let mut request = tonic::Request::new(source);
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    (requests, client.watch(request).await.unwrap().into_inner())
}

fn create(key: &str, end: &str, start_revision: i64) -> WatchRequest {
    let create = WatchCreateRequest {
        key: key.to_owned().into(),
        range_end: end.to_owned().into(),
        start_revision,
        prev_kv: true,
        ..Default::default()
    };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn watching() {
    let running = start().await;
    let mut kv = KvClient::new(running.channel().await);
    let (requests, mut stream) = watch(&running).await;
    let mut next = async || stream.message().await.unwrap().unwrap();
    let created = next().await;
    assert_eq!((created.watch_id, created.created, created.header.unwrap().revision), (0, true, 1));

    kv.put(put("k", "1")).await.unwrap();
    kv.put(put("k", "2")).await.unwrap();
    let mut events = Vec::new();
    while events.len() < 2 {
        events.extend(next().await.events);
    }
    assert_eq!(events[0].prev_kv, None);
    assert_eq!(events[1].prev_kv.as_ref().unwrap().value, "1");

    // The same stream serves a historical watch, rejected watches, a cancellation and a progress request.
    requests.send(create("k", "", 2)).await.unwrap();
    let answer = next().await;
    assert_eq!((answer.watch_id, answer.created), (1, true));
    let answer = next().await;
    assert_eq!((answer.watch_id, answer.events.len()), (1, 2));
    requests.send(create("b", "a", 0)).await.unwrap();
    let answer = next().await;
    assert_eq!((answer.watch_id, answer.created, answer.canceled), (-1, true, true));
    assert_eq!(answer.cancel_reason, "mvcc: watcher range is empty");
    requests.send(create("a", "", -1)).await.unwrap();
    assert_eq!(next().await.cancel_reason, "etcdserver: mvcc: required revision has been compacted");
    let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 1 });
    requests.send(WatchRequest { request_union: Some(cancel) }).await.unwrap();
    let answer = next().await;
    assert_eq!((answer.watch_id, answer.canceled, answer.header.unwrap().revision), (1, true, 3));
    let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
    requests.send(WatchRequest { request_union: Some(progress) }).await.unwrap();
    let answer = next().await;
    assert_eq!((answer.watch_id, answer.header.unwrap().revision, answer.events.len()), (-1, 3, 0));

    kv.compact(CompactionRequest { revision: 3, physical: false }).await.unwrap();
    requests.send(create("k", "", 2)).await.unwrap();
    assert!(next().await.created);
    let answer = next().await;
    assert!(answer.canceled && answer.cancel_reason.is_empty());
    assert_eq!((answer.compact_revision, answer.header.unwrap().revision), (3, 0));

    // An idle watcher gets periodic progress notifications.
    let create = WatchCreateRequest { key: "q".into(), progress_notify: true, ..Default::default() };
    requests.send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).await.unwrap();
    let created = next().await;
    let answer = next().await;
    assert_eq!((answer.watch_id, answer.header.unwrap().revision), (created.watch_id, 3));

    // Events still arrive after the client has closed its sending side.
    drop(requests);
    kv.put(put("k", "3")).await.unwrap();
    let answer = loop {
        let answer = next().await;
        if !answer.events.is_empty() {
            break answer;
        }
    };
    assert_eq!(answer.events[0].kv.as_ref().unwrap().value, "3");

    // Stopping the member ends the stream.
    let ended = tokio::spawn(async move {
        loop {
            match stream.message().await {
                Ok(Some(_)) => {}
                other => break other,
            }
        }
    });
    running.end().await;
    assert_eq!(ended.await.unwrap().unwrap_err().code(), Code::Unavailable);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn leases() {
    let running = start().await;
    let mut leases = LeaseClient::new(running.channel().await);
    let mut kv = KvClient::new(running.channel().await);
    let granted = leases.lease_grant(LeaseGrantRequest { id: 7, ttl: 100 }).await.unwrap().into_inner();
    assert_eq!((granted.id, granted.ttl, granted.header.unwrap().revision), (7, 100, 1));
    refused(
        leases.lease_grant(LeaseGrantRequest { id: 7, ttl: 100 }).await,
        Code::FailedPrecondition,
        "etcdserver: lease already exists",
    );
    refused(
        leases.lease_grant(LeaseGrantRequest { id: 8, ttl: 9_000_000_001 }).await,
        Code::OutOfRange,
        "etcdserver: too large lease TTL",
    );
    kv.put(PutRequest { lease: 7, ..put("k", "v") }).await.unwrap();
    let times = LeaseTimeToLiveRequest { id: 7, keys: true };
    let times = leases.lease_time_to_live(times).await.unwrap().into_inner();
    assert_eq!((times.granted_ttl, &times.keys[..]), (100, &["k".into()][..]));
    let times = leases.lease_time_to_live(LeaseTimeToLiveRequest { id: 9, keys: false }).await.unwrap();
    assert_eq!((times.get_ref().ttl, times.get_ref().granted_ttl), (-1, 0));
    let list = leases.lease_leases(LeaseLeasesRequest {}).await.unwrap().into_inner();
    assert_eq!(list.leases, [LeaseStatus { id: 7 }]);

    let requests = [7, 9].map(|id| LeaseKeepAliveRequest { id });
    let mut stream =
        leases.lease_keep_alive(futures_util::stream::iter(requests)).await.unwrap().into_inner();
    for ttl in [100, 0] {
        assert_eq!(stream.message().await.unwrap().unwrap().ttl, ttl);
    }
    assert!(stream.message().await.unwrap().is_none());

    let revoked = leases.lease_revoke(LeaseRevokeRequest { id: 7 }).await.unwrap().into_inner();
    assert_eq!(revoked.header.unwrap().revision, 3);
    refused(
        leases.lease_revoke(LeaseRevokeRequest { id: 7 }).await,
        Code::NotFound,
        "etcdserver: requested lease not found",
    );
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn cluster_maintenance_and_health_services() {
    let running = start().await;
    let mut cluster = ClusterClient::new(running.channel().await);
    let list = cluster.member_list(MemberListRequest { linearizable: true }).await.unwrap().into_inner();
    assert_eq!((list.members.len(), &list.members[0].name[..]), (1, "default"));
    assert_eq!(list.header.unwrap().revision, 0);
    refused(
        cluster.member_remove(MemberRemoveRequest { id: 1 }).await,
        Code::NotFound,
        "etcdserver: member not found",
    );

    let mut maintenance = MaintenanceClient::new(running.channel().await);
    let status = maintenance.status(StatusRequest::default()).await.unwrap().into_inner();
    assert_eq!(
        (&status.version[..], status.leader, &status.errors[..]),
        ("3.7.5", list.members[0].id, &[][..])
    );
    assert!(status.db_size > 0 && status.downgrade_info.is_some());
    assert_eq!(status.db_size_quota, 2 << 30);

    let alarm = |action| AlarmRequest { action, member_id: 5, alarm: AlarmType::Corrupt as i32 };
    let raised = maintenance.alarm(alarm(1)).await.unwrap().into_inner().alarms;
    assert_eq!(raised, [AlarmMember { member_id: 5, alarm: AlarmType::Corrupt as i32 }]);
    assert!(running.get("/health").await.contains(r#"{"health":"false","reason":"ALARM CORRUPT"}"#));
    assert_eq!(body(&running.get("/health?exclude=CORRUPT").await), r#"{"health":"true","reason":""}"#);
    let ready = running.get("/readyz?verbose").await;
    assert!(ready.starts_with("HTTP/1.1 503 ") && ready.contains("X-Content-Type-Options: nosniff"));
    let (checks, condition) = body(&ready).split_once("[!]").unwrap();
    assert!(condition.starts_with("ReadOnly read-only for "), "{condition}");
    assert_eq!(
        checks,
        "[-]data_corruption failed: alarm activated: CORRUPT\n[+]serializable_read ok\n[+]linearizable_read ok\n\
         [+]non_learner ok\n"
    );
    let status = maintenance.status(StatusRequest::default()).await.unwrap().into_inner();
    assert_eq!(status.errors, ["memberID:5 alarm:CORRUPT"]);
    maintenance.alarm(alarm(2)).await.unwrap();

    let hash = maintenance.hash_kv(HashKvRequest { revision: 0 }).await.unwrap().into_inner();
    assert_eq!((hash.hash_revision, hash.compact_revision), (1, -1));
    assert!(maintenance.hash(HashRequest {}).await.unwrap().into_inner().hash != 0);
    assert_eq!(maintenance.defragment(DefragmentRequest {}).await.unwrap().into_inner().header, None);

    let mut snapshot = maintenance.snapshot(SnapshotRequest {}).await.unwrap().into_inner();
    let mut image = Vec::new();
    let mut last = None;
    while let Some(message) = snapshot.message().await.unwrap() {
        image.extend_from_slice(&message.blob);
        last = Some((message.remaining_bytes, message.blob.len()));
    }
    assert_eq!(last, Some((0, 32)));
    let sum = sha2::Digest::finalize(sha2::Digest::chain_update(
        <sha2::Sha256 as sha2::Digest>::new(),
        &image[..image.len() - 32],
    ));
    assert_eq!(&sum[..], &image[image.len() - 32..]);

    let mut health = HealthClient::new(running.channel().await);
    assert_eq!(health.check(HealthCheckRequest::default()).await.unwrap().into_inner().status, 1);
    refused(
        health.check(HealthCheckRequest { service: "etcdserverpb.KV".into() }).await,
        Code::NotFound,
        "unknown service",
    );
    assert_eq!(health.list(HealthListRequest {}).await.unwrap().into_inner().statuses.len(), 1);
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn http_routes() {
    let running = start().await;
    let health = running.get("/health").await;
    assert!(health.contains("Content-Type: text/plain; charset=utf-8"), "{health}");
    assert!(health.contains("Access-Control-Allow-Origin: *"));
    assert_eq!(body(&health), r#"{"health":"true","reason":""}"#);
    assert_eq!(body(&running.get("/livez").await), "ok\n");
    assert_eq!(body(&running.get("/livez?verbose=1").await), "[+]serializable_read ok\nok\n");
    assert_eq!(
        body(&running.get("/readyz/linearizable_read?verbose").await),
        "[+]linearizable_read ok\nok\n"
    );
    assert_eq!(
        body(&running.get("/readyz?verbose&exclude=non_learner&exclude=data_corruption").await)
            .lines()
            .count(),
        3
    );
    let version: serde_json::Value = serde_json::from_str(body(&running.get("/version").await)).unwrap();
    assert_eq!(version["etcdserver"], "3.7.5");
    assert_eq!(version["etcdcluster"], "3.7.0");
    let vars: serde_json::Value = serde_json::from_str(body(&running.get("/debug/vars").await)).unwrap();
    assert_eq!(vars["raft.status"]["raftState"], "StateLeader");
    for missing in ["/", "/readyz/nope", "/livez/non_learner", "/livezz"] {
        let answer = running.get(missing).await;
        assert!(answer.starts_with("HTTP/1.1 404 ") && body(&answer) == "404 page not found\n", "{answer}");
    }
    let metrics = http_get(&running.metrics_address, "/metrics").await;
    for line in [
        "etcd_server_health_success 1",
        r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 0"#,
        r#"etcd_server_healthcheck{name="serializable_read",type="livez"} 1"#,
        "etcd_server_has_leader 1",
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line} is missing");
    }
    assert!(http_get(&running.metrics_address, "/version").await.starts_with("HTTP/1.1 404 "));
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_unused_http2_body_does_not_lose_the_response() {
    let running = start().await;
    let socket = TcpStream::connect(&running.address).await.unwrap();
    let (mut send, connection) = hyper::client::conn::http2::handshake(
        hyper_util::rt::TokioExecutor::new(),
        hyper_util::rt::TokioIo::new(socket),
    )
    .await
    .unwrap();
    tokio::spawn(connection);
    for (path, status) in [("/version", 405), ("/nothing", 404), ("//v3/kv/put", 307), ("/v3/nothing", 404)] {
        // The body exceeds the stream window, so the client is still sending when the response is ready.
        let body = http_body_util::Full::new(bytes::Bytes::from(vec![b'x'; 3 << 20]));
        let request = http::Request::post(format!("http://a{path}")).body(body).unwrap();
        let answer = send.send_request(request).await.unwrap();
        assert_eq!(answer.status(), status, "{path}");
        let body = http_body_util::BodyExt::collect(answer.into_body()).await.unwrap().to_bytes();
        assert_eq!(body.is_empty(), status == 307, "{path}");
    }
    drop(send);
    running.end().await;
}

/// Flow control blocks the sender of a burst. The connection stays open.
#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_small_messages_is_answered_whole() {
    const COUNT: usize = 50_000;
    let running = start().await;
    let mut leases = LeaseClient::new(running.channel().await);
    let sent = Arc::new(AtomicUsize::new(0));
    let counted = sent.clone();
    // Yield between messages, so that each gets its own frame.
    let requests = futures_util::stream::iter(0..COUNT).then(move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        async {
            tokio::task::yield_now().await;
            LeaseKeepAliveRequest { id: 7 }
        }
    });
    let mut answers = leases.lease_keep_alive(requests).await.unwrap().into_inner();
    // Before reading any response, send more messages than h2 tolerates by default, but less than one window.
    let ahead = async {
        while sent.load(Ordering::Relaxed) < 20_000 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), ahead).await.unwrap();
    let mut count = 0;
    while let Some(answer) = answers.message().await.unwrap() {
        assert_eq!((answer.id, answer.ttl), (7, 0));
        count += 1;
    }
    assert_eq!(count, COUNT);
    running.end().await;
}

/// Go's client renews its lease at another member after a transport error, but not after an etcd error.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stream_ends_with_its_member_as_if_the_connection_had_broken() {
    let running = start().await;
    let mut leases = LeaseClient::new(running.channel().await);
    let first = futures_util::stream::iter([LeaseKeepAliveRequest { id: 7 }]);
    let requests = first.chain(futures_util::stream::pending());
    let mut answers = leases.lease_keep_alive(requests).await.unwrap().into_inner();
    assert_eq!(answers.message().await.unwrap().unwrap().ttl, 0);
    let ending = tokio::spawn(running.end());
    let status = answers.message().await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "transport is closing"));
    ending.await.unwrap();
}

/// Load balancer probes and spare pooled connections send nothing.
#[tokio::test]
async fn a_silent_connection_does_not_delay_shutdown() {
    let running = start().await;
    let mut silent = TcpStream::connect(&running.address).await.unwrap();
    // Connections are accepted in order, so this response shows that the silent one was accepted.
    assert!(running.get("/health").await.contains("200 OK"));
    let ending = tokio::spawn(running.end());
    let read = tokio::time::timeout(Duration::from_secs(60), silent.read(&mut [0; 1])).await;
    assert!(matches!(read, Ok(Ok(0))), "{read:?}");
    ending.await.unwrap();
}

/// Tests the feature gate StopGRPCServiceOnDefrag.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn defragmentation_reports_not_serving_if_configured() {
    let running = start_with(|config| config.stop_serving_on_defrag = true).await;
    let mut health = HealthClient::new(running.channel().await);
    let mut updates = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(updates.message().await.unwrap().unwrap().status, 1);
    let mut maintenance = MaintenanceClient::new(running.channel().await);
    let next_status = async {
        loop {
            // Repeat, because a defragmentation may finish before the watch notices it.
            maintenance.defragment(DefragmentRequest {}).await.unwrap();
            if let Ok(status) = tokio::time::timeout(Duration::from_millis(20), updates.message()).await {
                return status.unwrap().unwrap().status;
            }
        }
    };
    assert_eq!(tokio::time::timeout(Duration::from_secs(60), next_status).await.unwrap(), 2);
    assert_eq!(updates.message().await.unwrap().unwrap().status, 1);
    running.end().await;
}
