//! Runs incoming TLS handshakes on dedicated threads.
//!
//! A handshake costs as much CPU as hundreds of requests, and needs no authentication. So a flood of
//! handshakes runs at low priority, where it does not delay established connections. On a busy machine, low
//! priority can delay a handshake by seconds, so a limited rate of them runs at normal priority.

use std::io;
use std::sync::Arc;
use std::thread::available_parallelism;

use rustls::ServerConfig;
use tokio::runtime::{Builder, Runtime};
use tokio_rustls::TlsAcceptor;

use crate::accept::{Raw, Rejected};
use crate::secured::Secured;
use crate::tls::{HANDSHAKE_TIMEOUT, TlsError, error_text};

/// The error text for a client that disconnected during the handshake.
pub(crate) const EOF: &str = "EOF";

pub struct Handshakes {
    acceptor: TlsAcceptor,
    priority: HandshakePriority,
    normal: Threads,
    low: Threads,
}

/// Decides the CPU priority of handshakes.
pub struct HandshakePriority {
    /// Lowers the priority of the calling thread permanently.
    pub lower: fn(),
    /// Returns true if the next handshake may run at normal priority.
    pub may_stay_normal: Box<dyn Fn() -> bool + Send + Sync>,
}

/// A runtime that shuts down without blocking, so that it can be dropped in an async context.
struct Threads(Option<Runtime>);

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(threads) = self.0.take() {
            threads.shutdown_background();
        }
    }
}

impl Handshakes {
    /// Starts the threads, all called `name`: one at normal priority, and one per two CPUs (at least one) at
    /// low priority.
    ///
    /// # Errors
    /// Fails if the system cannot start a thread.
    pub fn start(
        name: &str,
        config: Arc<ServerConfig>,
        priority: HandshakePriority,
    ) -> Result<Handshakes, TlsError> {
        let start = |count: usize, first: fn()| {
            let threads = Builder::new_multi_thread()
                .worker_threads(count)
                .thread_name(name)
                .on_thread_start(first)
                // No IO driver: a socket stays registered with the runtime that accepted it.
                .enable_time()
                .build();
            let failed = |error: io::Error| TlsError::Setup(format!("start threads for handshakes: {error}"));
            threads.map(|threads| Threads(Some(threads))).map_err(failed)
        };
        let cpus = available_parallelism().map_or(1, usize::from);
        let normal = start(1, || {})?;
        let low = start((cpus / 2).max(1), priority.lower)?;
        Ok(Handshakes { acceptor: TlsAcceptor::from(config), priority, normal, low })
    }

    pub(crate) async fn secure(&self, stream: Raw) -> Result<Secured, Rejected> {
        let threads = if (self.priority.may_stay_normal)() { &self.normal } else { &self.low };
        let Some(threads) = &threads.0 else { return Err(Rejected::Silent) };
        // A join error means that the threads are shutting down.
        threads.spawn(handshake(self.acceptor.clone(), stream)).await.unwrap_or(Err(Rejected::Silent))
    }
}

async fn handshake(acceptor: TlsAcceptor, stream: Raw) -> Result<Secured, Rejected> {
    let mut server_name = None;
    let handshake = acceptor.accept_with(stream, |tls| server_name = tls.server_name().map(str::to_owned));
    let outcome = match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(outcome) => outcome,
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "tls: handshake timed out")),
    };
    match outcome {
        Ok(stream) => Ok(Secured::Tls(Box::new(stream))),
        Err(error) => Err(Rejected::Handshake {
            server_name: server_name.unwrap_or_default(),
            error: match error.kind() {
                io::ErrorKind::UnexpectedEof => EOF.to_owned(),
                _ => error_text(&error),
            },
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Mutex;

    use rustls::server::{ClientHello, ResolvesServerCert};
    use rustls::sign::CertifiedKey;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::accept::Prefixed;
    use crate::listen::Stream;
    use crate::tls::dial::DialOptions;

    thread_local! {
        static IS_LOW_PRIORITY: Cell<bool> = const { Cell::new(false) };
    }

    /// Records the name of the handshake's thread and whether its priority is low. Provides no certificate.
    #[derive(Debug, Default)]
    struct ThreadRecorder(Mutex<Option<(String, bool)>>);

    impl ResolvesServerCert for ThreadRecorder {
        fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
            let name = std::thread::current().name().unwrap_or_default().to_owned();
            *self.0.lock().unwrap() = Some((name, IS_LOW_PRIORITY.get()));
            None
        }
    }

    #[tokio::test]
    async fn excess_handshakes_run_on_a_low_priority_thread() {
        assert_eq!(handshake_thread(false).await, Some(("apart".to_owned(), true)));
    }

    #[tokio::test]
    async fn handshakes_within_the_rate_run_at_normal_priority() {
        assert_eq!(handshake_thread(true).await, Some(("apart".to_owned(), false)));
    }

    async fn handshake_thread(may_stay_normal: bool) -> Option<(String, bool)> {
        let recorder = Arc::new(ThreadRecorder::default());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = builder.unwrap().with_no_client_auth().with_cert_resolver(recorder.clone());
        let priority = HandshakePriority {
            lower: || IS_LOW_PRIORITY.set(true),
            may_stay_normal: Box::new(move || may_stay_normal),
        };
        let handshakes = Handshakes::start("apart", Arc::new(config), priority).unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let dials = DialOptions { skip_verify: true, ..DialOptions::default() }.client_config().unwrap();
        let connecting = tokio_rustls::TlsConnector::from(dials).connect("a".try_into().unwrap(), client);
        let (accepted, connected) = tokio::join!(
            handshakes.secure(Prefixed::new(Default::default(), Stream::Tcp(stream))),
            connecting
        );
        assert!(accepted.is_err() && connected.is_err());
        recorder.0.lock().unwrap().clone()
    }
}
