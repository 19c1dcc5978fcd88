//! Entry points for `testing/fuzz`, one for each layer that parses client input. Requires the feature
//! `fuzzing`.

use std::sync::Arc;
use std::time::Duration;

use apply::{Command, Request};
use bytes::Bytes;
use disk::MemDisk;
use prometheus::Registry;
use prost::Message;
use proto::etcdserverpb::{
    AlarmRequest, CompactionRequest, DeleteRangeRequest, HashKvRequest, LeaseGrantRequest,
    LeaseKeepAliveRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, MemberListRequest, RangeRequest,
    TxnRequest, WatchRequest,
};
use server::{Config, Environment, Member};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use transport::Security;

use crate::budget::Budget;
use crate::config::{ApiConfig, MetricsLevel, Serves};
use crate::connection::{PREFACE, Shared, Via, serve_http};
use crate::context::Services;
use crate::grpc::Router;
use crate::grpc::call::Connection;
use crate::grpc::framing::{Encoding, Framing};
use crate::grpc::metrics::GrpcMetrics;
use crate::http::Routes;
use crate::http2_shim::fuzzing::Repaired;
use crate::request::check;
use crate::service;

/// The message size limit. It is small so that fuzz inputs can exceed it.
const LIMIT_BYTES: usize = 4096;
/// Capacity of the in-memory pipe of [`Front::connection`].
const PIPE_BYTES: usize = 64 * 1024;
/// How long the client waits for more responses after its last write; several times the member's usual
/// latency. Disconnecting at once would cancel every request before it completes.
const QUIET: Duration = Duration::from_millis(3);
/// A connection that takes longer than this counts as hung.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Feeds the bytes after the HTTP/2 preface through the `:authority` repair. The first byte sets the read
/// size.
///
/// Checks that the read size does not affect the output, and that the output needs no further repair.
pub fn http2_shim(data: &[u8]) {
    let Some((&cut, client)) = data.split_first() else { return };
    let client = [PREFACE, client].concat();
    let whole = Repaired::of(&client, client.len());
    let pieces = Repaired::of(&client, usize::from(cut).max(1));
    assert_eq!(whole, pieces, "the outcome depends on the read size");
    let Repaired::Passed(out) = whole else { return };
    match Repaired::of(&out, out.len()) {
        Repaired::Passed(again) => assert_eq!(out, again, "repaired output was changed again"),
        // A rewritten block may exceed the size limit. h2 rejects such a block too.
        Repaired::TooLarge => {}
        Repaired::Refused => panic!("repaired output was rejected"),
    }
}

/// Decodes a request body. The first three bytes select the compression, the method and the read size.
///
/// Checks that every accepted request can be decoded again from its log entry.
pub fn messages(data: &[u8]) {
    let Some((&[packed, method, cut], body)) = data.split_first_chunk() else { return };
    let encoding = if packed % 2 == 0 { Encoding::Identity } else { Encoding::Gzip };
    let mut framing = Framing::new(LIMIT_BYTES, encoding);
    for piece in body.chunks(usize::from(cut).max(1)) {
        framing.push(Bytes::copy_from_slice(piece));
        loop {
            match framing.next() {
                Ok(Some(payload)) => {
                    assert!(payload.len() <= LIMIT_BYTES, "a message past the limit");
                    request(method, payload);
                }
                Ok(None) => break,
                Err(_) => return,
            }
        }
    }
}

fn request(method: u8, payload: Bytes) {
    let command = match method % 13 {
        0 => decoded(payload, check::put).map(Command::Put),
        1 => decoded(payload, |request: &RangeRequest| {
            let _ = check::range_stream(request);
            check::range(request)?;
            let _ = apply::range_query(request);
            Ok(())
        })
        .map(Command::Range),
        2 => decoded(payload, |request: &DeleteRangeRequest| check::delete_range(request))
            .map(Command::DeleteRange),
        3 => decoded(payload, |request: &TxnRequest| {
            check::txn(request, 128)?;
            let _ = check::is_read_only(request);
            let _ = apply::txn(request.clone());
            Ok(())
        })
        .map(Command::Txn),
        4 => decoded(payload, |_: &CompactionRequest| Ok(())).map(Command::Compaction),
        5 => decoded(payload, |_: &LeaseGrantRequest| Ok(())).map(Command::LeaseGrant),
        6 => decoded(payload, |_: &LeaseRevokeRequest| Ok(())).map(Command::LeaseRevoke),
        7 => decoded(payload, |_: &AlarmRequest| Ok(())).map(Command::Alarm),
        8 => return drop(WatchRequest::decode(payload)),
        9 => return drop(LeaseKeepAliveRequest::decode(payload)),
        10 => return drop(LeaseTimeToLiveRequest::decode(payload)),
        11 => return drop(HashKvRequest::decode(payload)),
        _ => return drop(MemberListRequest::decode(payload)),
    };
    let Some(command) = command else { return };
    let request = Request { id: u64::MAX, caller: auth::Caller::default(), command };
    let again = Request::decode(request.clone().encode());
    assert_eq!(again, Ok(request), "an accepted request does not decode from the log");
}

