//! Routes a call to its handler, and applies the deadline, size limits, metrics, logging and tracing.

use std::collections::HashMap;
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderValue, Method as HttpMethod, Request, Response};
use hyper::body::Incoming;
use proto::rpc::{self, Kind, Rpc};
use server::offload::offload_if;
use tokio::sync::mpsc;

use super::body::{Body, BoxFuture, CONTENT_TYPE, GrpcBody, Stream, status_response};
use super::call::{Call, CallGuard, Connection};
use super::framing::Encoding;
use super::inbound::{Inbound, RequestBody, decode};
use super::message::Message;
use super::metrics::{GrpcMetrics, MethodMetrics};
use super::status::{Code, Status};
use super::timeout;
use crate::spans::{Operation, Tracer};

/// Compat: etcd's send limit.
const SEND_MAX_BYTES: usize = i32::MAX as usize;
/// Limits on the queued responses of a bidirectional stream, in messages and in bytes. A message of any size
/// is accepted while the queue is below both.
const BIDI_AHEAD: usize = 32;
const AHEAD_BYTES: usize = 64 * 1024;
/// Server streams send large messages, so only one is queued at a time.
const SERVER_STREAM_AHEAD: usize = 1;
/// Txns nest, so their number of operations is limited only by their size. Decoding and checking a txn of up to this
/// size takes a few milliseconds at worst. A larger one begins on another thread.
const TXN_INLINE_BYTES: usize = 64 * 1024;
const TXN_PATH: &str = "/etcdserverpb.KV/Txn";

type UnaryHandler =
    Arc<dyn Fn(Call, Bytes) -> Result<BoxFuture<Result<Message, Status>>, Status> + Send + Sync>;
type StreamHandler = Box<dyn Fn(Call, Inbound, Outbound) -> BoxFuture<Result<(), Status>> + Send + Sync>;

enum Handler {
    Unary(UnaryHandler, Describer),
    Stream(StreamHandler, usize),
}

/// Describes a request for logs and traces. Decodes the payload again, because the handler consumed the
/// message.
struct Describer {
    summarize: fn(&Bytes) -> RequestSummary,
    operation: fn(&Bytes) -> Option<Operation>,
}

struct Method {
    path: &'static str,
    handler: Handler,
    /// Compat: lazy because the series of locks and elections appear only with their first call.
    metrics: LazyLock<Arc<MethodMetrics>, Box<dyn FnOnce() -> Arc<MethodMetrics> + Send>>,
}

/// The queue for a streaming handler's responses.
pub(crate) struct Outbound {
    queue: mpsc::Sender<Message>,
    /// Payload bytes in the queue.
    ahead: Arc<AtomicUsize>,
    encoding: Encoding,
}

impl Outbound {
    /// Queues a response, and waits first if the queue is full.
    ///
    /// # Errors
    /// Fails if the client has disconnected.
    pub(crate) async fn send(&self, message: Message) -> Result<(), Status> {
        let message = message.encoded(self.encoding).await?;
        self.ready().await;
        self.ahead.fetch_add(message.payload_len(), Ordering::Relaxed);
        self.queue.send(message).await.map_err(|_| Status::new(Code::Canceled, "context canceled"))
    }

    /// Waits until the queue is below its limit in bytes.
    pub(crate) async fn ready(&self) {
        Outbound::until(|| self.ahead.load(Ordering::Relaxed) < AHEAD_BYTES).await;
    }

    /// Waits until the client has taken all responses. From then until its next response, the handler is polled
    /// whenever it is woken, even if the client stops reading.
    pub(crate) async fn drained(&self) {
        Outbound::until(|| self.queue.capacity() == self.queue.max_capacity()).await;
    }

