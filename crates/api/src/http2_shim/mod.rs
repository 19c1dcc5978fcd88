//! A layer between the socket and h2 that repairs `:authority` headers, enforces the ping policy and batches
//! writes.
//!
//! Old clients send an invalid `:authority`. etcdctl 3.4.23 and Kubernetes 1.20 send a whole URL with
//! `Maintenance/Status`, and client 3.5.0 sends `#initially=[http://a:2379;…]` with every call. grpc-go
//! accepts these, but h2 resets the stream before the request reaches a handler.
//!
//! Every header block is therefore decoded here. While all authorities are valid, bytes pass unchanged into
//! h2's buffer. From the first invalid one on, all header blocks are rewritten as literals with a valid
//! authority. Literals do not refer to h2's dynamic table, so it need not match the client's.
//!
//! hyper answers pings but does not count them, so [`ping`] implements grpc-go's policy
//! (`--grpc-keepalive-min-time`) in this layer too.

pub(crate) mod activity;
mod batch;
mod frames;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod hpack;
mod huffman;
mod outgoing;
mod ping;
mod stream;

pub(crate) use batch::BATCH_BYTES;
pub(crate) use stream::RepairingStream;
