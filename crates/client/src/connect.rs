//! Connects to one endpoint: socket, TLS handshake and HTTP/2 preface.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::sync::oneshot;
use tokio_rustls::TlsConnector;
use tonic::body::Body;
use transport::dial::TcpDialer;
use transport::tls::error_text;

use crate::HttpProxy;
use crate::config::Windows;
use crate::endpoint::{Address, Endpoint};
use crate::observed::{Greeting, Observed};
use crate::ping_interval::PingInterval;

/// Timeout of one attempt, including DNS lookup, handshakes and preface. Source: gRPC's connection backoff.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// Source: grpc-go's `keepalive.ClientParameters`.
const PING_TIMEOUT_DEFAULT: Duration = Duration::from_secs(20);
/// grpc-go's limit. hyper's is 16 KiB, and a response far above the limit closes the connection.
const HEADER_LIST_MAX_BYTES: u32 = 16 << 20;

/// The settings for connecting to an endpoint.
#[derive(Clone)]
pub(crate) struct Connector {
    /// The TLS configuration and server name, or `None` for plaintext.
    pub tls: Option<(Arc<ClientConfig>, String)>,
    pub tcp: TcpDialer,
    pub http_proxy: Option<HttpProxy>,
    pub ping_interval: PingInterval,
    pub keepalive_timeout: Duration,
    pub keepalive_without_calls: bool,
    pub windows: Windows,
}

/// A new connection: its request sender, the future that drives it, and a receiver that resolves when the
/// server's HTTP/2 preface arrives.
pub(crate) type Connected = (http2::SendRequest<Body>, Connection, oneshot::Receiver<Greeting>);
pub(crate) type Connection = http2::Connection<TokioIo<Observed>, Body, TokioExecutor>;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Connector {
    /// Opens an HTTP/2 connection. Errors are strings in Go's style, because they are only displayed.
    pub async fn connect(&self, endpoint: &Endpoint) -> Result<Connected, String> {
        match tokio::time::timeout(CONNECT_TIMEOUT, self.attempt(endpoint)).await {
            Ok(outcome) => outcome,
            Err(_) => Err(dial_error(endpoint, "i/o timeout")),
        }
    }

    /// Opens a stream to `endpoint`. If it uses TLS, offers `protocol` by ALPN.
    pub async fn open_for(&self, protocol: &[u8], endpoint: &Endpoint) -> Result<Box<dyn Stream>, String> {
        let stream = self.open(endpoint).await.map_err(|error| dial_error(endpoint, &io_text(&error)))?;
        let Some((config, name)) = &self.tls else { return Ok(stream) };
        let name = ServerName::try_from(name.clone()).map_err(|error| handshake_error(&error))?;
        let tls = TlsConnector::from(config.clone());
        let tls = tls.with_alpn(vec![protocol.to_vec()]);
        Ok(Box::new(tls.connect(name, stream).await.map_err(|error| handshake_error(&error_text(&error)))?))
    }

    async fn attempt(&self, endpoint: &Endpoint) -> Result<Connected, String> {
        self.handshake(self.open_for(b"h2", endpoint).await?).await
    }

    /// Starts HTTP/2 on an open stream.
    pub async fn handshake(&self, stream: Box<dyn Stream>) -> Result<Connected, String> {
        let (shared, interval) = (self.ping_interval.clone(), self.ping_interval.current());
        let (stream, greeted) = Observed::new(stream, move || shared.back_off(interval));
        let ping_timeout =
            if self.keepalive_timeout.is_zero() { PING_TIMEOUT_DEFAULT } else { self.keepalive_timeout };
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(self.windows.call_bytes)
            .initial_connection_window_size(self.windows.connection_bytes)
            .max_header_list_size(HEADER_LIST_MAX_BYTES)
            // h2 counts late responses to cancelled calls as errors, and by default closes the connection after 1024.
            .max_local_error_reset_streams(None)
            .keep_alive_interval(interval)
            .keep_alive_timeout(ping_timeout)
            .keep_alive_while_idle(self.keepalive_without_calls)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| format!("connection error: desc = \"{error}\""))?;
        Ok((sender, connection, greeted))
    }

    async fn open(&self, endpoint: &Endpoint) -> io::Result<Box<dyn Stream>> {
        Ok(match (endpoint.address(), &self.http_proxy) {
            (Address::Tcp(target), Some(proxy)) if proxy.applies_to(target) => {
                Box::new(proxy.connect(&self.tcp, target, proto::version::USER_AGENT).await?)
            }
            (Address::Tcp(target), _) => Box::new(self.tcp.connect_to(target).await?),
            (Address::Unix(path), _) => Box::new(connect_unix(path).await?),
        })
    }
}

/// Connects to a Unix socket. Compat: as in Go, a path that begins with `@` names an abstract socket.
async fn connect_unix(path: &Path) -> io::Result<UnixStream> {
    match path.to_str().and_then(|path| path.strip_prefix('@')) {
        Some(name) if !path.exists() => UnixStream::connect(format!("\0{name}")).await,
        _ => UnixStream::connect(path).await,
    }
}

fn dial_error(endpoint: &Endpoint, reason: &str) -> String {
    let target = match endpoint.address() {
        Address::Tcp(host_port) => format!("tcp {host_port}"),
        Address::Unix(path) => format!("unix {}", path.display()),
    };
    format!("connection error: desc = \"transport: Error while dialing: dial {target}: {reason}\"")
}

fn handshake_error(error: &dyn std::fmt::Display) -> String {
    format!("connection error: desc = \"transport: authentication handshake failed: {error}\"")
}

fn io_text(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connect: connection refused".into(),
        io::ErrorKind::NotFound => "connect: no such file or directory".into(),
        _ => error.to_string(),
    }
}
