//! Serves one connection. After the optional TLS handshake, the first bytes select HTTP/1 or HTTP/2, and each
//! request's content type selects gRPC or plain HTTP.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode, Version};
use hyper::body::{Body as _, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::sync::watch;
use transport::dns::Lookups;
use transport::tls::names::common_name;
use transport::tls::san;
use transport::{ClientStream, Prefixed, Rejected, Secured, Security, Stream, log_rejected};

use crate::config::{Keepalive, Serves};
use crate::grpc::body::BoxFuture;
use crate::grpc::call::Connection;
use crate::grpc::{Body, Router};
use crate::http::gateway_path;
use crate::http::plain::missing_host;
use crate::http1::Exchange;
use crate::http2_shim::activity::Activity;
use crate::http2_shim::{BATCH_BYTES, RepairingStream};

/// The first bytes of every HTTP/2 connection.
pub(crate) const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Compat: etcd's `ReadHeaderTimeout`.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Maximum number of HTTP/1 headers. Go limits only their size; hyper reserves this many slots per request.
const HEADERS_MAX: usize = 1024;

/// Time allowed for sending the remaining output of a closing connection.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The flow-control windows for requests, per stream and per connection.
///
/// h2 charges 256 bytes for each unread small frame, and closes the connection when the total reaches half
/// the connection window. A burst of 8-byte messages, such as lease keep-alives, must exhaust its stream
/// window before that, which merely blocks the client.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
const _: () = assert!(STREAM_WINDOW_BYTES / 8 * 256 <= CONNECTION_WINDOW_BYTES / 2);
/// Response bytes buffered per call while the client's window is full. They make exactly one batch of writes.
const SEND_BUFFER_BYTES: usize = BATCH_BYTES;
/// Encrypted bytes buffered per connection. A whole batch of writes fits, so it takes one system call.
const TLS_BUFFER_BYTES: usize = BATCH_BYTES + (32 << 10);
/// Maximum size of a request's headers. grpc-go allows 16 MiB, but no real token comes near 1 MiB.
const HEADER_LIST_BYTES: u32 = 1 << 20;
/// Maximum number of streams that were reset before being accepted. Go cancels calls in bursts, so h2's
/// default of 20 would send GOAWAY to a busy apiserver. Such streams are cheap, so the limit is high.
const PENDING_RESETS_MAX: usize = 64 * 1024;

/// Serves HTTP requests other than gRPC.
pub(crate) trait HttpService: Send + Sync + 'static {
    fn respond(
        &self,
        request: Request<Incoming>,
        connection: Arc<Connection>,
        via: Via,
    ) -> BoxFuture<Response<Body>>;
}

/// The kind of connection on which an HTTP request arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Via {
    Plain,
    Tls,
    /// A metrics listener, with or without TLS.
    Metrics,
}

/// State shared by all connections of a listener.
pub(crate) struct Shared {
    pub(crate) router: Arc<Router>,
    pub(crate) http: Arc<dyn HttpService>,
    pub(crate) serves: Serves,
    pub(crate) security: Security,
    /// Set if a client certificate must name the caller's address.
    pub(crate) san_lookups: Option<Lookups>,
    /// `--client-cert-auth`: a client without a token is authenticated by its certificate's common name.
    pub(crate) certificates_name_users: bool,
    pub(crate) keepalive: Keepalive,
    pub(crate) max_concurrent_streams: u32,
}

