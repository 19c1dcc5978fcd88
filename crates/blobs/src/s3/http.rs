//! Sends requests to one server: reuses connections, limits the time, and retries.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, io};

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use transport::dial::TcpDialer;
use transport::tls::error_text;

use super::connection::{Connection, Route, timed_out};
use super::failure::{Answer, Failure};

/// The pauses before the second and third attempt. Callers retry for longer.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(400)];
/// Above the archive's default interval, and below the 20 s after which Amazon S3 closes a connection.
const IDLE_MAX: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 16;
/// A server may be silent this many times longer while it joins the parts of an upload.
const COMPLETION_STALL_FACTOR: u32 = 8;
/// We cannot see bytes leave the kernel's send buffer, so a large request may stall for as long as that takes.
const SEND_BUFFER_MAX_BYTES: usize = 4 << 20;
const SLOW_LINK_BYTES_PER_SEC: usize = 128 << 10;

#[derive(Clone, Copy)]
pub struct Limits {
    /// For one attempt.
    pub request: Duration,
    /// For connecting, and for a time in which no byte moves.
    pub stall: Duration,
}

impl Limits {
    /// The default of 5 minutes gives a stall of 15 s.
    pub fn of_timeout(request: Duration) -> Limits {
        Limits { request, stall: (request / 20).max(Duration::from_secs(10)) }
    }
}

/// Clones share their connections. Every request must be safe to repeat.
#[derive(Clone)]
pub struct Http(Arc<Shared>);

struct Shared {
    route: Route,
    limits: Limits,
    dialer: TcpDialer,
    idle: Mutex<Vec<(Connection, Instant)>>,
    /// Set once the server has demanded `Content-MD5`, as buckets with Object Lock do.
    needs_md5: AtomicBool,
}

impl Http {
    pub fn new(route: Route, limits: Limits) -> Http {
        let dialer = TcpDialer::new(limits.stall);
        Http(Arc::new(Shared { route, limits, dialer, idle: Mutex::default(), needs_md5: false.into() }))
    }

    /// Returns the response if it reports success.
    pub async fn send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, Failure> {
        self.0.route.prepare(&mut request).map_err(|error| Failure::Other(error.to_string()))?;
        let mut delays = RETRY_DELAYS.into_iter();
        let mut timeouts = 0;
        loop {
            let failure = match self.attempt(request.clone()).await {
                Ok(response) => match Answer::of_failed(request.method(), &response) {
                    Some(answer) => Failure::Answer(Box::new(answer)),
                    None => return Ok(response),
                },
                Err(error) => {
                    timeouts += u32::from(error.kind() == io::ErrorKind::TimedOut);
                    // The other connections are likely to be dead too.
                    self.0.idle.lock().clear();
                    Failure::Network { origin: self.0.route.origin.clone(), reason: error_text(&error) }
                }
            };
            let demands_md5 = failure.demands_md5() && !request.body().is_empty();
            self.0.needs_md5.fetch_or(demands_md5, Ordering::Relaxed);
            match delays.next() {
                Some(delay) if (demands_md5 || failure.is_transient()) && timeouts < 2 => sleep(delay).await,
                _ => return Err(failure),
            }
        }
    }

    async fn attempt(&self, mut request: Request<Bytes>) -> io::Result<Response<Bytes>> {
        let Shared { route, limits, dialer, needs_md5, .. } = &*self.0;
        if request.method() == Method::PUT && needs_md5.load(Ordering::Relaxed) {
            let digest = BASE64_STANDARD.encode(Md5::digest(request.body()));
            request.headers_mut().insert("content-md5", digest.parse().map_err(io::Error::other)?);
        }
        let is_completion = request.method() == Method::POST
            && request.uri().query().is_some_and(|it| it.contains("uploadId"));
        let stall = limits.stall * if is_completion { COMPLETION_STALL_FACTOR } else { 1 };
        let drain_secs = request.body().len().min(SEND_BUFFER_MAX_BYTES) / SLOW_LINK_BYTES_PER_SEC;
        let stall = stall + Duration::from_secs(drain_secs as u64);
        let exchange = async {
            let mut connection = match self.take_idle() {
                Some(connection) => connection,
                None => (timeout(limits.stall, route.connect(dialer)).await)
                    .map_err(|_| timed_out("no connection after", limits.stall))??,
            };
            let response = connection.exchange(request, stall).await?;
            // A refusal may have come before the whole request was sent.
            if response.status().is_success() && connection.is_open() {
                self.keep_idle(connection);
            }
            Ok(response)
        };
        timeout(limits.request, exchange)
            .await
            .map_err(|_| timed_out("not finished after", limits.request))?
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.0.idle.lock();
        idle.retain(|(_, since)| since.elapsed() < IDLE_MAX);
        idle.pop().map(|(connection, _)| connection)
    }

    fn keep_idle(&self, connection: Connection) {
        let mut idle = self.0.idle.lock();
        if idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push((connection, Instant::now()));
        }
    }

    /// Sends a request of `object_store`.
    pub async fn send_signed(&self, request: HttpRequest) -> Result<Response<Bytes>, Failure> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(|error| Failure::Other(error.to_string()))?;
        self.send(Request::from_parts(head, body.to_bytes())).await
    }
}

impl fmt::Debug for Http {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.route.origin)
    }
}

#[async_trait]
impl HttpService for Http {
    /// Returns refusals as errors too, because `object_store` would drop their headers.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.send_signed(request).await;
        Ok(response.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))?.map(Into::into))
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
