//! The plain HTTP routes: health, metrics, version and debug variables. Texts and headers match etcd's.

mod access;
mod buckets;
pub(crate) mod health;
pub(crate) mod plain;
mod redirect;
mod variables;

use proto::version::RELEASE;
use std::sync::Arc;
use std::time::Duration;

use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderValue};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use prometheus::{Registry, TextEncoder};
use server::Server;

use self::access::Access;
use self::health::HealthMetrics;
use self::plain::{method_not_allowed, not_found, plain_error};
use crate::config::ApiConfig;
use crate::connection::{HttpService, Via};
use crate::grpc::body::BoxFuture;
use crate::grpc::call::Connection;
use crate::grpc::{Body, Router};
use crate::json_gateway::{self, Gateway};

const COMMON_NAME_IGNORED: &str =
    "CommonName of client sending a request against gateway will be ignored and not used as expected";

const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Every HTTP route.
#[derive(Clone)]
pub(crate) struct Routes {
    shared: Arc<Shared>,
}

struct Shared {
    server: Server,
    registry: Registry,
    health: HealthMetrics,
    access: Access,
    /// `None` with `--enable-grpc-gateway=false`.
    gateway: Option<Arc<Gateway>>,
    request_timeout: Duration,
}

impl Routes {
    pub(crate) fn new(
        config: &ApiConfig,
        server: Server,
        registry: &Registry,
        router: &Arc<Router>,
    ) -> prometheus::Result<Routes> {
        let gateway = || Arc::new(Gateway::new(Arc::clone(router), config.receive_limit_bytes()));
        Ok(Routes {
            shared: Arc::new(Shared {
                server,
                registry: registry.clone(),
                health: HealthMetrics::register(registry)?,
                access: Access::new(&config.cors, &config.host_whitelist),
                gateway: config.enable_grpc_gateway.then(gateway),
                request_timeout: config.request_timeout,
            }),
        })
    }
}

impl HttpService for Routes {
    fn respond(
        &self,
        request: Request<Incoming>,
        connection: Arc<Connection>,
        via: Via,
    ) -> BoxFuture<Response<Body>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let request = Request::from_parts(head, ());
            // The metrics listeners have neither CORS nor a host list.
            let allowed =
                if via == Via::Metrics { Ok(HeaderMap::new()) } else { shared.access.check(&request, via) };
            let (headers, routed) = match allowed {
                Ok(headers) => (headers, shared.route(&request, &connection, via).await),
                Err(refusal) => (HeaderMap::new(), Routed::Answered(refusal)),
            };
            let mut response = match routed {
                Routed::Gateway(gateway, path) => {
                    gateway.respond(path, request.map(|()| body), connection).await
                }
                Routed::Answered(response) => {
                    // An unread body would reset the HTTP/2 stream, and the client would lose the response.
                    json_gateway::discard(body).await;
                    *response
                }
            };
            response.headers_mut().extend(headers);
            response
        })
    }
}

enum Routed {
    Answered(Box<Response<Body>>),
    /// The JSON gateway serves the request under this normalised path, and reads its body.
    Gateway(Arc<Gateway>, String),
}

/// Returns the path in its `/v3/…` form, or `None` if it does not belong to the JSON gateway.
pub(crate) fn gateway_path(path: &str) -> Option<String> {
    let path = decode_path(path);
    let rest = path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"))?;
    Some(format!("/v3/{rest}"))
}

impl Shared {
    /// Returns whether the client may expect to be authenticated by its certificate, which the gateway
    /// ignores.
    fn expects_certificate_auth(&self, connection: &Connection) -> bool {
        let is_named = connection.common_name.as_ref().is_some_and(|name| !name.is_empty());
        is_named && self.server.is_auth_enabled()
    }

    async fn route(&self, request: &Request<()>, connection: &Connection, via: Via) -> Routed {
        let gateway = self.gateway.as_ref().filter(|_| via != Via::Metrics);
        let answer = if via != Via::Metrics && request.method() == Method::OPTIONS {
            Response::new(Body::Empty)
        } else if let Some(redirect) = redirect::of(request, gateway.is_some()) {
            redirect
        } else if let Some((gateway, path)) = gateway.zip(gateway_path(request.uri().path())) {
            if !self.expects_certificate_auth(connection) {
                return Routed::Gateway(Arc::clone(gateway), path);
            }
            plain_error(StatusCode::BAD_REQUEST, COMMON_NAME_IGNORED)
        } else {
            self.page(request, via).await
        };
        Routed::Answered(Box::new(answer))
    }