/// Serves a client until it disconnects, or until `stop` becomes true and its calls have finished.
pub(crate) async fn serve(shared: Arc<Shared>, stream: Stream, remote: String, stop: watch::Receiver<bool>) {
    let securing = tokio::select! {
        secured = shared.security.secure(stream) => secured,
        // There are no calls to wait for yet.
        () = stopped(stop.clone()) => return,
    };
    let mut secured = match securing {
        Ok(secured) => secured,
        Err(Rejected::Silent) => return,
        Err(Rejected::Handshake { server_name, error }) => {
            log_rejected("client", &remote, &server_name, None, &error);
            return;
        }
    };
    if let (Secured::Tls(stream), Some(lookups)) = (&secured, &shared.san_lookups) {
        let is_admitted = tokio::select! {
            is_admitted = san::admits(stream, &remote, lookups, "client") => is_admitted,
            () = stopped(stop.clone()) => false,
        };
        if !is_admitted {
            return;
        }
    }
    let common_name = match &secured {
        Secured::Tls(stream) if shared.certificates_name_users => {
            // The handshake has verified the chain.
            let chain = stream.get_ref().1.peer_certificates();
            chain.and_then(<[_]>::first).map(common_name)
        }
        Secured::Plain(_) | Secured::Tls(_) => None,
    };
    let connection = Connection::new(remote, common_name, Arc::default());
    let via = match &mut secured {
        Secured::Plain(_) => Via::Plain,
        Secured::Tls(stream) => {
            stream.get_mut().1.set_buffer_limit(Some(TLS_BUFFER_BYTES));
            Via::Tls
        }
    };
    serve_http(shared, secured, connection, via, stop).await;
}

/// Serves HTTP/1 or HTTP/2 on a plaintext stream or an established TLS stream.
pub(crate) async fn serve_http<S>(
    shared: Arc<Shared>,
    mut stream: S,
    connection: Connection,
    via: Via,
    stop: watch::Receiver<bool>,
) where
    S: ClientStream,
{
    let reading = tokio::select! {
        first = tokio::time::timeout(HEADER_READ_TIMEOUT, read_first(&mut stream)) => first,
        () = stopped(stop.clone()) => return,
    };
    let first = match reading {
        Ok(Ok(first)) => first,
        Ok(Err(_)) | Err(_) => return, // disconnected or timed out
    };
    let via = if shared.serves == Serves::Metrics { Via::Metrics } else { via };
    let connection = Arc::new(connection);
    if first == PREFACE[..] {
        serve_h2(shared, stream, connection, via, stop).await;
    } else {
        serve_h1(shared, Prefixed::new(first, stream), connection, via, stop).await;
    }
}

/// Reads just enough bytes to distinguish HTTP/2 from HTTP/1.
async fn read_first(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let mut first = Vec::with_capacity(PREFACE.len());
    while first.len() < PREFACE.len() && PREFACE.starts_with(&first) {
        let mut rest = [0; PREFACE.len()];
        let n = stream.read(&mut rest[..PREFACE.len() - first.len()]).await?;
        if n == 0 {
            return if first.is_empty() {
                Err(io::ErrorKind::UnexpectedEof.into())
            } else {
                Ok(first.into())
            };
        }
        first.extend_from_slice(&rest[..n]);
    }
    Ok(first.into())
}

async fn serve_h2<S>(
    shared: Arc<Shared>,
    stream: S,
    connection: Arc<Connection>,
    via: Via,
    stop: watch::Receiver<bool>,
) where
    S: ClientStream,
{
    // Compat: etcd enforces its ping policy only where grpc-go owns the connection. That excludes a TLS port
    // shared by gRPC and HTTP.
    let policed =
        shared.serves == Serves::GrpcOnly || (via == Via::Plain && shared.serves == Serves::GrpcAndHttp);
    let min_time = policed.then_some(shared.keepalive.min_time);
    let activity: Arc<Activity> = Arc::clone(&connection.activity);
    let stream = RepairingStream::new(stream, PREFACE, min_time, Arc::clone(&activity));

    let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .max_header_list_size(HEADER_LIST_BYTES)
        .max_concurrent_streams(shared.max_concurrent_streams)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
        .max_local_error_reset_streams(None)
        .keep_alive_interval(shared.keepalive.interval)
        .keep_alive_timeout(shared.keepalive.timeout);
    let service = service_fn(move |request| {
        let (shared, connection) = (Arc::clone(&shared), Arc::clone(&connection));
        let pending_call = connection.activity.note_read();
        async move {
            drop(pending_call);
            Ok::<_, Infallible>(dispatch_h2(&shared, request, connection, via).await)
        }
    });
    let writes = stream.writes();
    let mut served = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
    let mut stopping = std::pin::pin!(stopped(stop));
    let mut is_stopping = false;
    let mut waited = false;
    let mut read_together = 0;
    let outcome = std::future::poll_fn(|cx| {
        if !is_stopping && stopping.as_mut().poll(cx).is_ready() {
            is_stopping = true;
            served.as_mut().graceful_shutdown();
        }
        // With concurrent calls, yield once so that more of them finish and one write carries their
        // responses. Calls read in one poll count as concurrent, because they may finish before they are seen
        // in flight.
        //
        // `yield_now` is cheaper than waking this task directly, which would wake another worker every time.
        // It still costs one wake-up, so a single call does not yield.
        waited = !waited && (read_together > 1 || activity.has_several_calls());
        if waited && std::pin::pin!(tokio::task::yield_now()).poll(cx).is_pending() {
            return Poll::Pending;
        }
        let outcome = served.as_mut().poll(cx);
        read_together = match activity.take_read() {
            0 => read_together,
            read => read,
        };
        match writes.poll_flush(cx) {
            Poll::Ready(Err(_)) => Poll::Ready(Ok(())), // the client has disconnected
            Poll::Ready(Ok(())) | Poll::Pending => outcome,
        }
    })
    .await;
    if let Err(error) = outcome {
        tracing::debug!(%error, "client connection ended");
    }
    // Flush the last frames, such as GOAWAY.
    if tokio::time::timeout(FINAL_FLUSH_TIMEOUT, std::future::poll_fn(|cx| writes.poll_flush(cx)))
        .await
        .is_err()
    {
        tracing::debug!("client connection closed before its last frames were sent");
    }
}

