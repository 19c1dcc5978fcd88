//! Tests of the progress notification that follows a read of a watched prefix, as the apiserver sees it.

use std::time::Duration;

use api::config::{Listener, Serves};
use api::proxy::ProxyConfig;
use api::{ApiConfig, Edge};
use client::Client;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::*;
use tokio::sync::mpsc;
use tonic::Streaming;
use transport::ListenUrl;

use crate::running::{Running, start_with};
use crate::users::{client, enable_auth};
use crate::{put, range};

const ID: i64 = 7;

/// Starts a member that sends no periodic notifications, and fragments responses above about 512 KiB.
async fn start() -> Running {
    start_with(|config| {
        config.watch_progress_notify_interval = Duration::from_secs(3600);
        config.max_request_bytes = 1024;
    })
    .await
}

/// A watch of the prefix `a/` with `progress_notify`.
struct Watch {
    requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl Watch {
    async fn open(client: &Client) -> Watch {
        let (requests, source) = mpsc::channel(8);
        let create = WatchCreateRequest {
            key: "a/".into(),
            range_end: "a0".into(),
            progress_notify: true,
            fragment: true,
            prev_kv: true,
            watch_id: ID,
            ..Default::default()
        };
        requests.try_send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).unwrap();
        let mut watch = Watch { requests, responses: client.watch_stream(source, true).await.unwrap() };
        assert!(watch.next().await.created);
        watch
    }

    async fn next(&mut self) -> WatchResponse {
        let response = tokio::time::timeout(Duration::from_secs(60), self.responses.message()).await;
        response.expect("no response").unwrap().unwrap()
    }

    /// Returns the watch id and the revision of the next response, which must be a notification.
    async fn notification(&mut self) -> (i64, i64) {
        let response = self.next().await;
        assert!(response.events.is_empty() && !response.canceled, "{response:?}");
        (response.watch_id, response.header.unwrap().revision)
    }

    async fn request_progress(&self) {
        let request = RequestUnion::ProgressRequest(WatchProgressRequest {});
        self.requests.send(WatchRequest { request_union: Some(request) }).await.unwrap();
    }

    /// Checks that no notification is waiting. The second request is read only after any prompt was handled.
    async fn assert_silent(&mut self) {
        for _ in 0..2 {
            self.request_progress().await;
            assert_eq!(self.notification().await.0, -1);
        }
    }
}

async fn write_elsewhere(client: &Client) -> i64 {
    client.put(put("b", "")).await.unwrap().header.unwrap().revision
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_read_prompts_the_watcher_of_its_own_connection() {
    let running = start().await;
    let (reader, other) = (client(&running, "", ""), client(&running, "", ""));
    let (mut own, mut foreign) = (Watch::open(&reader).await, Watch::open(&other).await);
    for _ in 0..3 {
        let revision = write_elsewhere(&other).await;
        for _ in 0..5 {
            reader.range(range("a", "")).await.unwrap();
        }
        assert_eq!(own.notification().await, (ID, revision));
    }
    own.assert_silent().await;
    foreign.assert_silent().await;
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_prompt_follows_all_fragments_of_earlier_events() {
    let running = start().await;
    let client = client(&running, "", "");
    for key in 0..8 {
        client.put(put(&format!("a/{key}"), &"v".repeat(300 << 10))).await.unwrap();
    }
    let mut watch = Watch::open(&client).await;
    let delete = DeleteRangeRequest { key: "a/".into(), range_end: "a0".into(), prev_kv: false };
    client.delete_range(delete).await.unwrap();
    let revision = write_elsewhere(&client).await;
    client.range(range("a", "")).await.unwrap();
    for nth in 0..8 {
        let response = watch.next().await;
        assert_eq!((response.events.len(), response.fragment), (1, nth < 7));
    }
    assert_eq!(watch.notification().await, (ID, revision));
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lost_comparison_prompts_the_watcher_of_its_key() {
    let running = start().await;
    let client = client(&running, "", "");
    let written = client.put(put("a/k", "")).await.unwrap().header.unwrap().revision;
    let mut watch = Watch::open(&client).await;
    let update = |mod_revision| TxnRequest {
        compare: vec![Compare {
            key: "a/k".into(),
            target: compare::CompareTarget::Mod as i32,
            target_union: Some(compare::TargetUnion::ModRevision(mod_revision)),
            ..Default::default()
        }],
        success: vec![RequestOp { request: Some(request_op::Request::RequestPut(put("b", ""))) }],
        failure: Vec::new(),
    };
    assert!(client.txn(update(written)).await.unwrap().succeeded);
    watch.assert_silent().await;
    assert!(!client.txn(update(written - 1)).await.unwrap().succeeded);
    assert_eq!(watch.notification().await, (ID, written + 1));
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_refused_read_prompts_nobody() {
    let running = start().await;
    enable_auth(&client(&running, "", "")).await;
    let ann = client(&running, "ann", "ann's");
    let mut watch = Watch::open(&ann).await;
    let revision = write_elsewhere(&client(&running, "root", "root's")).await;
    assert_eq!(ann.range(range("a", "")).await.unwrap_err().message(), "etcdserver: permission denied");
    watch.assert_silent().await;
    ann.range(range("a/", "")).await.unwrap();
    assert_eq!(watch.notification().await, (ID, revision));
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_watcher_follows_the_store_while_its_client_reads_elsewhere() {
    let running = start().await;
    let client = client(&running, "", "");
    let mut watch = Watch::open(&client).await;
    let revision = write_elsewhere(&client).await;
    client.range(range("a", "")).await.unwrap();
    assert_eq!(watch.notification().await, (ID, revision));
    // Requests that no read explains keep the watcher following, so one of the writes is notified with its id.
    for attempt in 0.. {
        assert!(attempt < 2000, "only requested notifications arrive");
        write_elsewhere(&client).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
        watch.request_progress().await;
        if watch.notification().await.0 == ID {
            break;
        }
    }
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_read_prompts_through_a_proxy_and_only_in_its_namespace() {
    let running = start().await;
    // Both proxies use one connection to the member, so only their namespaces tell the watchers apart.
    let members = client(&running, "", "");
    let [reader, other] = ["one/", "two/"].map(|namespace| {
        let url = ListenUrl::parse("http://127.0.0.1:0").unwrap();
        let listeners = vec![Listener { url, serves: Serves::GrpcAndHttp }];
        let edge = Edge::bind(ApiConfig { listeners, ..ApiConfig::default() }).unwrap();
        let client = Client::new(client::Config::to([&edge.addresses()[0].address])).unwrap();
        let config = ProxyConfig {
            members: members.clone(),
            itself: None,
            advertise_client_url: String::new(),
            resolver: None,
            namespace: namespace.to_owned(),
            sync_interval: Duration::ZERO,
            keeps_order: false,
            logs_messages: false,
        };
        tokio::spawn(api::proxy::serve(edge, config));
        client
    });
    let (mut own, mut foreign) = (Watch::open(&reader).await, Watch::open(&other).await);
    let revision = write_elsewhere(&members).await;
    reader.range(range("a", "")).await.unwrap();
    assert_eq!(own.notification().await, (ID, revision));
    foreign.assert_silent().await;
    running.end().await;
}