    async fn until(holds: impl Fn() -> bool) {
        // No waker is needed: `Stream::poll_next` polls the handler whenever the client takes a message.
        std::future::poll_fn(|_| if holds() { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}

/// A request's fields in the request log. Numbers are −1 if not applicable.
#[derive(Debug, Default)]
pub(crate) struct RequestSummary {
    pub(crate) count: i64,
    pub(crate) size: i64,
    pub(crate) content: String,
}

impl RequestSummary {
    const NONE: RequestSummary = RequestSummary { count: -1, size: -1, content: String::new() };
}

/// A request that can be described in logs and traces.
pub(crate) trait Summarize: Sized {
    /// Returns the name and attributes of the request's span.
    fn operation(&self) -> Operation;

    fn summarize(&self) -> RequestSummary {
        RequestSummary::NONE
    }
}

/// The response of a call that has produced its first message or has succeeded without one.
pub(crate) struct CallResponse {
    /// `None` if the call succeeded without a message.
    pub(crate) messages: Option<GrpcBody>,
    encoding: Encoding,
}

impl CallResponse {
    fn into_response(self) -> Response<Body> {
        let mut response = Response::new(Body::Empty);
        let headers = response.headers_mut();
        headers.insert(http::header::CONTENT_TYPE, CONTENT_TYPE);
        if self.encoding == Encoding::Gzip {
            headers.insert("grpc-encoding", HeaderValue::from_static("gzip"));
        }
        match self.messages {
            None => Status::OK.write(headers),
            Some(messages) => *response.body_mut() = Body::Grpc(Box::new(messages)),
        }
        response
    }
}

/// The handlers of all methods, and their common settings.
pub(crate) struct Router {
    methods: HashMap<&'static str, Arc<Method>>,
    services: Vec<&'static str>,
    metrics: Arc<GrpcMetrics>,
    receive_limit_bytes: usize,
    warn_above: Duration,
    /// `None` if tracing is off.
    tracer: Option<Tracer>,
}

impl Router {
    pub(crate) fn new(metrics: Arc<GrpcMetrics>, receive_limit_bytes: usize, warn_above: Duration) -> Router {
        Router {
            methods: HashMap::new(),
            services: Vec::new(),
            metrics,
            receive_limit_bytes,
            warn_above,
            tracer: None,
        }
    }

    pub(crate) fn record_calls(&mut self, tracer: Option<Tracer>) {
        self.tracer = tracer;
    }

    pub(crate) fn serves(&self, rpc: &Rpc) -> bool {
        self.methods.contains_key(rpc.path)
    }

    /// Adds a method with one request and one response.
    pub(crate) fn unary<M, F, R>(&mut self, service: &str, method: &str, handler: F)
    where
        M: prost::Message + Default + 'static,
        F: Fn(Call, M) -> R + Send + Sync + 'static,
        R: Future<Output = Result<Message, Status>> + Send + 'static,
    {
        let describer = Describer { summarize: |_| RequestSummary::NONE, operation: |_| None };
        self.add(declared(service, method, Kind::Unary), Handler::Unary(decoding(handler), describer));
    }

    /// Adds a unary method with requests that are described in logs and traces.
    pub(crate) fn summarized_unary<M, F, R>(&mut self, service: &str, method: &str, handler: F)
    where
        M: prost::Message + Default + Summarize + 'static,
        F: Fn(Call, M) -> R + Send + Sync + 'static,
        R: Future<Output = Result<Message, Status>> + Send + 'static,
    {
        let describer = Describer {
            summarize: |payload| {
                M::decode(payload.clone()).map_or_else(|_| RequestSummary::default(), |m| m.summarize())
            },
            operation: |payload| Some(M::decode(payload.clone()).ok()?.operation()),
        };
        self.add(declared(service, method, Kind::Unary), Handler::Unary(decoding(handler), describer));
    }

    /// Adds a method with one request and a stream of responses.
    pub(crate) fn server_stream<M, F, R>(&mut self, service: &str, method: &str, handler: F)
    where
        M: prost::Message + Default + 'static,
        F: Fn(Call, M, Outbound) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let handler = Arc::new(handler);
        let handler: StreamHandler = Box::new(move |call, mut inbound, outbound| {
            let handler = Arc::clone(&handler);
            Box::pin(async move {
                let request = inbound.next::<M>().await?.ok_or_else(no_message)?;
                handler(call, request, outbound).await
            })
        });
        self.add(
            declared(service, method, Kind::ServerStream),
            Handler::Stream(handler, SERVER_STREAM_AHEAD),
        );
    }

    /// Adds a method that streams both requests and responses.
    pub(crate) fn bidi_stream<F, R>(&mut self, service: &str, method: &str, handler: F)
    where
        F: Fn(Call, Inbound, Outbound) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), Status>> + Send + 'static,
    {
        self.any(declared(service, method, Kind::BidiStream), handler);
    }

    /// Adds a method of any kind. The handler must read and send the right number of messages itself.
    pub(crate) fn any<F, R>(&mut self, rpc: &'static Rpc, handler: F)
    where
        F: Fn(Call, Inbound, Outbound) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let handler: StreamHandler =
            Box::new(move |call, inbound, outbound| Box::pin(handler(call, inbound, outbound)));
        let ahead = match rpc.kind {
            Kind::BidiStream => BIDI_AHEAD,
            Kind::ServerStream | Kind::Unary => SERVER_STREAM_AHEAD,
        };
        self.add(rpc, Handler::Stream(handler, ahead));
    }

    fn add(&mut self, rpc: &'static Rpc, handler: Handler) {
        if !self.services.contains(&rpc.service) {
            self.services.push(rpc.service);
        }
        let path = rpc.path;
        let all = Arc::clone(&self.metrics);
        let metrics: Box<dyn FnOnce() -> _ + Send> = Box::new(move || all.method(rpc));
        self.methods.insert(path, Arc::new(Method { path, handler, metrics: LazyLock::new(metrics) }));
    }

    /// Serves one call from a gRPC client.
    pub(crate) async fn serve(
        &self,
        request: Request<Incoming>,
        connection: Arc<Connection>,
    ) -> Response<Body> {
        match self.call(request.map(RequestBody::Client), &connection).await {
            Ok(answer) => answer.into_response(),
            Err(status) => status_response(&status),
        }
    }

    /// Runs a call from a gRPC client or the JSON gateway up to its first response message. The call counts
    /// as active on `connection` until the result is dropped.
    ///
    /// # Errors
    /// Returns the call's status if it fails before its first message.
    pub(crate) async fn call(
        &self,
        request: Request<RequestBody>,
        connection: &Arc<Connection>,
    ) -> Result<CallResponse, Status> {
        let (head, body) = request.into_parts();
        if head.method != HttpMethod::POST {
            let text = format!(
                "Received a HEADERS frame with :method {:?} which should be POST",
                head.method.as_str()
            );
            return Err(Status::new(Code::Internal, text));
        }
        let method = self.methods.get(head.uri.path()).ok_or_else(|| self.unknown(head.uri.path()))?;
        let encoding = Encoding::of(&head.headers)?;
        let deadline = timeout::of(&head.headers)?.map(|timeout| tokio::time::Instant::now() + timeout);

        let recording = self.tracer.as_ref().and_then(|tracer| tracer.begin(method.path, &head.headers));
        let mut guard = CallGuard::new(&connection.activity, self.metrics.bytes.clone(), recording);
        let mut inbound = Inbound::new(body, self.receive_limit_bytes, encoding, self.metrics.bytes.clone());
        let call = Call { metadata: head.headers, connection: Arc::clone(connection), deadline, encoding };
        let messages = match &method.handler {
            Handler::Unary(handler, describer) => {
                let payload = inbound.next_payload().await?.ok_or_else(no_message)?;
                check_deadline(deadline)?;
                let is_large_txn = payload.len() > TXN_INLINE_BYTES && method.path == TXN_PATH;
                let answer = if is_large_txn {
                    Box::pin(begin_aside(Arc::clone(handler), call, payload.clone())).await?
                } else {
                    handler(call, payload.clone())?
                };
                guard.begin(&method.metrics);
                guard.begin_operation(|| (describer.operation)(&payload));
                method.metrics.msg_received.inc();
                let begun_at = Instant::now();
                let outcome = with_deadline(deadline, answer).await;
                let took = begun_at.elapsed();
                if took > self.warn_above || tracing::enabled!(tracing::Level::DEBUG) {
                    let summarize = describer.summarize;
                    let request = offload_if(is_large_txn, move || summarize(&payload)).await;
                    let request = request.unwrap_or(RequestSummary::NONE);
                    self.log_request_stats(method.path, &connection.remote, took, &request, &outcome);
                }
                let message = match outcome.and_then(check_size) {
                    Ok(message) => message.encoded(encoding).await,
                    Err(status) => Err(status),
                };
                let message = message.inspect_err(|status| {
                    // Compat: an error also counts as a sent message.
                    method.metrics.msg_sent.inc();
                    guard.end(status);
                })?;
                Some(GrpcBody::unary(message, guard))
            }
            Handler::Stream(handler, ahead) => {
                check_deadline(deadline)?;
                guard.begin(&method.metrics);
                inbound.count_for(Arc::clone(&method.metrics));
                let (queue, sent) = mpsc::channel(*ahead);
                let ahead = Arc::<AtomicUsize>::default();
                let outbound = Outbound { queue, ahead: ahead.clone(), encoding };
                let answer = handler(call, inbound, outbound);
                let answer: BoxFuture<_> = match deadline {
                    None => answer,
                    Some(_) => Box::pin(with_deadline(deadline, answer)),
                };
                let mut stream = Stream::new(answer, sent, ahead);
                // Headers wait for the first message, because a call without one gets a trailers-only
                // response.
                match std::future::poll_fn(|cx| stream.poll_next(cx)).await {
                    Ok(first) => Some(GrpcBody::stream(first, stream, guard)),
                    Err(status) => {
                        guard.end(&status);
                        if status.code != Code::Ok {
                            return Err(status);
                        }
                        None
                    }
                }
            }
        };
        Ok(CallResponse { messages, encoding })
    }

    /// Returns the status for an unknown path.
    ///
    /// Compat: the texts are grpc-go's. Clients fall back on another method when they see Unimplemented.
    fn unknown(&self, path: &str) -> Status {
        let text = match path.strip_prefix('/').and_then(|path| path.rsplit_once('/')) {
            None => format!("malformed method name: {path:?}"),
            Some((service, method)) if self.services.contains(&service) => {
                format!("unknown method {method} for service {service}")
            }
            Some((service, _)) => format!("unknown service {service}"),
        };
        Status::new(Code::Unimplemented, text)
    }

    /// Logs a unary call's statistics: at WARN if it was slow from arrival to answer, otherwise at DEBUG.
    fn log_request_stats(
        &self,
        path: &str,
        remote: &str,
        took: Duration,
        request: &RequestSummary,
        outcome: &Result<Message, Status>,
    ) {
        let (response_count, response_size) = match outcome {
            Ok(message) if request.count >= 0 => (message.log_count, message.payload_len() as i64),
            _ => (-1, -1),
        };
        macro_rules! record {
            ($level:ident) => {
                tracing::$level!(
                    "start time" = format!("{:.6}", jiff::Timestamp::now() - took),
                    "time spent" = ?took,
                    remote,
                    "response type" = path,
                    "request count" = request.count,
                    "request size" = request.size,
                    "response count" = response_count,
                    "response size" = response_size,
                    "request content" = request.content,
                    "request stats"
                )
            };
        }
        if took > self.warn_above {
            record!(warn);
        } else {
            record!(debug);
        }
    }
}

/// Looks up the RPC that a handler is registered for.
///
/// # Panics
/// Panics unless a `.proto` file declares the RPC, with the kind that the handler serves.
fn declared(service: &str, method: &str, handler_kind: Kind) -> &'static Rpc {
    let rpc = rpc::find(service, method).unwrap_or_else(|| panic!("{service}/{method} is not declared"));
    assert_eq!(handler_kind, rpc.kind, "wrong kind of handler for {}", rpc.path);
    rpc
}

