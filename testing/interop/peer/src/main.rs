//! Tests the peer protocol against etcd's own binaries.
//!
//!     interop-peer --peers DIR --ours ETCD [SUITE…]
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

use support::failure::{OrFail, Outcome, fail};
use support::member::Programs;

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

fn main() -> ExitCode {
    let (builds, chosen) = match options() {
        Ok(options) => options,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    let mut failed = false;
    for (name, run) in SUITES {
        if !chosen.is_empty() && !chosen.iter().any(|it| it == name) {
            continue;
        }
        match run(&builds) {
            Ok(summary) => println!("{name}: {summary}"),
            Err(error) => {
                failed = true;
                println!("{name}: FAILED\n{error}");
            }
        }
    }
    if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn options() -> Outcome<(Builds, Vec<String>)> {
    let mut arguments = std::env::args().skip(1);
    let (mut peers, mut ours, mut chosen) = (None, None, Vec::new());
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().or_fail(format!("{argument} needs a value"));
        match argument.as_str() {
            "--peers" => peers = Some(PathBuf::from(value()?)),
            "--ours" => ours = Some(PathBuf::from(value()?)),
            name if SUITES.iter().any(|(suite, _)| *suite == name) => chosen.push(argument),
            unknown => return fail(format!("no suite {unknown:?}")),
        }
    }
    let peers = peers.or_fail("--peers is needed")?;
    let ours = std::path::absolute(ours.or_fail("--ours is needed")?)?;
    let etcd_3_7 = Programs::in_folder(peers.join("etcd-3.7"));
    let build =
        |folder: PathBuf| Programs { etcdctl: etcd_3_7.etcdctl.clone(), ..Programs::in_folder(folder) };
    let builds = Builds {
        etcd_3_6: build(peers.join("etcd-3.6")),
        etcd_3_5: build(peers.join("etcd-3.5")),
        ours: Programs { etcd: ours.clone(), ..build(ours.with_file_name("")) },
        etcd_3_7,
    };
    Ok((builds, chosen))
}
