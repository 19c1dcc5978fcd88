//! Tests etcd under systemd, with the files in `deploy/`, and as kubeadm's static pod.
//!
//! Every check runs on Go's etcd first, which validates the check, and then on ours. The outcomes must be
//! equal. See this crate's README.md.
//!
//! Most suites do not start `etcd` through `support::member`: how systemd, a package or a pod starts it is what they test.

mod cgroup;
mod guides;
mod image;
mod kubeadm;
mod machine;
mod masters;
mod namespaces;
mod notify;
mod options;
mod packages;
mod pki;
mod pod;
mod runner;
mod shell;
mod static_pod;
mod systemd;
mod transcript;
mod way_back;

use std::process::ExitCode;

use clap::Parser;
use support::failure::{Outcome, ensure};
use support::program;

use options::Options;
use transcript::Transcript;

/// One etcd with its tools.
pub struct Side {
    pub name: &'static str,
    /// Folder with `etcd` and `etcdctl`.
    pub programs: std::path::PathBuf,
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let outcome = match arguments.split_first() {
        // These suites re-execute this program in new namespaces.
        Some((first, rest)) if first == static_pod::INSIDE => static_pod::inside(rest),
        Some((first, rest)) if first == image::INSIDE => image::inside(rest),
        _ => run(&Options::parse()),
    };
    program::exit_code("deploy", outcome)
}

fn run(options: &Options) -> Outcome {
    program::run_suites(SUITES, &options.suites, |suite| suite(options).map(|()| "good"))
}

type Suite = fn(&Options) -> Outcome;

const SUITES: &[(&str, Suite)] = &[
    ("notify", notify::suite),
    ("systemd", systemd::run),
    ("packages", packages::run),
    ("masters", masters::run),
    ("guides", guides::run),
    ("static-pod", static_pod::run),
    ("image", image::run),
];

/// Returns an error at the first difference between the transcripts.
pub fn compare(reference: &Transcript, ours: &Transcript) -> Outcome {
    for (theirs, mine) in reference.outcomes().iter().zip(ours.outcomes()) {
        ensure!(theirs == mine, "{}: {:?} of {}, {:?} of ours", theirs.0, theirs.1, reference.side, mine.1);
    }
    let (theirs, mine) = (reference.outcomes().len(), ours.outcomes().len());
    ensure!(theirs == mine, "{theirs} checks of {}, {mine} of ours", reference.side);
    Ok(())
}