    async fn page(&self, request: &Request<()>, via: Via) -> Response<Body> {
        match decode_path(request.uri().path()).as_str() {
            "/metrics" => {
                self.server.refresh_metrics();
                // Clients choose some labels, so the page has no bounded size.
                let (registry, request) = (self.registry.clone(), request.clone());
                let page = tokio::task::spawn_blocking(move || metrics_page(&registry, &request)).await;
                page.unwrap_or_else(|_| plain_error(StatusCode::SERVICE_UNAVAILABLE, "server stopped"))
            }
            "/health" => self.health(request).await,
            path if path.starts_with("/livez") || path.starts_with("/readyz") => {
                self.checks(path, request).await
            }
            _ if via == Via::Metrics => not_found(),
            "/version" => version(&self.server, request),
            "/debug/vars" => json(self.variables().await),
            _ => not_found(),
        }
    }
}

/// Renders the metrics in Prometheus' text format.
pub(crate) fn metrics_page(registry: &Registry, request: &Request<()>) -> Response<Body> {
    let mut text = match TextEncoder::new().encode_to_string(&registry.gather()) {
        Ok(page) => buckets::respell(&page).into_bytes(),
        Err(error) => {
            tracing::warn!(%error, "failed to write metrics");
            return plain_error(StatusCode::INTERNAL_SERVER_ERROR, "metrics cannot be written");
        }
    };
    let gzip = request
        .headers()
        .get(http::header::ACCEPT_ENCODING)
        .and_then(|value| value.to_str().ok())
        .is_some_and(|accepted| accepted.split(',').any(|part| part.trim().starts_with("gzip")));
    let mut response = Response::new(Body::Empty);
    let content_type =
        HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8; escaping=underscores");
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    if gzip {
        response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        let mut encoder = flate2::read::GzEncoder::new(&text[..], flate2::Compression::fast());
        let mut compressed = Vec::new();
        std::io::Read::read_to_end(&mut encoder, &mut compressed).expect("reading memory does not fail");
        text = compressed;
    }
    *response.body_mut() = Body::Http(text.into());
    response
}

fn version(server: &Server, request: &Request<()>) -> Response<Body> {
    if request.method() != Method::GET {
        return method_not_allowed();
    }
    let cluster = server.cluster().version().map_or("not_decided".to_owned(), |v| v.to_string());
    let storage = server.storage_version().map_or("unknown".to_owned(), |v| v.to_string());
    json(format!(r#"{{"etcdserver":"{RELEASE}","etcdcluster":"{cluster}","storage":"{storage}"}}"#))
}

fn json(body: String) -> Response<Body> {
    let mut response = Response::new(Body::Http(body.into()));
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// Returns the percent-decoded values of a query parameter, in order.
fn query_values(request: &Request<()>, name: &str) -> Vec<String> {
    query_pairs(request.uri().query().unwrap_or_default())
        .filter(|(key, _)| key == name)
        .map(|(_, value)| value)
        .collect()
}

fn query_pairs(query: &str) -> impl Iterator<Item = (String, String)> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        (percent_decode(key), percent_decode(value))
    })
}

/// Decodes a path for routing. An escaped slash is not a separator, so such a path stays as it is.
fn decode_path(path: &str) -> String {
    if path.contains("%2F") || path.contains("%2f") { path.to_owned() } else { percent_decode(path) }
}

fn percent_decode(text: &str) -> String {
    let mut decoded = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        let mut ahead = bytes.clone();
        let hex = |b: Option<u8>| b.and_then(|b| char::from(b).to_digit(16));
        match (byte, hex(ahead.next()), hex(ahead.next())) {
            (b'%', Some(high), Some(low)) => {
                decoded.push((high * 16 + low) as u8);
                bytes = ahead;
            }
            (b'+', ..) => decoded.push(b' '),
            _ => decoded.push(byte),
        }
    }
    String::from_utf8_lossy(&decoded).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries() {
        let pairs: Vec<_> = query_pairs("exclude=NO%53PACE&exclude=a+b&verbose&x=%zz").collect();
        let expected = [("exclude", "NOSPACE"), ("exclude", "a b"), ("verbose", ""), ("x", "%zz")];
        assert_eq!(pairs, expected.map(|(k, v)| (k.to_owned(), v.to_owned())));
    }
}