/// Wraps a unary handler so that it accepts an encoded request.
fn decoding<M, F, R>(handler: F) -> UnaryHandler
where
    M: prost::Message + Default + 'static,
    F: Fn(Call, M) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Message, Status>> + Send + 'static,
{
    Arc::new(move |call, payload| {
        let request = decode::<M>(payload)?;
        Ok(Box::pin(handler(call, request)))
    })
}

/// Decodes a request and runs its handler on a blocking thread, until the handler first waits. Returns the rest.
async fn begin_aside(
    handler: UnaryHandler,
    call: Call,
    payload: Bytes,
) -> Result<BoxFuture<Result<Message, Status>>, Status> {
    let begin = move || {
        check_deadline(call.deadline)?;
        let mut answer = handler(call, payload)?;
        // The caller's next poll replaces this waker.
        if let Poll::Ready(outcome) = answer.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            answer = Box::pin(std::future::ready(outcome));
        }
        Ok(answer)
    };
    offload_if(true, begin).await?
}

pub(crate) fn no_message() -> Status {
    Status::new(Code::Internal, "unexpected EOF")
}

fn check_size(message: Message) -> Result<Message, Status> {
    let len = message.payload_len();
    if len > SEND_MAX_BYTES {
        let text = format!("grpc: trying to send message larger than max ({len} vs. {SEND_MAX_BYTES})");
        return Err(Status::new(Code::ResourceExhausted, text));
    }
    Ok(message)
}

/// Rejects a call if its deadline has passed.
///
/// If Go's client receives DeadlineExceeded just before its own timer fires, it retries the write with no
/// time left. Executing that retry would apply the write twice.
///
/// Source: grpc-go `internal/transport/http2_server.go`, `operateHeaders`.
fn check_deadline(deadline: Option<tokio::time::Instant>) -> Result<(), Status> {
    match deadline {
        Some(deadline) if deadline <= tokio::time::Instant::now() => Err(Status::deadline_exceeded()),
        _ => Ok(()),
    }
}

async fn with_deadline<T>(
    deadline: Option<tokio::time::Instant>,
    answer: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match deadline {
        None => answer.await,
        Some(deadline) => tokio::time::timeout_at(deadline, answer)
            .await
            .unwrap_or_else(|_| Err(Status::deadline_exceeded())),
    }
}
