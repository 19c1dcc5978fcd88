//! The client's configuration.

use std::sync::Arc;
use std::time::Duration;

use crate::{Endpoint, HttpProxy, Tls, Warning};

/// The default limit on a request's size. A member accepts 1.5 MiB plus 0.5 MiB of overhead.
/// Source: etcd client/v3/options.go.
pub const MAX_SEND_BYTES: usize = 2 << 20;

pub type OnWarning = Arc<dyn Fn(&Warning<'_>) + Send + Sync>;

pub type OnConnection = Arc<dyn Fn(&Endpoint, ConnectionState) + Send + Sync>;

/// The state of the connection to one endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectionState {
    /// No attempt has finished since the first call, or since the connection closed.
    Connecting,
    Connected,
    /// The latest attempt failed with this error. Further attempts follow.
    Failed(String),
}

/// The HTTP/2 receive windows, per call and per connection. A full connection window stalls all its calls.
///
/// h2 closes a connection when the overhead of its unread small frames exceeds half the connection window. That window must
/// therefore be far larger than the window of a call.
#[derive(Clone, Copy, Debug)]
pub struct Windows {
    pub call_bytes: u32,
    pub connection_bytes: u32,
}

impl Windows {
    /// Large windows, because lists of many megabytes are common and members are usually nearby.
    pub const NEAR: Windows = Windows { call_bytes: 2 << 20, connection_bytes: i32::MAX as u32 };
    /// For a proxy, which reads at its clients' pace. Thousands of calls can stall before they block the
    /// others.
    pub const RELAYED: Windows = Windows { call_bytes: 256 << 10, connection_bytes: i32::MAX as u32 };
}

#[derive(Clone)]
pub struct Config {
    /// Used round-robin. Must not be empty.
    pub endpoints: Vec<Endpoint>,
    /// If `None`, only `https` and `unixs` endpoints use TLS, with the system's root certificates.
    pub tls: Option<Tls>,
    /// If `None`, all endpoints are dialled directly.
    pub http_proxy: Option<HttpProxy>,
    /// Timeout of the first login. Zero means no timeout.
    pub dial_timeout: Duration,
    /// Idle time after which a connection with calls in flight is pinged. Zero turns pings off. Other values
    /// are raised to at least 10 s, because members close connections that ping more often than every 5 s.
    pub keepalive_time: Duration,
    /// Time to wait for a ping's acknowledgement before closing the connection. Zero means 20 s.
    pub keepalive_timeout: Duration,
    /// Whether connections without calls are pinged too. Members close connections that do this too often.
    pub keepalive_without_calls: bool,
    pub windows: Windows,
    pub max_send_bytes: usize,
    pub max_recv_bytes: usize,
    /// Name and password; exchanged for a token before the first call.
    pub user: Option<(String, String)>,
    /// A token obtained elsewhere. Cannot be combined with `user`.
    pub token: Option<String>,
    /// Called after each failed attempt of a unary call.
    pub on_warning: Option<OnWarning>,
    /// Called when an endpoint's connection changes its state, and after each failed attempt to connect.
    pub on_connection: Option<OnConnection>,
}

impl Config {
    /// Returns the default configuration for these endpoints.
    pub fn to<T: AsRef<str>>(endpoints: impl IntoIterator<Item = T>) -> Config {
        Config {
            endpoints: endpoints.into_iter().map(|text| Endpoint::parse(text.as_ref())).collect(),
            tls: None,
            http_proxy: None,
            dial_timeout: Duration::from_secs(2),
            keepalive_time: Duration::from_secs(10),
            keepalive_timeout: Duration::from_secs(6),
            keepalive_without_calls: false,
            windows: Windows::NEAR,
            max_send_bytes: MAX_SEND_BYTES,
            max_recv_bytes: i32::MAX as usize,
            user: None,
            token: None,
            on_warning: None,
            on_connection: None,
        }
    }
}
