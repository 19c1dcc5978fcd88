//! Both sides of etcd's protocol between members (rafthttp), as etcd 3.5 to 3.7 speak it.
//!
//! ```text
//! raft, log stages ── PeerNetwork::send ─▶ peer ─▶ outlet: queue and connection of a stream that the other
//!                                            │      side has opened
//!                                            └── no stream ──▶ pipeline: POST /raft
//! server::Server ◀─ receive ─ stream that this side has opened │ POST /raft │ POST /raft/snapshot
//! ```
//!
//! The receiver opens the streams: each member requests two endless responses from every peer.
//!
//! The modules form layers, and none imports from a layer above it:
//!
//! | modules | role |
//! |---|---|
//! | [`network`] | the entry point and the peer thread |
//! | [`listener`], [`routes`], [`snapshot`] | incoming requests, and snapshot transfers |
//! | [`peers`] | the table of peers; starts their tasks |
//! | [`stream`], [`reader`], [`pipeline`], [`probe`], [`requests`] | traffic with one peer |
//! | [`peer`], [`local`] | the state of one peer, and of this member |
//! | [`outlet`], [`dialer`], [`codec`] and the others | connections and formats |
//!
//! The crate runs on one thread with its own runtime, so that client load never delays heartbeats. Snapshot
//! file IO and incoming TLS handshakes use other threads, and small messages are written by the sending
//! thread.
//!
//! A dead, slow or hostile peer does not delay the others. Each peer has its own connections and its own
//! bounded queues, which drop messages when full.

mod activity;
mod body;
mod codec;
mod conditions;
mod config;
mod dialer;
mod hash_kv;
mod headers;
mod in_flight;
mod kept_hashes;
mod listener;
mod local;
mod meter;
mod metrics;
mod network;
mod outlet;
mod peer;
mod peers;
mod pipeline;
mod probe;
mod reader;
mod requests;
mod routes;
mod snapshot;
mod stream;
mod stream_kind;

pub use config::PeerConfig;
pub use listener::BindError;
pub use network::PeerNetwork;
