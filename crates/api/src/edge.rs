//! Binds the client listeners, and serves them once the member is ready. Bind errors name the URL or file.

use std::fmt;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use server::{Server, low_priority};
use tokio::sync::{Semaphore, mpsc, watch};
use transport::dns::Lookups;
use transport::tls::{TlsError, TlsOptions};
use transport::{BoundSocket, Connects, HandshakePriority, Handshakes, ListenUrl, Security, listen};

use crate::budget::Budget;
use crate::config::{ApiConfig, Listener, Serves};
use crate::connection::{self, HttpService, Shared, stopped};
use crate::context::Services;
use crate::grpc::Router;
use crate::grpc::metrics::GrpcMetrics;
use crate::http::Routes;
use crate::service;
use crate::spans::Exporter;

/// Pause after a failed accept, for example when the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Listeners that are bound but not served yet. Clients that connect wait until [`Edge::serve`] accepts them.
pub struct Edge {
    pub(crate) config: ApiConfig,
    bound: Vec<Bound>,
    tls: Option<Arc<Handshakes>>,
    /// Whether the client listeners are served before the member is ready.
    serves_early: bool,
}

struct Bound {
    socket: BoundSocket,
    serves: Serves,
    plain: bool,
    tls: bool,
}

/// The address that a listener is bound to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundAddress {
    /// `host:port` with the assigned port if the URL had port 0, or the path of a Unix socket.
    pub address: String,
    pub serves: Serves,
}

impl Edge {
    /// Binds every listener and reads every TLS file. Does not need a tokio runtime.
    ///
    /// # Errors
    /// Fails at the first listener or file that cannot be used.
    pub fn bind(config: ApiConfig) -> Result<Edge, BindError> {
        let mut groups: Vec<(Listener, bool, bool)> = Vec::new();
        for listener in &config.listeners {
            let tls = listener.url.scheme.is_tls();
            if tls && !config.tls.has_certificate() {
                return Err(match listener.serves {
                    Serves::Metrics => BindError::MetricsCertificateMissing(listener.url.clone()),
                    Serves::GrpcAndHttp | Serves::GrpcOnly | Serves::HttpOnly => {
                        BindError::CertificateMissing(listener.url.clone())
                    }
                });
            }
            // `http://a:1` and `https://a:1` share a socket. A connection's first byte shows whether it uses
            // TLS.
            let same = |(other, ..): &&mut (Listener, bool, bool)| {
                other.url.address == listener.url.address
                    && other.url.scheme.is_unix() == listener.url.scheme.is_unix()
                    && other.serves == listener.serves
                    && !has_port_zero(&listener.url)
            };
            match groups.iter_mut().find(same) {
                Some((_, plain, secure)) => {
                    *plain |= !tls;
                    *secure |= tls;
                }
                None => groups.push((listener.clone(), !tls, tls)),
            }
        }
        let hosts: Vec<String> = groups
            .iter()
            .filter(|(listener, _, tls)| *tls && !listener.url.scheme.is_unix())
            .map(|(listener, ..)| listener.url.address.clone())
            .collect();
        let tls = match groups.iter().any(|(.., tls)| *tls) {
            true => Some(handshakes(&config.tls, &hosts).map_err(BindError::Tls)?),
            false => None,
        };
        let mut bound = Vec::new();
        for (listener, plain, tls) in groups {
            // Compat: while etcd loads its data, client and peer connections wait, but metrics listeners
            // refuse connections. A health probe then fails at once instead of timing out.
            let connects = match listener.serves {
                Serves::Metrics => Connects::WhenServed,
                Serves::GrpcAndHttp | Serves::GrpcOnly | Serves::HttpOnly => Connects::AtOnce,
            };
            let socket = listen::bind(&listener.url, config.socket, connects)
                .map_err(|source| BindError::Listen { url: listener.url.clone(), source })?;
            bound.push(Bound { socket, serves: listener.serves, plain, tls });
        }
        Ok(Edge { config, bound, tls, serves_early: false })
    }

    /// Returns the bound addresses in the order of the listeners.
    pub fn addresses(&self) -> Vec<BoundAddress> {
        self.bound
            .iter()
            .map(|bound| BoundAddress { address: bound.socket.local_address(), serves: bound.serves })
            .collect()
    }

