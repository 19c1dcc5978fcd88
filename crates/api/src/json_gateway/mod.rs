//! etcd's API as JSON over HTTP, below `/v3`.
//!
//! Each request becomes a call of the same [`Router`] that serves gRPC. The encoded response is converted to
//! JSON field by field as it is produced.
//!
//! Source: etcd `server/embed/serve.go`; grpc-gateway `runtime`.

mod json;
mod methods;
mod objects;
mod responses;
mod spellings;
mod websocket;
pub(crate) mod writer;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::stream;
use http::header::{AUTHORIZATION, HeaderMap};
use http::{HeaderName, Method as HttpMethod, Request, Response};
use hyper::body::Incoming;
use prost_reflect::{MessageDescriptor, MethodDescriptor};
use server::low_priority;

use self::methods::Methods;
use self::objects::{Object, Objects, Source};
use self::responses::error_response;
use crate::grpc::call::Connection;
use crate::grpc::{Body, Code, RequestBody, Router, Status, timeout};

/// Bytes of JSON allowed per byte of the message limit, to leave room for field names and base64.
const JSON_EXPANSION: usize = 4;
/// Messages up to this size are converted on the calling thread, which takes less than a millisecond.
const INLINE_BYTES: usize = 64 * 1024;
const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

pub(crate) struct Gateway {
    router: Arc<Router>,
    /// Loaded on the first request, because most members never receive one.
    methods: OnceLock<Methods>,
    /// Maximum size of a request as protobuf.
    limit_bytes: usize,
}

impl Gateway {
    pub(crate) fn new(router: Arc<Router>, limit_bytes: usize) -> Gateway {
        Gateway { router, methods: OnceLock::new(), limit_bytes }
    }

    /// Answers a request for `path`, which begins with `/v3/`.
    pub(crate) async fn respond(
        self: Arc<Gateway>,
        path: String,
        request: Request<Incoming>,
        connection: Arc<Connection>,
    ) -> Response<Body> {
        if websocket::is_upgrade(request.headers()) {
            return websocket::open(self, path, request, connection);
        }
        let (head, body) = request.into_parts();
        self.call(&path, &head.method, &head.headers, Source::Body(body), &connection).await
    }

    async fn call(
        &self,
        path: &str,
        http_method: &HttpMethod,
        headers: &HeaderMap,
        source: Source,
        connection: &Connection,
    ) -> Response<Body> {
        let is_by_socket = matches!(source, Source::Messages(_));
        let objects = Objects::new(source, self.limit_bytes.saturating_mul(JSON_EXPANSION));
        let known = self.methods.get_or_init(Methods::read).get(path);
        let Some(method) = known.filter(|_| http_method == HttpMethod::POST) else {
            objects.discard().await;
            let (code, text) = match known {
                None => (Code::NotFound, "Not Found"),
                Some(_) => (Code::Unimplemented, "Method Not Allowed"),
            };
            return error_response(&Status::new(code, text), false);
        };
        // Clients buffer a WebSocket message whole, and only the responses of streams have a bounded size.
        if is_by_socket && !method.is_server_streaming() {
            return error_response(
                &Status::new(Code::Unimplemented, "only streams are served by WebSocket"),
                false,
            );
        }
        let request = match request_of(method, headers, objects).await {
            Ok(request) => request,
            Err(status) => return error_response(&status, false),
        };
        // Compat: the gateway does not authenticate users by client certificate.
        let connection = Connection::new(connection.remote.clone(), None, Arc::clone(&connection.activity));
        let streams = method.is_server_streaming();
        let body = match self.router.call(request, &Arc::new(connection)).await {
            Ok(answer) => answer.messages,
            Err(status) => return error_response(&status, streams),
        };
        match body {
            // Compat: headers are sent with the first message, so an empty stream has none.
            None => Response::new(Body::Empty),
            Some(body) if streams => responses::stream(body, method.output()),
            Some(body) => responses::unary(body, method.output())
                .await
                .unwrap_or_else(|status| error_response(&status, false)),
        }
    }
}

/// Reads and drops a request body, up to a size and time limit.
pub(crate) async fn discard(body: Incoming) {
    Objects::new(Source::Body(body), 0).discard().await;
}

/// Translates a JSON request into the equivalent gRPC request.
async fn request_of(
    method: &MethodDescriptor,
    headers: &HeaderMap,
    mut objects: Objects,
) -> Result<Request<RequestBody>, Status> {
    let kind = method.input();
    let messages = if method.is_client_streaming() {
        RequestBody::Messages(Box::pin(stream::try_unfold(objects, move |mut objects| {
            let kind = kind.clone();
            async move {
                let Some(object) = objects.next().await? else { return Ok(None) };
                Ok(Some((read(object, kind).await?, objects)))
            }
        })))
    } else {
        let message = match objects.next().await {
            Ok(Some(object)) => read(object, kind).await,
            // Compat: an empty body means an empty message.
            Ok(None) => json::read(b"{}", kind),
            Err(status) => Err(status),
        };
        // Compat: anything after the first object is ignored.
        objects.discard().await;
        RequestBody::Messages(Box::pin(stream::iter([Ok(message?)])))
    };
    let mut request =
        Request::post(methods::grpc_path(method)).body(messages).expect("gRPC paths are valid URIs");
    *request.headers_mut() = metadata(headers)?;
    Ok(request)
}

/// Builds gRPC metadata from `Authorization`, `Grpc-Timeout` and the known `Grpc-Metadata-…` headers.
///
/// Compat: a malformed timeout is rejected.
fn metadata(headers: &HeaderMap) -> Result<HeaderMap, Status> {
    if let (Err(_), Some(given)) = (timeout::of(headers), headers.get(TIMEOUT)) {
        let text = format!("invalid grpc-timeout: {}", String::from_utf8_lossy(given.as_bytes()));
        return Err(Status::new(Code::InvalidArgument, text));
    }
    let mut metadata = HeaderMap::new();
    for name in [AUTHORIZATION, TIMEOUT] {
        if let Some(value) = headers.get(&name) {
            metadata.insert(name, value.clone());
        }
    }
    for name in ["token", "authorization", "hasleader", "client-api-version"] {
        if let Some(value) = headers.get(format!("grpc-metadata-{name}")) {
            metadata.insert(name, value.clone());
        }
    }
    Ok(metadata)
}

async fn read(object: Object, kind: MessageDescriptor) -> Result<Bytes, Status> {
    if object.text.len() <= INLINE_BYTES {
        return json::read(&object.text, kind);
    }
    low_priority::run("json", move || json::read(&object.text, kind)).await?
}
