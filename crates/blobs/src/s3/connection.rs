//! One HTTP/1 connection, and the way to its server: proxy and TLS.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fs, future, io};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use golang::system_error;
use http::header::{HOST, PROXY_AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use transport::dial::TcpDialer;
use transport::http_proxy::HttpProxy;
use transport::redact;
use transport::tls::dial::DialOptions;
use transport::tls::error_text;
use url::Url;

use super::options::{Proxy, S3Options};
use super::variables::Variables;

const AGENT: &str = "kelson";
/// Limits every response except a range that we asked for. A page of a list has less than 2 MiB.
const RESPONSE_MAX_BYTES: usize = 32 << 20;

/// The certificates that a server may present.
#[derive(Clone)]
pub enum Trust {
    System(OnceLock<Arc<ClientConfig>>),
    /// The setting and its value. Its files are read again for each connection.
    Authorities(&'static str, String),
    Any,
}

impl Trust {
    pub fn of(options: &S3Options, variables: &Variables) -> Trust {
        match options.endpoint_ca.as_str() {
            _ if options.skip_ssl_verify => Trust::Any,
            "" => Trust::of_variables(variables),
            value => Trust::Authorities("--s3-endpoint-ca", value.to_owned()),
        }
    }

    pub fn of_variables(variables: &Variables) -> Trust {
        let bundle = variables.get("AWS_CA_BUNDLE");
        bundle.map_or(Trust::System(OnceLock::new()), |path| {
            Trust::Authorities("AWS_CA_BUNDLE", path.to_owned())
        })
    }

    fn config(&self) -> io::Result<Arc<ClientConfig>> {
        let options = DialOptions { skip_verify: matches!(self, Trust::Any), ..DialOptions::default() };
        let config = match self {
            Trust::System(loaded) => match loaded.get() {
                Some(config) => Ok(config.clone()),
                None => options.client_config().map(|config| loaded.get_or_init(|| config).clone()),
            },
            Trust::Authorities(setting, value) => {
                options.client_config_trusting(setting, &read_authorities(setting, value)?)
            }
            Trust::Any => options.client_config(),
        };
        config.map_err(io::Error::other)
    }
}

/// Returns the PEM text of all files and base64 texts in `value`.
fn read_authorities(setting: &str, value: &str) -> io::Result<Vec<u8>> {
    let read = |word: &str| match BASE64_STANDARD.decode(word) {
        Ok(pem) if pem.windows(5).any(|window| window == b"-----") => Ok(pem),
        _ => fs::read(word).map_err(|error| {
            io::Error::other(format!(
                "{setting}: open {}: {}",
                redact::pem(word),
                system_error::reason(&error)
            ))
        }),
    };
    let files =
        fs::read(value).map(|file| vec![file]).or_else(|_| value.split_whitespace().map(read).collect())?;
    Ok(files.join(&b'\n'))
}

/// The way to one server.
pub struct Route {
    /// `scheme://host[:port]`.
    pub origin: String,
    host: String,
    /// `host:port`.
    target: String,
    /// `None` for plain HTTP.
    trust: Option<Trust>,
    proxy: Option<HttpProxy>,
}

impl Route {
    pub fn new(url: &Url, trust: Trust, proxy: &Proxy, variables: &Variables) -> Result<Route, String> {
        let host = url.host_str().unwrap_or_default();
        let target = format!("{host}:{}", url.port_or_known_default().unwrap_or_default());
        let is_tls = url.scheme() == "https";
        let proxy = match proxy {
            Proxy::None => None,
            Proxy::Fixed(proxy) => Some(proxy.clone()),
            Proxy::FromEnvironment => {
                proxy_for(&target, if is_tls { "HTTPS_PROXY" } else { "HTTP_PROXY" }, variables)?
            }
        };
        let (origin, host) = (url.origin().ascii_serialization(), host.trim_matches(['[', ']']).to_owned());
        Ok(Route { origin, host, target, trust: is_tls.then_some(trust), proxy })
    }

    /// Opens a connection. The caller limits the time.
    pub async fn connect(&self, dialer: &TcpDialer) -> io::Result<Connection> {
        let tls = self.trust.as_ref().map(Trust::config).transpose()?;
        let tcp = match (&self.proxy, &tls) {
            (Some(proxy), Some(_)) => proxy.connect(dialer, &self.target, AGENT).await?,
            // Proxies commonly allow tunnels only to port 443, so they get plain requests to forward.
            (Some(proxy), None) => (dialer.connect_to(proxy.address()).await)
                .map_err(|error| io::Error::other(format!("through {proxy}: {}", error_text(&error))))?,
            (None, _) => dialer.connect_to(&self.target).await?,
        };
        let has_moved = Arc::<AtomicBool>::default();
        let watched = Watched { tcp, has_moved: has_moved.clone() };
        let stream: Box<dyn Stream> = match tls {
            Some(config) => {
                let name = self.host.clone().try_into().map_err(io::Error::other)?;
                Box::new(TlsConnector::from(config).connect(name, watched).await?)
            }
            None => Box::new(watched),
        };
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        Ok(Connection { sender, driver: Some(Box::pin(driver)), has_moved })
    }

    /// Adds the headers that the signature leaves out, and gives the URI the form that the next hop expects.
    pub fn prepare(&self, request: &mut Request<Bytes>) -> Result<(), http::Error> {
        let authority = self.origin.split_once("://").map_or("", |(_, authority)| authority);
        request.headers_mut().insert(HOST, authority.parse()?);
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
        match self.proxy.as_ref().filter(|_| self.trust.is_none()).map(HttpProxy::authorization) {
            Some(Some(authorization)) => {
                drop(request.headers_mut().insert(PROXY_AUTHORIZATION, authorization.parse()?))
            }
            Some(None) => {}
            None => {
                let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
                *request.uri_mut() = format!("{}{query}", request.uri().path()).parse()?;
            }
        }
        Ok(())
    }
}

fn proxy_for(target: &str, name: &'static str, variables: &Variables) -> Result<Option<HttpProxy>, String> {
    let either = |name: &str| variables.get(name).or_else(|| variables.get(&name.to_lowercase()));
    let Some(url) = either(name) else { return Ok(None) };
    let proxy = HttpProxy::for_http(name, url, either("NO_PROXY").unwrap_or_default());
    match proxy.filter(|proxy| proxy.applies_to(target)) {
        Some(_) if url.contains("://") && !url.starts_with("http://") => {
            Err(format!("{name} names no http:// proxy: set --s3-proxy to one, or to none"))
        }
        proxy => Ok(proxy),
    }
}

type Driver = http1::Connection<TokioIo<Box<dyn Stream>>, Full<Bytes>>;

/// Makes progress only during [`Connection::exchange`], on the caller's thread.
pub struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    /// `None` once the connection is closed.
    driver: Option<Pin<Box<Driver>>>,
    has_moved: Arc<AtomicBool>,
}

impl Connection {
    pub fn is_open(&self) -> bool {
        self.driver.is_some()
    }

    /// Sends a request and reads the whole response. Fails if no byte moves in either direction for `stall`.
    pub async fn exchange(
        &mut self,
        request: Request<Bytes>,
        stall: Duration,
    ) -> io::Result<Response<Bytes>> {
        let Connection { sender, driver, has_moved } = self;
        let exchange = async {
            sender.ready().await?;
            let (head, body) = sender.send_request(request.map(Full::new)).await?.into_parts();
            let limit =
                if head.status == StatusCode::PARTIAL_CONTENT { usize::MAX } else { RESPONSE_MAX_BYTES };
            Ok(Response::from_parts(head, Limited::new(body, limit).collect().await?.to_bytes()))
        };
        let drive = async {
            if let Some(running) = driver {
                // An error also reaches the request.
                running.await.ok();
            }
            *driver = None;
            future::pending().await
        };
        tokio::select! {
            biased;
            () = drive => unreachable!("`drive` never ends"),
            result = exchange => result.map_err(io::Error::other::<Box<dyn std::error::Error + Send + Sync>>),
            () = stalled(has_moved, stall) => Err(timed_out("no data for", stall)),
        }
    }
}

pub fn timed_out(what: &str, limit: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{what} {}", golang::duration::format(limit)))
}

/// Returns after `stall` without movement. Counts ticks, so that a paused thread does not blame the server.
async fn stalled(has_moved: &AtomicBool, stall: Duration) {
    const TICKS: u32 = 10;
    let mut quiet_ticks = 0;
    while quiet_ticks < TICKS {
        tokio::time::sleep(stall / TICKS).await;
        quiet_ticks = if has_moved.swap(false, Ordering::Relaxed) { 0 } else { quiet_ticks + 1 };
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A socket that records each read and write.
struct Watched {
    tcp: TcpStream,
    has_moved: Arc<AtomicBool>,
}

impl Watched {
    fn record<T>(&self, poll: Poll<T>) -> Poll<T> {
        self.has_moved.fetch_or(poll.is_ready(), Ordering::Relaxed);
        poll
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.tcp).poll_read(cx, buffer);
        self.record(poll)
    }
}

impl AsyncWrite for Watched {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.tcp).poll_write(cx, bytes);
        self.record(poll)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}
