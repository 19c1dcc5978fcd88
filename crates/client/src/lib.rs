//! The etcd client used by etcdctl, the gRPC proxy, the benchmarks and the tests. It is built on tonic.
//!
//! A [`Client`] keeps one HTTP/2 connection per endpoint, and sends calls round-robin over those that are
//! ready. A call waits for a connection until its deadline. A read is retried if a member is unavailable, a
//! write only if it certainly had no effect (see [`retry`]). Calls take and return the protobuf messages
//! directly.
//!
//! Long-lived operations have their own types: [`Watcher`] resumes after a lost connection, [`KeepAlive`]
//! renews a lease, [`Claim`] acquires a lock or wins an election, and [`SnapshotStream`] downloads a
//! snapshot.
//!
//! ```no_run
//! # async fn example() -> Result<(), client::Error> {
//! let client = client::Client::new(client::Config::to(["http://127.0.0.1:2379"]))?;
//! let put = proto::etcdserverpb::PutRequest { key: "a".into(), value: "1".into(), ..Default::default() };
//! client.put(put).await?;
//! # Ok(()) }
//! ```

mod auth;
mod call;
mod claim;
mod cluster;
mod config;
mod connect;
mod endpoint;
mod error;
mod keep_alive;
mod kv;
mod lease;
mod maintenance;
mod metrics;
mod observed;
mod ping_interval;
mod pool;
mod relay;
pub mod retry;
mod session;
mod tls;
mod transport;
mod watch;

pub use ::transport::http_proxy::HttpProxy;
pub use call::{Client, Warning};
pub use claim::Claim;
pub use config::{Config, ConnectionState, Windows};
pub use endpoint::{Address, Endpoint, Security};
pub use error::{Error, code_name};
pub use keep_alive::KeepAlive;
pub use kv::prefix_end;
pub use maintenance::SnapshotStream;
pub use session::Session;
pub use tls::Tls;
pub use tonic::Code;
pub use transport::Transport;
pub use watch::Watcher;

#[cfg(test)]
mod connect_tests;
#[cfg(test)]
mod tests;
