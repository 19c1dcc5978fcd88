//! The client-facing server: gRPC, the JSON gateway, health checks and metrics on one port.
//!
//! The server side of gRPC ([`grpc`]) is our own thin layer over hyper's HTTP/2. A framework would not fit:
//!
//! - grpc-go's behaviour is part of etcd's contract: its byte counters, its ping policy, and its errors for
//!   oversized or undecodable messages and for unknown methods and encodings.
//! - A framework encodes whole messages, but our responses are written from records that are already encoded.
//! - Old clients send an `:authority` that HTTP libraries reject. It must be repaired before HTTP/2 is
//!   parsed.
//!
//! A request passes through these layers:
//!
//! 1. [`transport::Security`] performs the TLS handshake, if any.
//! 2. `http2_shim` repairs HTTP/2 header blocks, counts pings and batches writes.
//! 3. `connection` runs hyper and passes the request to `grpc` or `http`.
//! 4. `http` serves health and metrics itself. `json_gateway` turns requests below `/v3` into gRPC calls.
//! 5. `grpc` finds the handler. In `etcd grpc-proxy`, that is [`proxy`], which forwards the call to a member.
//! 6. A handler in `service` admits the call (`context`), validates it (`request`), calls [`server::Server`]
//!    and encodes the result (`response`).
//!
//! `budget` bounds the memory of large responses. `prompts` connects a read with the watch that its client waits for.
//! [`spans`] reports the duration of calls to a trace collector.

mod budget;
mod claims;
pub mod config;
mod connection;
mod context;
mod edge;
mod error;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod grpc;
mod http;
mod http1;
mod http2_shim;
mod hub;
mod json_gateway;
mod prompts;
pub mod proxy;
mod request;
mod response;
mod service;
mod spans;

pub use budget::memory_limit::memory_limit_bytes;
pub use config::ApiConfig;
pub use edge::{BindError, BoundAddress, Edge};
pub use spans::TracingConfig;

#[cfg(test)]
mod http1_tests;
#[cfg(test)]
mod loopback_tests;
