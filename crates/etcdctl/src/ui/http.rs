//! Accepts the browser's connections, and builds responses with the protective headers.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use hyper::body::{Frame, SizeHint};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};

use super::guard::Guard;
use super::monitor::Snapshots;
use super::routes::Routes;

/// A browser opens six connections. Further connections wait in the listener's queue.
const CONNECTIONS_MAX: usize = 64;
/// A connection that sends no complete request for this time is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed accept, for example at the limit of open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// With Trusted Types and no policy, the browser rejects every attempt of a script to parse a string as markup.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const HEADERS: [(&str, &str); 7] = [
    ("content-security-policy", CONTENT_POLICY),
    ("cache-control", "no-store"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

pub type Response = hyper::Response<Body>;

pub enum Body {
    /// `None` once the bytes have been sent.
    Whole(Option<Bytes>),
    /// The receiver is dropped when the connection closes, which tells the sender to stop.
    Stream(mpsc::Receiver<Bytes>),
}

/// Serves the page until the future is dropped.
pub async fn serve(listener: TcpListener, guard: Guard, snapshots: Snapshots) {
    let routes = Arc::new(Routes::new(guard, snapshots));
    let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(permit) = connections.clone().acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let routes = routes.clone();
        let service = service_fn(move |request: hyper::Request<_>| {
            let (routes, request) = (routes.clone(), request.map(drop));
            async move { Ok::<_, Infallible>(routes.answer(request).await) }
        });
        tokio::spawn(async move {
            let _best_effort = stream.set_nodelay(true);
            let mut builder = http1::Builder::new();
            builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
            // Browsers break connections off all the time, so the error is not reported.
            let _ended = builder.serve_connection(TokioIo::new(stream), service).await;
            drop(permit);
        });
    }
}

pub fn response(status: StatusCode, content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub fn text(status: StatusCode, message: &str) -> Response {
    response(status, "text/plain; charset=utf-8", Body::whole(format!("{message}\n")))
}

pub fn json(value: &serde_json::Value) -> Response {
    response(StatusCode::OK, "application/json", Body::whole(value.to_string()))
}

impl Body {
    pub fn whole(bytes: impl Into<Bytes>) -> Body {
        Body::Whole(Some(bytes.into()))
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let next = match self.get_mut() {
            Body::Whole(bytes) => Poll::Ready(bytes.take()),
            Body::Stream(pieces) => pieces.poll_recv(context),
        };
        next.map(|bytes| bytes.map(|bytes| Ok(Frame::data(bytes))))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64),
            Body::Stream(_) => SizeHint::default(),
        }
    }
}
