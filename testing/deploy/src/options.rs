//! The command line.

use std::path::PathBuf;

use clap::Parser;

use crate::Side;

#[derive(Parser)]
#[command(args_override_self = true)]
pub struct Options {
    /// Folder with the programs of `cargo xtask upstream`
    #[arg(long)]
    pub upstream: PathBuf,
    /// Folder with our `etcd` and `etcdctl`
    #[arg(long)]
    pub ours: PathBuf,
    /// The top of the source tree, for `deploy/etcd.service` and stored manifests
    #[arg(long)]
    pub root: PathBuf,
    /// How long a static pod must stay ready
    #[arg(long, default_value_t = 20)]
    pub seconds: u64,
    /// The suites to run (default: all)
    pub suites: Vec<String>,
}

impl Options {
    /// Returns Go's etcd of the given release, such as `3.7`.
    pub fn go(&self, name: &'static str, release: &str) -> Side {
        Side { name, programs: self.upstream.join(format!("etcd-{release}")) }
    }

    pub fn ours(&self) -> Side {
        Side { name: "ours", programs: self.ours.clone() }
    }
}