    /// Serves metrics listeners at once, and the other listeners after `ready` resolves. A repairing member
    /// serves all at once, for its probes and its status.
    ///
    /// When `shutdown` resolves, ends all streams and waits up to the request timeout for calls in flight.
    ///
    /// # Errors
    /// A listener cannot be used, or a metric is registered twice.
    pub async fn serve(
        mut self,
        server: Server,
        ready: impl Future<Output = ()>,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<()> {
        self.serves_early = server.is_repairing();
        let registry = server.metrics().registry.clone();
        let metrics = GrpcMetrics::register(&registry, self.config.metrics).map_err(io::Error::other)?;
        let metrics = Arc::new(metrics);
        let (stop, stopping) = watch::channel(false);
        tokio::spawn(async move {
            shutdown.await;
            stop.send_replace(true);
        });
        let mut router = Router::new(
            Arc::clone(&metrics),
            self.config.receive_limit_bytes(),
            self.config.warning_unary_request_duration,
        );
        let tracing =
            self.config.tracing.as_ref().map(Exporter::start).transpose().map_err(io::Error::other)?;
        let (tracer, exporter) = tracing.unzip();
        router.record_calls(tracer);
        let budget = Budget::new(self.config.response_budget_bytes, &registry).map_err(io::Error::other)?;
        budget.govern_watches(server.watch_hub().clone(), stopping.clone());
        service::register(
            &Services::new(&self.config, server.clone(), metrics, budget, stopping.clone()),
            &mut router,
        );
        let router = Arc::new(router);
        let http = Routes::new(&self.config, server, &registry, &router).map_err(io::Error::other)?;
        let served = self.serve_with(router, Arc::new(http), ready, stopping).await;
        if let Some(exporter) = exporter {
            exporter.finish().await;
        }
        served
    }

    /// Accepts clients until `stop` becomes true, then waits up to the request timeout for their calls.
    pub(crate) async fn serve_with(
        self,
        router: Arc<Router>,
        http: Arc<dyn HttpService>,
        ready: impl Future<Output = ()>,
        stop: watch::Receiver<bool>,
    ) -> io::Result<()> {
        let grace_period = self.config.request_timeout;
        // Every connection holds a sender, so the channel closes when the last connection ends.
        let (alive, mut all_gone) = mpsc::channel::<()>(1);
        let (at_once, when_ready): (Vec<_>, Vec<_>) =
            self.bound.into_iter().partition(|bound| self.serves_early || bound.serves == Serves::Metrics);

        let spawn = |bound: Bound| -> io::Result<()> {
            let security = match (&self.tls, bound.plain, bound.tls) {
                (Some(tls), true, true) => Security::Either(tls.clone()),
                (Some(tls), false, _) => Security::Tls(tls.clone()),
                (None, ..) | (Some(_), true, false) => Security::Plain,
            };
            let address = bound.socket.local_address();
            // Compat: etcd checks the SANs of client certificates on metrics listeners, but not on client
            // listeners.
            let checks_names = bound.serves == Serves::Metrics && !self.config.skip_client_san_verification;
            let shared = Arc::new(Shared {
                router: Arc::clone(&router),
                http: Arc::clone(&http),
                serves: bound.serves,
                security,
                san_lookups: checks_names.then(Lookups::default),
                certificates_name_users: self.config.tls.client_cert_auth,
                keepalive: self.config.keepalive,
                max_concurrent_streams: self.config.max_concurrent_streams,
            });
            log_serving(&shared, &address);
            let acceptor = bound.socket.into_acceptor()?;
            tokio::spawn(accept(acceptor, shared, stop.clone(), alive.clone()));
            Ok(())
        };
        for bound in at_once {
            spawn(bound)?;
        }
        tokio::select! {
            () = ready => {
                tracing::info!("ready to serve client requests");
                // Compat: Testcontainers waits for this status.
                tracing::info!(service = "", status = "SERVING", "grpc service status changed");
                for bound in when_ready {
                    spawn(bound)?;
                }
            }
            () = stopped(stop.clone()) => {}
        }
        drop(alive);
        stopped(stop).await;
        if tokio::time::timeout(grace_period, all_gone.recv()).await.is_err() {
            tracing::warn!("some client connections did not end in time");
        }
        Ok(())
    }
}

fn handshakes(tls: &TlsOptions, hosts: &[String]) -> Result<Arc<Handshakes>, TlsError> {
    let priority = HandshakePriority {
        lower: low_priority::lower_priority,
        may_stay_normal: low_priority::few_handshakes(),
    };
    Handshakes::start("client-tls", tls.server_config(hosts)?, priority).map(Arc::new)
}

fn has_port_zero(url: &ListenUrl) -> bool {
    !url.scheme.is_unix() && url.address.ends_with(":0")
}

fn log_serving(shared: &Shared, address: &str) {
    let traffic = match shared.serves {
        Serves::GrpcAndHttp => "grpc+http",
        Serves::GrpcOnly => "grpc",
        Serves::HttpOnly => "http",
        Serves::Metrics => {
            tracing::info!(address, "serving metrics");
            return;
        }
    };
    if shared.security.has_plain() {
        tracing::info!(traffic, address, "serving client traffic insecurely; this is strongly discouraged!");
    }
    if shared.security.has_tls() {
        tracing::info!(traffic, address, "serving client traffic securely");
    }
}

async fn accept(
    acceptor: listen::Acceptor,
    shared: Arc<Shared>,
    stop: watch::Receiver<bool>,
    alive: mpsc::Sender<()>,
) {
    // At the limit, further clients wait in the kernel's backlog, as with etcd's limited listener.
    let slots = Arc::new(Semaphore::new(listen::connection_limit()));
    let accepting = async {
        loop {
            let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
            let (stream, remote) = match acceptor.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a client connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let (shared, stop, alive) = (Arc::clone(&shared), stop.clone(), alive.clone());
            tokio::spawn(async move {
                connection::serve(shared, stream, remote, stop).await;
                drop((slot, alive));
            });
        }
    };
    tokio::select! {
        () = accepting => {}
        () = stopped(stop.clone()) => {}
    }
}

/// Why the member cannot listen.
#[derive(Debug)]
pub enum BindError {
    Listen { url: ListenUrl, source: io::Error },
    CertificateMissing(ListenUrl),
    MetricsCertificateMissing(ListenUrl),
    Tls(TlsError),
}

impl fmt::Display for BindError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BindError::Listen { url, source } => write!(f, "listen on {url}: {source}"),
            BindError::CertificateMissing(url) => write!(
                f,
                "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} with HTTPS scheme"
            ),
            BindError::MetricsCertificateMissing(url) => write!(
                f,
                "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url {url}"
            ),
            BindError::Tls(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for BindError {}
