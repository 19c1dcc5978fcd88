//! Uses the page of `etcdctl ui` in Chromium. The steps are in `testing/ui/control-plane.js`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::failure::{Outcome, ensure};

use crate::bench::Bench;
use crate::etcd::{Builds, Etcd};
use crate::host::Host;
use crate::process::run;
use crate::steps;

const LIMIT: Duration = Duration::from_secs(20 * 60);

/// The keys of the large folder: several batches in the single-master script, and the promised size with `--page`.
const SHORT_KEY_COUNT: usize = 1500;
const LONG_KEY_COUNT: usize = 100_000;
/// The script fills the folder with at most this many transactions.
const TRANSACTIONS: usize = 100;
/// The default of `--max-txn-ops`.
const DEFAULT_TXN_OPS: usize = 128;

/// Runs the script on a running control plane.
pub fn short(bench: &mut Bench, etcdctl: &Path) -> Outcome {
    browse(bench, etcdctl, SHORT_KEY_COUNT, None)
}

/// Starts a control plane on three members, and runs the script. It writes its first screen to `screenshot`.
pub fn long(bench: &mut Bench, builds: &Builds, etcdctl: &Path, screenshot: Option<PathBuf>) -> Outcome {
    let mut others = Vec::new();
    for name in ["master-2", "master-3"] {
        let folder = bench.folder.join(name);
        fs::create_dir_all(folder.join("logs"))?;
        others.push(Etcd::new(builds, &bench.pki, &Host::loopback(name), &folder)?);
    }
    "master-1".clone_into(&mut bench.etcd.member.name);
    let initial = support::cluster::initial(others.iter().chain([&bench.etcd]).map(|etcd| &etcd.member));
    for etcd in others.iter_mut().chain([&mut bench.etcd]) {
        etcd.member.initial_cluster = Some(initial.clone());
        // The first screen then shows a finished scrub.
        etcd.member.variable("ETCD_SCRUB_INTERVAL", "2m");
        etcd.member.flag(format!("--max-txn-ops={}", LONG_KEY_COUNT / TRANSACTIONS));
    }
    others.iter_mut().try_for_each(Etcd::spawn)?;
    steps::start_with_objects(bench)?;
    browse(bench, etcdctl, LONG_KEY_COUNT, screenshot)
}

fn browse(bench: &mut Bench, etcdctl: &Path, key_count: usize, screenshot: Option<PathBuf>) -> Outcome {
    bench.transcript.step("etcdctl ui in a browser, while a controller floods the store");
    let admin = bench.pki.credentials("admin");
    let mut node = Command::new("node");
    node.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../ui/control-plane.js"));
    node.args([
        format!("--keys={key_count}"),
        format!("--apiserver=https://{}", bench.control_plane()?.address),
    ]);
    node.arg(format!("--txn-ops={}", (key_count / TRANSACTIONS).max(DEFAULT_TXN_OPS)));
    node.arg("--etcdctl").arg(etcdctl).arg("--out").arg(bench.folder.join("screenshots"));
    node.arg("--cacert")
        .arg(admin.authority)
        .arg("--cert")
        .arg(admin.certificate)
        .arg("--key")
        .arg(admin.key);
    if let Some(path) = screenshot {
        node.arg("--screenshot").arg(path);
    }
    let ran = run(bench.etcd.point_etcdctl(&mut node), None, LIMIT)?;
    bench.transcript.output(&ran.text());
    bench.transcript.remark(&ran.stderr);
    ensure!(ran.success, "the browser test failed: {}", ran.stderr);
    Ok(())
}
