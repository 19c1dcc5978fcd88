//! The crate's entry point: owns the peer thread and implements [`server::Network`].

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderValue;
use links::Packets;
use membership::{ClusterId, Member, MemberId};
use parking_lot::Mutex;
use prometheus::Registry;
use raft::Message;
use server::{
    Activity, Asked, Fitness, HashKvAnswer, KeptHashes, Network, Note, RemoteCluster, RemoteVersion, Server,
    SnapshotReader,
};
use tokio::runtime::Builder;
use tokio::sync::watch;

use crate::config::PeerConfig;
use crate::dialer::Dialer;
use crate::listener::{self, BindError, Bound};
use crate::local::Local;
use crate::metrics::PeerMetrics;
use crate::peers::Peers;
use crate::requests;
use crate::snapshot;

/// Maximum number of threads for DNS lookups and for reading certificates. They never exit. Each name with a
/// hanging lookup occupies one, so the limit exceeds the size of any cluster.
const BLOCKING_THREADS_MAX: usize = 32;
const FOR_EVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// Sends to peers on behalf of the server, and serves the peer listeners.
pub struct PeerNetwork {
    local: Arc<Local>,
    peers: Arc<Peers>,
    bound: Mutex<Option<Vec<Bound>>>,
    stop: watch::Sender<bool>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl PeerNetwork {
    /// Binds the listeners and starts the peer thread. Until [`PeerNetwork::serve`] is called, no connection
    /// is served and outgoing raft messages are dropped. Other requests to peers work at once.
    ///
    /// # Errors
    /// Fails if a listener cannot be bound or a TLS file is unusable.
    pub fn start(config: PeerConfig, registry: &Registry) -> Result<Arc<PeerNetwork>, BindError> {
        let bound = listener::bind(&config)?;
        // Fail before the runtime is built: the caller is in an async context, where dropping a runtime
        // panics.
        let dialer = Dialer::new(&config).map_err(BindError::Tls)?;
        let metrics = PeerMetrics::register(registry).map_err(|error| BindError::Start(error.to_string()))?;
        let started = |error: io::Error| BindError::Start(error.to_string());
        let runtime = Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_keep_alive(FOR_EVER)
            .build()
            .map_err(started)?;
        // Start one blocking thread now, so that DNS lookups work even if the system refuses new threads
        // later.
        runtime.spawn_blocking(|| ());
        let local = Arc::new(Local::new(config, dialer, metrics, runtime.handle().clone()));
        let (stop, mut stopping) = watch::channel(false);
        let thread = std::thread::Builder::new()
            .name("peer".to_owned())
            .spawn(move || {
                // An error means that the network was dropped, which also stops the thread.
                runtime.block_on(async { stopping.wait_for(|stop| *stop).await.map(drop) }).ok();
                // Do not wait for tasks that are blocked on a disk.
                runtime.shutdown_background();
            })
            .map_err(started)?;
        Ok(Arc::new(PeerNetwork {
            peers: Arc::new(Peers::new(local.clone())),
            local,
            bound: Mutex::new(Some(bound)),
            stop,
            thread: Mutex::new(Some(thread)),
        }))
    }

    /// Starts serving the listeners and connecting to the peers. Panics if called twice.
    pub fn serve(&self, server: Server) -> io::Result<()> {
        self.local.set_server(server);
        if let Some(bound) = self.bound.lock().take() {
            listener::serve(&self.local, &self.peers, bound)?;
        }
        self.peers.start_all();
        Ok(())
    }

    /// Returns the bound addresses, with the actual port where a URL had port 0. Empty after
    /// [`PeerNetwork::serve`].
    pub fn addresses(&self) -> Vec<String> {
        self.bound.lock().iter().flatten().map(Bound::address).collect()
    }

    /// Closes all connections and joins the peer thread.
    pub fn stop(&self) {
        self.peers.stop_all();
        self.stop.send_replace(true);
        if let Some(thread) = self.thread.lock().take()
            && thread.join().is_err()
        {
            tracing::error!("the peer thread ended by a panic");
        }
    }

    /// Runs a request with a time limit on the peer thread, which owns the connections.
    fn spawn_request<T: Send + 'static>(
        &self,
        limit: Duration,
        request: impl Future<Output = Result<T, server::AskError>> + Send + 'static,
    ) -> Asked<T> {
        // Create the timer inside the task, because the calling thread may have no runtime.
        let task = self.local.runtime.spawn(async move { tokio::time::timeout(limit, request).await });
        Box::pin(async move {
            match task.await {
                Ok(Ok(answer)) => answer,
                Ok(Err(_)) => Err(server::AskError::Unreachable("no answer in time".to_owned())),
                Err(_) => Err(server::AskError::Unreachable("this member stops".to_owned())),
            }
        })
    }
}

