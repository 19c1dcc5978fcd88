//! Accepts connections from peers and serves HTTP on them.

use std::convert::Infallible;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use server::low_priority;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio_rustls::server::TlsStream;
use transport::tls::{TlsError, san};
use transport::{
    Acceptor, BoundSocket, Connects, HandshakePriority, Handshakes, ListenUrl, Rejected, Secured, Security,
    listen, log_rejected,
};

use crate::config::PeerConfig;
use crate::local::Local;
use crate::peers::Peers;
use crate::{routes, stream};

/// Requests that a peer may cancel before they are accepted. More end its HTTP/2 connection.
const PENDING_RESETS_MAX: usize = 4096;

/// The ALPN id of HTTP/2.
const HTTP_2: &[u8] = b"h2";

/// Pause after a failed accept, for example when the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Compat: etcd's `ReadTimeout` of peer listeners.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// A socket that is bound, but not served yet.
pub struct Bound {
    socket: BoundSocket,
    tls: Option<Arc<Handshakes>>,
}

impl Bound {
    pub fn address(&self) -> String {
        self.socket.local_address()
    }
}

/// A failure to start the peer network.
#[derive(Debug)]
pub enum BindError {
    Listen { url: ListenUrl, source: io::Error },
    CertificateMissing(ListenUrl),
    Tls(TlsError),
    Start(String),
}

impl fmt::Display for BindError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BindError::Listen { url, source } => write!(f, "listen on {url}: {source}"),
            BindError::CertificateMissing(url) => {
                write!(f, "cannot listen on TLS for {}: KeyFile and CertFile are not presented", url.address)
            }
            BindError::Tls(error) => error.fmt(f),
            BindError::Start(why) => write!(f, "start the peer side: {why}"),
        }
    }
}

impl std::error::Error for BindError {}

pub fn bind(config: &PeerConfig) -> Result<Vec<Bound>, BindError> {
    let secure: Vec<&ListenUrl> = config.listen.iter().filter(|url| url.scheme.is_tls()).collect();
    if let Some(url) = secure.first()
        && !config.tls.has_certificate()
    {
        return Err(BindError::CertificateMissing((*url).clone()));
    }
    let tls = match secure.is_empty() {
        true => None,
        false => {
            let hosts: Vec<String> =
                secure.iter().filter(|url| !url.scheme.is_unix()).map(|url| url.address.clone()).collect();
            let mut tls = (*config.tls.server_config(&hosts).map_err(BindError::Tls)?).clone();
            // In order of preference: members use HTTP/1.1, so HTTP/2 is only for clients that offer nothing
            // else.
            tls.alpn_protocols = vec![b"http/1.1".to_vec(), HTTP_2.to_vec()];
            let priority = HandshakePriority {
                lower: low_priority::lower_priority,
                may_stay_normal: low_priority::few_handshakes(),
            };
            let handshakes = Handshakes::start("peer-tls", Arc::new(tls), priority);
            Some(Arc::new(handshakes.map_err(BindError::Tls)?))
        }
    };
    let bind_one = |url: &ListenUrl| {
        let socket = listen::bind(url, config.socket, Connects::AtOnce)
            .map_err(|source| BindError::Listen { url: url.clone(), source })?;
        let tls = url.scheme.is_tls().then(|| tls.clone()).flatten();
        Ok(Bound { socket, tls })
    };
    config.listen.iter().map(bind_one).collect()
}

pub fn serve(local: &Arc<Local>, peers: &Arc<Peers>, bound: Vec<Bound>) -> io::Result<()> {
    let _on_peer_thread = local.runtime.enter();
    for Bound { socket, tls } in bound {
        tracing::info!(address = socket.local_address(), "serving peer traffic");
        let security = match tls {
            Some(tls) => Security::Tls(tls),
            None => Security::Plain,
        };
        let acceptor = socket.into_acceptor()?;
        local.runtime.spawn(accept(local.clone(), peers.clone(), acceptor, Arc::new(security)));
    }
    Ok(())
}

async fn accept(local: Arc<Local>, peers: Arc<Peers>, acceptor: Acceptor, security: Arc<Security>) {
    // At the limit, new connections wait in the kernel's backlog.
    let slots = Arc::new(Semaphore::new(listen::connection_limit()));
    loop {
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
        let (stream, remote) = match acceptor.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection of another member");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let (local, peers, security) = (local.clone(), peers.clone(), security.clone());
        tokio::spawn(async move {
            match security.secure(stream).await {
                Ok(stream @ Secured::Plain(_)) => {
                    serve_http(local, peers, stream, Version::Http1, slot).await
                }
                Ok(Secured::Tls(stream)) => {
                    if local.config.skip_client_san_verification
                        || san::admits(&stream, &remote, &local.dialer.lookups, "peer").await
                    {
                        let version = Version::negotiated(&stream);
                        serve_http(local, peers, Secured::Tls(stream), version, slot).await;
                    }
                }
                Err(Rejected::Handshake { server_name, error }) => {
                    log_rejected("peer", &remote, &server_name, None, &error);
                }
                Err(Rejected::Silent) => {}
            }
        });
    }
}

/// The HTTP version of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    Http1,
    Http2,
}

impl Version {
    fn negotiated<S>(stream: &TlsStream<S>) -> Version {
        match stream.get_ref().1.alpn_protocol() {
            Some(HTTP_2) => Version::Http2,
            _ => Version::Http1,
        }
    }
}

async fn serve_http(
    local: Arc<Local>,
    peers: Arc<Peers>,
    stream: Secured,
    version: Version,
    slot: OwnedSemaphorePermit,
) {
    let (taking, mut taken) = oneshot::channel();
    // Only the first request may take the connection over. Later, hyper may still be buffering an earlier
    // response.
    let takeover = Mutex::new((version == Version::Http1).then_some(taking));
    let responding = local.clone();
    let service = service_fn(move |request| {
        let (local, peers, takeover) = (responding.clone(), peers.clone(), takeover.lock().take());
        async move { Ok::<_, Infallible>(routes::respond(&local, &peers, request, takeover).await) }
    });
    let stream = TokioIo::new(stream);
    let served = match version {
        Version::Http1 => {
            let mut builder = hyper::server::conn::http1::Builder::new();
            // Go writes header names in title case.
            builder
                .timer(TokioTimer::new())
                .header_read_timeout(HEADER_READ_TIMEOUT)
                .title_case_headers(true);
            let mut connection = builder.serve_connection(stream, service);
            tokio::select! {
                served = &mut connection => served,
                Ok(admitted) = &mut taken => {
                    let parts = connection.into_parts();
                    // Bytes after a stream request violate the protocol, and the connection is dropped.
                    if parts.read_buf.is_empty() {
                        stream::serve_on(&local, admitted, parts.io.into_inner()).await;
                    }
                    Ok(())
                }
            }
        }
        Version::Http2 => {
            let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            // With h2's defaults, a few cancelled requests would end the streams on the same connection.
            builder.max_pending_accept_reset_streams(PENDING_RESETS_MAX).max_local_error_reset_streams(None);
            builder.serve_connection(stream, service).await
        }
    };
    if let Err(error) = served {
        tracing::debug!(%error, "a connection of another member ended");
    }
    drop(slot);
}
