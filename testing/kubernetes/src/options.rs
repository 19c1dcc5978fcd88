//! The command line.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};

/// The etcd on which a script runs.
#[derive(Clone, Copy, PartialEq)]
pub enum Subject {
    Go,
    Kelson,
}

/// The release of Kubernetes, and whether it has an encryption configuration.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Variant {
    pub is_next: bool,
    pub encrypts: bool,
}

impl Variant {
    /// Returns whether consistent gets are served from the caches, as lists always are.
    pub fn gets_from_cache(self) -> bool {
        self.is_next && !self.encrypts
    }

    /// Returns the folder of the release under `--upstream`.
    pub fn release(self) -> &'static str {
        if self.is_next { "kubernetes-next" } else { "kubernetes" }
    }

    pub fn name(self) -> String {
        format!("{}-{}", self.release(), if self.encrypts { "encrypted" } else { "unencrypted" })
    }
}

/// How much of a script is run.
#[derive(Clone, Copy, PartialEq)]
pub enum Depth {
    Short,
    Quick,
    Full,
}

/// A part of the HA script that can run on its own.
#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub enum Part {
    /// One member or its machine fails and comes back.
    Faults,
    /// A rolling restart, and a follower that needs a snapshot.
    Snapshots,
    /// More than one member fails.
    Outages,
    /// Members are added and removed.
    Members,
    /// A rolling switch to Go's etcd and back.
    Programs,
    /// A restore from a snapshot.
    Restore,
    /// The real kubeadm joins and resets.
    Kubeadm,
}

pub enum Script {
    /// One etcd, one control plane.
    Single { kill_rounds: usize, soak: Option<Duration> },
    /// One API server, with an object of every kind.
    Objects,
    /// One control plane, on which the commands of `docs/undelete.md` are run.
    Undelete,
    /// One control plane on a store that reaches its quota.
    FillStore { depth: Depth },
    /// One control plane on three members, seen through `etcdctl ui`.
    Page,
    /// The timings of `docs/kubernetes.md`.
    Measure { depth: Depth },
    /// Three masters. Empty `parts` selects all parts of that depth.
    HighAvailability { depth: Depth, parts: Vec<Part> },
}

#[derive(Parser)]
#[command(args_override_self = true)]
pub struct Options {
    /// Folder with Go's etcd-3.7 and kubernetes programs
    #[arg(long, default_value = ".upstream")]
    pub upstream: PathBuf,
    /// Use the next Kubernetes release (the peer kubernetes-next)
    #[arg(long)]
    next: bool,
    /// Give the API servers no encryption configuration. The next release then serves gets from its caches too
    #[arg(long)]
    no_encryption: bool,
    /// Run the script on both releases, with and without encryption, each in a folder of its own
    #[arg(long, conflicts_with_all = ["next", "no_encryption", "measure"])]
    pub matrix: bool,
    /// The etcd under test; required unless --reference
    #[arg(long)]
    pub etcd: Option<PathBuf>,
    /// Its etcdctl; required unless --reference
    #[arg(long)]
    pub etcdctl: Option<PathBuf>,
    /// The etcdutl that restores snapshots with --ha (default: Go's), and reads the archive with --undelete
    #[arg(long)]
    pub etcdutl: Option<PathBuf>,
    /// Folder for transcripts, logs and data
    #[arg(long, default_value = "target/kubernetes/run")]
    pub out: PathBuf,
    /// Run on Go's etcd only
    #[arg(long)]
    pub reference: bool,
    /// Run on the etcd under test only
    #[arg(long)]
    pub alone: bool,
    /// Times that the etcd of one master is killed under writes
    #[arg(long, default_value_t = 10, conflicts_with = "script")]
    kills: usize,
    /// Minutes of more writes and kills on one master, so that every cache gets checked; 8 is enough
    #[arg(long, conflicts_with = "script")]
    soak: Option<u64>,
    /// Compare `etcdctl get -w yaml` with kubectl, for every kind
    #[arg(long, group = "script", conflicts_with_all = ["quick", "short", "parts", "reference", "matrix"])]
    objects: bool,
    /// Delete a namespace, and bring it back by the commands of docs/undelete.md; needs --etcdutl
    #[arg(long, group = "script", requires = "etcdutl", conflicts_with_all = ["quick", "short", "parts", "reference", "matrix"])]
    undelete: bool,
    /// Only compare the decoder with the samples in this folder, testdata/HEAD of the Go module k8s.io/api
    #[arg(long, exclusive = true)]
    pub samples: Option<PathBuf>,
    /// Only keep a control plane busy on this running member, until SIGTERM; repeatable
    #[arg(long, group = "script", value_name = "IP:PORT")]
    pub store: Vec<SocketAddr>,
    /// Fill the store up to its quota, and then up to the alarm
    #[arg(long, group = "script", conflicts_with_all = ["quick", "parts"])]
    fill_store: bool,
    /// Use the page of etcdctl ui in Chromium, on three members and with 100,000 keys in one folder
    #[arg(long, group = "script", conflicts_with_all = ["quick", "short", "parts"])]
    page: bool,
    /// With --page: let the charts fill for three minutes, and write the first screen to this PNG file
    #[arg(long, requires = "page")]
    pub screenshot: Option<PathBuf>,
    /// Run three masters; each member and each master fails in turn. Needs network namespaces
    #[arg(long, group = "script")]
    ha: bool,
    /// Time reads, kubectl apply, a namespace deletion, a rollout and the API server's start, on both stores
    #[arg(long, group = "script", conflicts_with_all = ["quick", "parts"])]
    measure: bool,
    /// With --measure --next --no-encryption: write the tables into the README and docs/kubernetes.md
    #[arg(long, requires_all = ["measure", "next", "no_encryption"], conflicts_with_all = ["short", "alone", "reference", "ha", "fill_store", "matrix"])]
    pub save: bool,
    /// With --ha: fewer faults and rounds
    #[arg(long, requires = "script", conflicts_with_all = ["kills", "soak"], overrides_with = "short")]
    quick: bool,
    /// As run by CI: the minimal set of --ha, or --fill-store without the alarm. With --measure: small workloads
    #[arg(long, requires = "script", conflicts_with_all = ["kills", "soak"])]
    short: bool,
    /// With --ha: run only this part; repeatable
    #[arg(long = "part", requires = "script", conflicts_with_all = ["kills", "soak"])]
    parts: Vec<Part>,
}

