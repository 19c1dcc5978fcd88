//! The command line.

use std::path::PathBuf;

use clap::Parser;

#[derive(Clone, Parser)]
#[command(args_override_self = true)]
pub struct Options {
    /// Folder with the programs of `cargo xtask upstream`
    #[arg(long)]
    pub upstream: PathBuf,
    /// Our `etcd`
    #[arg(long)]
    pub ours: PathBuf,
    #[arg(long, default_value_t = std::process::id().into())]
    pub seed: u64,
    #[arg(long, default_value_t = 4000)]
    pub requests: usize,
    #[arg(long, default_value_t = 20)]
    pub rounds: usize,
    /// The suites to run (default: all)
    pub suites: Vec<String>,
    /// Sends the requests for our server through our `grpc-proxy`.
    #[arg(skip)]
    pub by_proxy: bool,
}

impl Options {
    pub fn etcd(&self) -> PathBuf {
        self.upstream.join("etcd-3.7").join("etcd")
    }

    /// Returns the path of an older release, such as `3.6`.
    pub fn old_etcd(&self, release: &str) -> PathBuf {
        self.upstream.join(format!("etcd-{release}")).join("etcd")
    }
}
