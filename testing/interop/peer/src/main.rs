//! Tests the peer protocol against etcd's own binaries.
//!
//! | suite | does |
//! |---|---|
//! | routes | sends the same requests to the peer ports of etcd 3.7 and of ours, and compares the answers |
//! | questions | sends every kind of peer request from our client to etcd 3.7, etcd 3.6 and ours |
//! | secure | runs mixed clusters over TLS with CA-signed, self-signed and invalid certificates |
//! | users | creates users and roles at each kind of member, and uses them at the others |
//! | mixed | runs clusters of etcd 3.7, etcd 3.6 and ours: elections, snapshots both ways, restarts, joins |
//! | old-txns | sends ours the transactions that a member of etcd 3.6 would apply differently |
//! | observed | takes a cluster of etcd 3.7 and one of ours through the same events, and compares logs and metrics |
//! | released-data | opens a data directory and a snapshot of Kelson 0.1.0 with ours and with etcd |
//! | releases | takes a cluster of etcd 3.5 to ours, to etcd 3.7 and down to etcd 3.6, member by member |

mod gateway;
mod mixed;
mod observed;
mod old_txns;
mod questions;
mod released_data;
mod releases;
mod routes;
mod secure;
mod users;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use support::failure::Outcome;
use support::member::Programs;
use support::program;

/// The programs under test. All come with the etcdctl of etcd 3.7.
pub struct Builds {
    pub etcd_3_7: Programs,
    pub etcd_3_6: Programs,
    pub etcd_3_5: Programs,
    pub ours: Programs,
}

type Suite = (&'static str, fn(&Builds) -> Outcome<String>);

const SUITES: [Suite; 9] = [
    ("routes", routes::run),
    ("questions", questions::run),
    ("secure", secure::run),
    ("users", users::run),
    ("mixed", mixed::run),
    ("old-txns", old_txns::run),
    ("observed", observed::run),
    ("released-data", released_data::run),
    ("releases", releases::run),
];

#[derive(Parser)]
#[command(args_override_self = true)]
struct Options {
    /// Folder with the programs of `cargo xtask upstream`
    #[arg(long)]
    upstream: PathBuf,
    /// Our `etcd`
    #[arg(long)]
    ours: PathBuf,
    /// The suites to run (default: all)
    suites: Vec<String>,
}

fn main() -> ExitCode {
    program::exit_code("interop-peer", run(Options::parse()))
}

fn run(Options { upstream, ours, suites }: Options) -> Outcome {
    let ours = std::path::absolute(ours)?;
    let etcd_3_7 = Programs::in_folder(upstream.join("etcd-3.7"));
    let build =
        |folder: PathBuf| Programs { etcdctl: etcd_3_7.etcdctl.clone(), ..Programs::in_folder(folder) };
    let builds = Builds {
        etcd_3_6: build(upstream.join("etcd-3.6")),
        etcd_3_5: build(upstream.join("etcd-3.5")),
        ours: Programs { etcd: ours.clone(), ..build(ours.with_file_name("")) },
        etcd_3_7,
    };
    program::run_suites(&SUITES, &suites, |suite| suite(&builds))
}
