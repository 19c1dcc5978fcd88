//! The connection pool: one connection per endpoint, maintained in the background.
//!
//! Each endpoint has a task that dials, publishes the connection, and redials when it closes, with backoff
//! after failures. Calls use the ready connections round-robin. If none is ready, they wait until their
//! deadline, as in etcd's client.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use http::uri::{Authority, Scheme};
use hyper::client::conn::http2::SendRequest;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::body::Body;

use crate::config::{ConnectionState, OnConnection};
use crate::connect::Connector;
use crate::endpoint::Endpoint;

/// The range of the reconnect backoff, which grows by a factor of 1.5. It is shorter than gRPC's (1 s to 120
/// s), because members restart in well under a second and dialling a closed port is cheap.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);

/// Timeout for the server's HTTP/2 preface. Source: gRPC's limit on one connection attempt.
const GREETING_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct Pool {
    nodes: Vec<(Endpoint, Connector)>,
    shared: Arc<Shared>,
    next: AtomicUsize,
    /// Started by the first call, because the pool may be created outside a tokio runtime.
    tasks: OnceLock<Vec<JoinHandle<()>>>,
}

struct Shared {
    ready: ArcSwap<Vec<Connection>>,
    changed: watch::Sender<()>,
    last_error: Mutex<Option<String>>,
    on_connection: Option<OnConnection>,
}

/// An established connection.
#[derive(Clone)]
pub(crate) struct Connection {
    node: usize,
    pub sender: SendRequest<Body>,
    pub scheme: Scheme,
    pub authority: Authority,
}

impl Pool {
    pub fn new(nodes: Vec<(Endpoint, Connector)>, on_connection: Option<OnConnection>) -> Pool {
        let shared = Shared {
            ready: ArcSwap::default(),
            changed: watch::Sender::new(()),
            last_error: Mutex::new(None),
            on_connection,
        };
        Pool { nodes, shared: Arc::new(shared), next: AtomicUsize::new(0), tasks: OnceLock::new() }
    }

    /// Returns the next ready connection. Waits without a timeout if there is none.
    pub async fn pick(&self) -> Connection {
        if let Some(connection) = self.try_pick() {
            return connection;
        }
        self.tasks.get_or_init(|| self.start());
        let mut changed = self.shared.changed.subscribe();
        loop {
            if let Some(connection) = self.try_pick() {
                return connection;
            }
            if changed.changed().await.is_err() {
                // Not reached, because `self` owns the sender. The caller's deadline would end this wait.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns the most recent connection error of any endpoint.
    pub fn last_error(&self) -> Option<String> {
        self.shared.last_error.lock().clone()
    }

    pub fn first(&self) -> (&Endpoint, &Connector) {
        let (endpoint, connector) = &self.nodes[0];
        (endpoint, connector)
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    fn try_pick(&self) -> Option<Connection> {
        let ready = self.shared.ready.load();
        let count = ready.len();
        let start = if count > 1 { self.next.fetch_add(1, Ordering::Relaxed) } else { 0 };
        (0..count).map(|i| &ready[(start.wrapping_add(i)) % count]).find(|c| !c.sender.is_closed()).cloned()
    }

    fn start(&self) -> Vec<JoinHandle<()>> {
        self.nodes
            .iter()
            .enumerate()
            .map(|(node, (endpoint, connector))| {
                let (endpoint, connector) = (endpoint.clone(), connector.clone());
                tokio::spawn(keep_connected(node, endpoint, connector, self.shared.clone()))
            })
            .collect()
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        for task in self.tasks.get().into_iter().flatten() {
            task.abort();
        }
    }
}

async fn keep_connected(node: usize, endpoint: Endpoint, connector: Connector, shared: Arc<Shared>) {
    let scheme = if connector.tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP };
    let authority =
        Authority::try_from(endpoint.authority()).unwrap_or_else(|_| Authority::from_static("localhost"));
    let mut pause = RETRY_PAUSE_MIN;
    shared.report(&endpoint, ConnectionState::Connecting);
    loop {
        match connector.connect(&endpoint).await {
            Ok((sender, mut connection, greeted)) => {
                let failure = tokio::select! {
                    // The greeting has the more precise error.
                    biased;
                    Ok(greeting) = greeted => greeting.err(),
                    ended = &mut connection => Some(ended.map_or_else(|error| cause(&error), |()| "EOF".into())),
                    () = tokio::time::sleep(GREETING_TIMEOUT) => Some("i/o timeout".into()),
                };
                let Some(failure) = failure else {
                    pause = RETRY_PAUSE_MIN;
                    let (scheme, authority) = (scheme.clone(), authority.clone());
                    shared.report(&endpoint, ConnectionState::Connected);
                    shared.publish(Connection { node, sender, scheme, authority });
                    // The result is ignored, because requests in flight receive their own errors.
                    let _ended = connection.await;
                    shared.withdraw(node);
                    shared.report(&endpoint, ConnectionState::Connecting);
                    continue;
                };
                shared.fail(
                    &endpoint,
                    format!("connection error: desc = \"error reading server preface: {failure}\""),
                );
            }
            Err(error) => shared.fail(&endpoint, error),
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 3 / 2).min(RETRY_PAUSE_MAX);
    }
}

/// Returns the root cause of `error`. The outer errors only say "connection error".
fn cause(error: &hyper::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

impl Shared {
    fn publish(&self, connection: Connection) {
        self.ready.rcu(|ready| {
            let mut next = Vec::clone(ready);
            next.push(connection.clone());
            next
        });
        self.changed.send_replace(());
    }

    fn withdraw(&self, node: usize) {
        self.ready.rcu(|ready| ready.iter().filter(|c| c.node != node).cloned().collect::<Vec<_>>());
        self.changed.send_replace(());
    }

    fn report(&self, endpoint: &Endpoint, state: ConnectionState) {
        if let Some(listener) = &self.on_connection {
            listener(endpoint, state);
        }
    }

    fn fail(&self, endpoint: &Endpoint, error: String) {
        self.report(endpoint, ConnectionState::Failed(error.clone()));
        *self.last_error.lock() = Some(error);
    }
}