impl Network for PeerNetwork {
    fn send(&self, messages: Vec<Message>) {
        if self.local.is_serving() {
            self.peers.send(messages);
        }
    }

    fn has_room(&self, to: MemberId, bytes: u64) -> bool {
        self.peers.has_room(to, bytes)
    }

    fn send_notes(&self, notes: Vec<(MemberId, Note)>) {
        self.peers.send_notes(notes);
    }

    fn carries_notes(&self, to: MemberId) -> bool {
        self.peers.known(to).is_some_and(|peer| peer.has_message_stream())
    }

    fn take_packets(&self, to: MemberId) -> Packets {
        self.peers.known(to).map(|peer| peer.take_packets()).unwrap_or_default()
    }

    fn send_snapshot(&self, message: Message, image: SnapshotReader) {
        let to = MemberId(message.to);
        if !self.local.is_serving() {
            return;
        }
        match self.peers.known_or_remote(to) {
            Some(peer) => snapshot::send(&self.local, &peer, message, image),
            None => self.local.server().report_snapshot(to, raft::SnapshotStatus::Failed),
        }
    }

    fn set_peer(&self, id: MemberId, peer_urls: &[String]) {
        self.peers.set(id, peer_urls);
    }

    fn remove_peer(&self, id: MemberId) {
        self.peers.remove(id);
    }

    fn active_for(&self, id: MemberId) -> Option<Duration> {
        self.peers.known(id)?.active_for()
    }

    fn ask_members(&self, url: &str, limit: Duration) -> Asked<RemoteCluster> {
        self.spawn_request(limit, requests::members(self.local.clone(), url.to_owned()))
    }

    fn ask_version(&self, url: &str, limit: Duration) -> Asked<RemoteVersion> {
        self.spawn_request(limit, requests::version(self.local.clone(), url.to_owned()))
    }

    fn ask_downgrade_enabled(&self, url: &str, limit: Duration) -> Asked<bool> {
        self.spawn_request(
            limit,
            requests::yes_or_no(self.local.clone(), url.to_owned(), "/downgrade/enabled"),
        )
    }

    fn ask_low_disk(&self, url: &str, limit: Duration) -> Asked<bool> {
        self.spawn_request(limit, requests::yes_or_no(self.local.clone(), url.to_owned(), "/kelson/low-disk"))
    }

    fn ask_activity(&self, url: &str, limit: Duration) -> Asked<Activity> {
        self.spawn_request(limit, requests::activity(self.local.clone(), url.to_owned()))
    }

    fn ask_fitness(&self, url: &str, limit: Duration) -> Asked<Fitness> {
        self.spawn_request(limit, requests::fitness(self.local.clone(), url.to_owned()))
    }

    fn ask_kept_hashes(&self, url: &str, limit: Duration) -> Asked<KeptHashes> {
        self.spawn_request(limit, requests::kept_hashes(self.local.clone(), url.to_owned()))
    }

    fn ask_promote(
        &self,
        url: &str,
        id: MemberId,
        token: Option<&[u8]>,
        limit: Duration,
    ) -> Asked<Vec<Member>> {
        // A token that is not a legal header value cannot be valid, so it is omitted.
        let token = token.and_then(|token| HeaderValue::from_bytes(token).ok());
        self.spawn_request(limit, requests::promote(self.local.clone(), url.to_owned(), id, token))
    }

    fn ask_renew(&self, url: &str, lease_id: lease::LeaseId, limit: Duration) -> Asked<i64> {
        self.spawn_request(limit, requests::renew(self.local.clone(), url.to_owned(), lease_id.0))
    }

    fn ask_lease_times(&self, url: &str, request: Bytes, limit: Duration) -> Asked<Bytes> {
        self.spawn_request(limit, requests::lease_times(self.local.clone(), url.to_owned(), request))
    }

    fn ask_hash_kv(
        &self,
        url: &str,
        cluster_id: ClusterId,
        revision: i64,
        limit: Duration,
    ) -> Asked<HashKvAnswer> {
        self.spawn_request(limit, requests::hash_kv(self.local.clone(), url.to_owned(), cluster_id, revision))
    }
}