async fn dispatch_h2(
    shared: &Shared,
    request: Request<Incoming>,
    connection: Arc<Connection>,
    via: Via,
) -> Response<Body> {
    let is_grpc = request
        .headers()
        .get(http::header::CONTENT_TYPE)
        .is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
    match (shared.serves, is_grpc) {
        (Serves::GrpcAndHttp | Serves::GrpcOnly, true) => shared.router.serve(request, connection).await,
        (Serves::GrpcOnly, false) => {
            let mut response = Response::new(Body::Empty);
            *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
            response
        }
        (Serves::GrpcAndHttp, false) | (Serves::HttpOnly | Serves::Metrics, _) => {
            shared.http.respond(request, connection, via).await
        }
    }
}

async fn serve_h1<S>(
    shared: Arc<Shared>,
    stream: S,
    connection: Arc<Connection>,
    via: Via,
    stop: watch::Receiver<bool>,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    if shared.serves == Serves::GrpcOnly {
        tracing::debug!(remote = connection.remote, "HTTP/1 on a gRPC listener");
        return;
    }
    let exchange = Exchange::default();
    let service = service_fn(|request: Request<Incoming>| {
        debug_assert!(request.version() < Version::HTTP_2);
        if request.body().is_end_stream() && gateway_path(request.uri().path()).is_none() {
            exchange.defer_eof();
        }
        let answer =
            if request.version() == Version::HTTP_11 && !request.headers().contains_key(http::header::HOST) {
                Box::pin(async { missing_host() })
            } else {
                shared.http.respond(request, Arc::clone(&connection), via)
            };
        async move { Ok::<_, Infallible>(answer.await) }
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    // Scripts grep headers as Go spells them.
    builder.title_case_headers(true);
    builder.timer(exchange.clone()).header_read_timeout(HEADER_READ_TIMEOUT).max_headers(HEADERS_MAX);
    // The JSON gateway may upgrade the connection to a WebSocket.
    let served = builder.serve_connection(TokioIo::new(exchange.track(stream)), service).with_upgrades();
    let mut served = std::pin::pin!(served);
    let outcome = tokio::select! {
        outcome = served.as_mut() => outcome,
        () = stopped(stop.clone()) => {
            served.as_mut().graceful_shutdown();
            served.await
        }
    };
    if let Err(error) = outcome {
        tracing::debug!(%error, "client connection ended");
    }
    // Wait for the WebSocket, so that it counts towards the connection limit and is ended at shutdown.
    let socket = connection.socket.lock().take();
    if let Some(mut socket) = socket {
        let too_late = async {
            stopped(stop).await;
            tokio::time::sleep(FINAL_FLUSH_TIMEOUT).await;
        };
        tokio::select! {
            _ = &mut socket => {}
            () = too_late => socket.abort(),
        }
    }
}

/// Resolves once `stop` is true or its sender is dropped.
pub(crate) async fn stopped(mut stop: watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}