impl Options {
    pub fn variants(&self) -> Vec<Variant> {
        if self.matrix {
            [false, true]
                .into_iter()
                .flat_map(|is_next| [true, false].map(|encrypts| Variant { is_next, encrypts }))
                .collect()
        } else {
            vec![Variant {
                is_next: self.next,
                encrypts: !(self.no_encryption || self.objects || self.undelete),
            }]
        }
    }

    pub fn script(&self) -> Script {
        let depth = match (self.short, self.quick) {
            (true, _) => Depth::Short,
            (_, true) => Depth::Quick,
            _ => Depth::Full,
        };
        if self.objects {
            Script::Objects
        } else if self.undelete {
            Script::Undelete
        } else if self.fill_store {
            Script::FillStore { depth }
        } else if self.page {
            Script::Page
        } else if self.measure {
            Script::Measure { depth }
        } else if self.ha {
            Script::HighAvailability { depth, parts: self.parts.clone() }
        } else {
            Script::Single {
                kill_rounds: self.kills,
                soak: self.soak.map(|minutes| Duration::from_secs(60 * minutes)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, clap::Error> {
        Options::try_parse_from(["kubernetes"].into_iter().chain(line.split_whitespace()))
    }

    #[test]
    fn options_of_the_other_script_are_refused() {
        let script = parse("--ha --quick --part kubeadm").unwrap().script();
        let Script::HighAvailability { depth: Depth::Quick, parts } = script else {
            panic!("another script")
        };
        assert_eq!(parts, [Part::Kubeadm]);
        assert!(parse("--ha --part nothing").is_err());
        assert!(matches!(parse("--kills 3").unwrap().script(), Script::Single { kill_rounds: 3, .. }));
        assert!(parse("--ha --kills 3").is_err());
        assert!(parse("--fill-store --short").is_ok() && parse("--fill-store --ha").is_err());
        assert!(parse("--quick").is_err());
    }

    #[test]
    fn only_the_full_measurement_of_the_documented_variant_is_saved() {
        assert!(parse("--measure --next --no-encryption --save").unwrap().variants()[0].gets_from_cache());
        for line in ["--measure --next", "--measure --next --no-encryption --short", "--next --no-encryption"]
        {
            assert!(parse(&format!("{line} --save")).is_err(), "{line}");
        }
    }

    #[test]
    fn the_matrix_has_four_variants() {
        let variants = parse("--ha --matrix").unwrap().variants();
        assert_eq!(std::collections::BTreeSet::from_iter(variants.into_iter().map(Variant::name)).len(), 4);
    }
}