/// Returns the request if it decodes and passes `check`.
fn decoded<M: Message + Default>(
    payload: Bytes,
    check: impl FnOnce(&M) -> Result<(), crate::error::RequestError>,
) -> Option<M> {
    let request = M::decode(payload).ok()?;
    check(&request).ok()?;
    Some(request)
}

/// An in-memory member with the API layer in front of it.
pub struct Front {
    runtime: Runtime,
    shared: Arc<Shared>,
    stop: watch::Sender<bool>,
    /// Keeps the member's threads running.
    _member: Member,
}

impl Front {
    /// # Panics
    /// Panics if the member fails to start on an empty in-memory disk.
    pub fn new() -> Front {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("threads start");
        let mut config = Config::single("default", "default.etcd".into());
        config.heartbeat_interval = Duration::from_millis(10);
        config.election_timeout = Duration::from_millis(100);
        config.snapshot_count = 1000;
        config.snapshot_catchup_entries = 100;
        let environment = Environment { disk: Arc::new(MemDisk::new()), ..Environment::default() };
        let member = Member::start(config, environment, runtime.handle());
        let member = member.expect("an empty disk is a new member");
        runtime.block_on(member.ready());
        let (stop, stopping) = watch::channel(false);
        let config = ApiConfig { max_request_bytes: LIMIT_BYTES, ..ApiConfig::default() };
        let registry = Registry::new();
        let metrics = GrpcMetrics::register(&registry, MetricsLevel::Extensive).expect("a new registry");
        let metrics = Arc::new(metrics);
        let limit = config.receive_limit_bytes();
        let mut router = Router::new(Arc::clone(&metrics), limit, Duration::from_secs(60));
        let budget = Budget::new(None, &registry).expect("a new registry");
        let services = Services::new(&config, member.server.clone(), metrics, budget, stopping);
        service::register(&services, &mut router);
        let router = Arc::new(router);
        let http = Routes::new(&config, member.server.clone(), &registry, &router).expect("a new registry");
        let shared = Arc::new(Shared {
            router,
            http: Arc::new(http),
            serves: Serves::GrpcAndHttp,
            security: Security::Plain,
            san_lookups: None,
            certificates_name_users: false,
            keepalive: config.keepalive,
            max_concurrent_streams: config.max_concurrent_streams,
        });
        Front { runtime, shared, stop, _member: member }
    }

    /// Opens a connection, sends `data`, and returns all bytes that the server sent back.
    ///
    /// # Panics
    /// Panics if the connection hangs.
    pub fn connection(&self, data: &[u8]) -> Vec<u8> {
        let (mut client, server) = tokio::io::duplex(PIPE_BYTES);
        let stop = self.stop.subscribe();
        let connection = Connection::new("fuzz".to_owned(), None, Arc::default());
        let served = serve_http(Arc::clone(&self.shared), server, connection, Via::Plain, stop);
        let served = self.runtime.spawn(served);
        let exchange = async {
            let mut answer = Vec::new();
            let mut unsent = data;
            loop {
                let (mut answers, mut requests) = tokio::io::split(&mut client);
                tokio::select! {
                    sent = requests.write(unsent), if !unsent.is_empty() => match sent {
                        Ok(sent) => unsent = &unsent[sent..],
                        // The server may close the connection before it has read everything.
                        Err(_) => unsent = b"",
                    },
                    read = answers.read_buf(&mut answer) => if !read.is_ok_and(|read| read > 0) { break },
                    () = tokio::time::sleep(QUIET), if unsent.is_empty() => break,
                }
            }
            let _ = client.shutdown().await;
            let _ = client.read_to_end(&mut answer).await;
            served.await.expect("the connection does not panic");
            answer
        };
        let ended = async { tokio::time::timeout(CONNECTION_TIMEOUT, exchange).await };
        self.runtime.block_on(ended).expect("the connection ends after the client closes it")
    }
}

impl Default for Front {
    fn default() -> Front {
        Front::new()
    }
}
