//! A complete member that runs inside the test process.

use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use disk::mem::MemDisk;
use membership::MemberId;
use peer::{PeerConfig, PeerNetwork};
use proto::etcdserverpb::PutRequest;
use server::{ClusterState, Config, Environment, Error, Member, Metrics, Server};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::{sleep, timeout};
use transport::{ListenUrl, Scheme};

/// Time limit of every wait. It is generous because the machine may be under load.
pub const PATIENCE: Duration = Duration::from_secs(60);

pub fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime")
}

/// Polls until `holds` returns true. Panics after [`PATIENCE`].
pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let waiting = async {
        while !holds() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(PATIENCE, waiting).await.unwrap_or_else(|_| panic!("{what} in time"));
}

/// Repeats `call` until it returns a value. Panics after [`PATIENCE`].
pub async fn eventually<T, F: Future<Output = Option<T>>>(what: &str, mut call: impl FnMut() -> F) -> T {
    let waiting = async {
        loop {
            if let Some(value) = call().await {
                return value;
            }
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(PATIENCE, waiting).await.unwrap_or_else(|_| panic!("{what} in time"))
}

/// A bound peer network that has no member yet.
pub struct Site {
    pub network: Arc<PeerNetwork>,
    pub metrics: Metrics,
    /// `127.0.0.1:port`
    pub address: String,
    pub url: String,
}

impl Site {
    pub fn plain() -> Site {
        Site::of(Scheme::Http, PeerConfig::default())
    }

    /// Listens on a free loopback port.
    pub fn of(scheme: Scheme, config: PeerConfig) -> Site {
        let metrics = Metrics::new();
        let listen = vec![ListenUrl { scheme, address: "127.0.0.1:0".to_owned() }];
        let network =
            PeerNetwork::start(PeerConfig { listen, ..config }, &metrics.registry).expect("it binds");
        let address = network.addresses().remove(0);
        let url = format!("{}://{address}", if scheme == Scheme::Https { "https" } else { "http" });
        Site { network, metrics, address, url }
    }

    /// Starts a member on this network. `cluster` lists the peer URLs of members `m0`, `m1` and so on.
    pub async fn start(self, cluster: &[String], state: ClusterState) -> TestMember {
        self.start_with(cluster, state, |_| {}).await
    }

    pub async fn start_with(
        self,
        cluster: &[String],
        state: ClusterState,
        change: impl FnOnce(&mut Config),
    ) -> TestMember {
        let own = cluster.iter().position(|url| *url == self.url).expect("the cluster knows this URL");
        let mut config = Config::single(&format!("m{own}"), PathBuf::from("/data"));
        config.initial_advertise_peer_urls = vec![self.url.clone()];
        config.initial_cluster =
            cluster.iter().enumerate().map(|(n, url)| (format!("m{n}"), url.clone())).collect();
        config.initial_cluster_state = state;
        config.heartbeat_interval = Duration::from_millis(20);
        config.election_timeout = Duration::from_millis(400);
        change(&mut config);
        let environment = Environment {
            disk: Arc::new(MemDisk::new()),
            network: self.network.clone(),
            metrics: self.metrics,
            ..Environment::default()
        };
        let runtime = Handle::current();
        let starting = tokio::task::spawn_blocking(move || Member::start(config, environment, &runtime));
        let member = starting.await.expect("no panic").expect("it starts");
        self.network.serve(member.server.clone()).expect("it serves");
        TestMember { member: Some(member), network: self.network, address: self.address, url: self.url }
    }
}

pub struct TestMember {
    member: Option<Member>,
    pub network: Arc<PeerNetwork>,
    pub address: String,
    pub url: String,
}

impl TestMember {
    /// Starts a single-member cluster.
    pub async fn alone() -> TestMember {
        let site = Site::plain();
        let cluster = [site.url.clone()];
        let member = site.start(&cluster, ClusterState::New).await;
        member.ready().await;
        member
    }

    /// Starts one member of a two-member cluster. `other` is the URL of the second.
    pub async fn beside(other: &str) -> TestMember {
        TestMember::beside_with(other, PeerConfig::default()).await
    }

    pub async fn beside_with(other: &str, config: PeerConfig) -> TestMember {
        let site = Site::of(Scheme::Http, config);
        let cluster = [site.url.clone(), other.to_owned()];
        // A member that may repair itself would first ask the other for its members, which a fake does not answer.
        site.start_with(&cluster, ClusterState::New, |config| config.auto_repair = false).await
    }

    pub fn server(&self) -> &Server {
        &self.member.as_ref().expect("it runs").server
    }

    pub fn id(&self) -> MemberId {
        self.server().member_id()
    }

    /// Waits until the second member of the cluster is known, and returns its id.
    pub async fn other_id(&self) -> MemberId {
        eventually("the cluster is known", || async {
            let cluster = self.server().cluster();
            cluster.members().map(|member| member.id).find(|id| *id != self.id())
        })
        .await
    }

    pub async fn ready(&self) {
        let member = self.member.as_ref().expect("it runs");
        timeout(PATIENCE, member.ready()).await.expect("ready in time");
    }

    /// Returns the value of a counter or gauge, summed over all labels.
    pub fn metric(&self, name: &str) -> f64 {
        let families = self.server().metrics().registry.gather();
        let family = families.iter().find(|family| family.name() == name);
        let values = family.into_iter().flat_map(|family| family.get_metric());
        values.map(|metric| metric.get_counter().get_value() + metric.get_gauge().get_value()).sum()
    }
}

impl Drop for TestMember {
    fn drop(&mut self) {
        if let Some(member) = self.member.take() {
            let network = self.network.clone();
            // Both calls block on other threads, which is not allowed on a runtime thread.
            let stopping = std::thread::spawn(move || {
                member.stop();
                network.stop();
            });
            let stopped = stopping.join();
            assert!(stopped.is_ok() || std::thread::panicking(), "the member stops without a panic");
        }
    }
}

pub async fn put(server: &Server, key: &str, value: &[u8]) {
    let request = PutRequest {
        key: key.to_owned().into(),
        value: Bytes::copy_from_slice(value),
        ..PutRequest::default()
    };
    eventually("a put", || {
        let request = request.clone();
        async move {
            match server.put(request).await {
                Ok(_) => Some(()),
                // An overloaded machine misses heartbeats, which causes elections. Retry.
                Err(
                    Error::NoLeader
                    | Error::LeaderChanged
                    | Error::Timeout
                    | Error::NeverProposed
                    | Error::TimeoutLeaderFailure
                    | Error::TimeoutConnectionLost,
                ) => None,
                Err(error) => panic!("{error}"),
            }
        }
    })
    .await;
}
