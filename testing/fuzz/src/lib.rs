//! One fuzz target per decoder of untrusted bytes. A decoder may return any result, but must not panic or
//! hang.
//!
//! [`TARGETS`] lists them with their seeds: valid inputs from our own encoders, which a runner mutates.

mod edge;
mod file;
mod keys;
mod kubernetes;
mod log;
mod mutate;
mod records;
mod requests;
mod settings;

pub use mutate::Mutator;

pub struct Target {
    pub name: &'static str,
    pub run: fn(&[u8]),
    pub seeds: fn() -> Vec<Vec<u8>>,
}

pub const TARGETS: &[Target] = &[
    Target { name: "wal", run: log::wal, seeds: log::wal_seeds },
    Target { name: "raftpb", run: log::raftpb, seeds: log::raftpb_seeds },
    Target { name: "snap", run: log::snap, seeds: log::snap_seeds },
    Target { name: "bolt", run: file::bolt, seeds: file::bolt_seeds },
    Target { name: "request", run: requests::request, seeds: requests::request_seeds },
    Target { name: "records", run: records::records, seeds: records::record_seeds },
    Target { name: "restore", run: records::restore, seeds: records::restore_seeds },
    Target { name: "kubernetes", run: kubernetes::read, seeds: kubernetes::seeds },
    Target { name: "yaml", run: kubernetes::print, seeds: kubernetes::value_seeds },
    Target { name: "http2_shim", run: api::fuzzing::http2_shim, seeds: edge::http2_shim_seeds },
    Target { name: "messages", run: api::fuzzing::messages, seeds: edge::message_seeds },
    Target { name: "connection", run: edge::connection, seeds: edge::connection_seeds },
    Target { name: "pem", run: transport::tls::fuzzing::pem, seeds: keys::pem_seeds },
    Target { name: "revocations", run: transport::tls::fuzzing::revocations, seeds: keys::revocation_seeds },
    Target { name: "client_chain", run: keys::client_chain, seeds: keys::chain_seeds },
    Target { name: "config_file", run: settings::config_file, seeds: settings::config_file_seeds },
    Target { name: "invocation", run: settings::invocation, seeds: settings::invocation_seeds },
    Target { name: "etcdctl_line", run: etcdctl::commands::fuzzing::line, seeds: settings::line_seeds },
    Target { name: "etcdctl_words", run: settings::words, seeds: settings::word_seeds },
    Target { name: "etcdctl_value", run: etcdctl::commands::fuzzing::value, seeds: settings::value_seeds },
];
