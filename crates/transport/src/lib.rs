//! Sockets, DNS and TLS for client and peer connections. Named after etcd's `client/pkg/transport`.
//!
//! - [`listen`] binds listen URLs like Go's `net.Listen`, and [`dial`] opens outgoing connections.
//! - [`http_proxy`] tunnels them through a proxy.
//! - [`tls`] builds rustls configurations from flags and files, and reloads certificates when they change.
//! - [`Security`] distinguishes plain from TLS connections on one port.

mod accept;
pub mod dial;
pub mod dns;
mod handshakes;
pub mod http_proxy;
pub mod listen;
pub mod redact;
mod secured;
pub mod tls;
mod url;

pub use accept::{Prefixed, Raw, Rejected, Security, log_rejected};
pub use handshakes::{HandshakePriority, Handshakes};
pub use listen::{Acceptor, BoundSocket, Connects, Stream};
pub use secured::{ClientStream, Secured};
pub use url::{ListenUrl, ListenUrlError, Scheme, SocketOptions};
