//! The lifetime of HTTP/1 connections, in memory and on a simulated clock.

use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use transport::Security;

use crate::config::{Keepalive, MetricsLevel, Serves};
use crate::connection::{HttpService, Shared, Via, serve_http};
use crate::grpc::body::BoxFuture;
use crate::grpc::call::Connection;
use crate::grpc::metrics::GrpcMetrics;
use crate::grpc::{Body, Router};

const MINUTE: Duration = Duration::from_secs(60);
const REQUEST: &[u8] = b"GET /health HTTP/1.1\r\nHost: a\r\n\r\n";

struct SlowPages;

impl HttpService for SlowPages {
    fn respond(&self, _: Request<Incoming>, _: Arc<Connection>, _: Via) -> BoxFuture<Response<Body>> {
        Box::pin(async {
            sleep(Duration::from_secs(1)).await;
            Response::new(Body::Empty)
        })
    }
}

fn connect() -> DuplexStream {
    let metrics = GrpcMetrics::register(&prometheus::Registry::new(), MetricsLevel::Basic).unwrap();
    let shared = Arc::new(Shared {
        router: Arc::new(Router::new(Arc::new(metrics), 1024, MINUTE)),
        http: Arc::new(SlowPages),
        serves: Serves::GrpcAndHttp,
        security: Security::Plain,
        san_lookups: None,
        certificates_name_users: false,
        keepalive: Keepalive::default(),
        max_concurrent_streams: 1,
    });
    let connection = Connection::new(String::new(), None, Arc::default());
    let (client, server) = tokio::io::duplex(4096);
    tokio::spawn(async move {
        let (_running, stop) = watch::channel(false);
        serve_http(shared, server, connection, Via::Plain, stop).await;
    });
    client
}

/// Counts the successful responses up to the end of the connection, which must come within six minutes.
async fn count_responses(mut client: DuplexStream) -> usize {
    let mut text = String::new();
    timeout(6 * MINUTE, client.read_to_string(&mut text)).await.unwrap().unwrap();
    text.matches("200 OK").count()
}

/// etcd sets `ReadHeaderTimeout` to five minutes and no `IdleTimeout`.
#[tokio::test(start_paused = true)]
async fn only_an_unfinished_request_times_out() {
    let mut client = connect();
    let (start, rest) = REQUEST.split_at(10);
    for (bytes, pause_minutes) in [(REQUEST, 600), (start, 4), (rest, 600), (start, 0)] {
        client.write_all(bytes).await.unwrap();
        sleep(pause_minutes * MINUTE).await;
    }
    assert_eq!(count_responses(client).await, 2);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_input_cancels_gateway_calls_but_not_pages() {
    for (request, responses) in [(REQUEST, 1), (b"POST /v3/watch HTTP/1.1\r\nHost: a\r\n\r\n", 0)] {
        let mut client = connect();
        client.write_all(request).await.unwrap();
        client.shutdown().await.unwrap();
        assert_eq!(count_responses(client).await, responses);
    }
}
