//! Runs the `etcdctl` commands of the guides for RKE2 and Talos, against a member with their configuration.
//!
//! The link `/opt/etcd` stands in for the image setting.

use support::failure::Outcome;

use super::host::Host;
use crate::options::Options;
use crate::way_back::WayBack;
use support::guide::Guide;

const ETCD: &str = "/root/etcd-3.6";
const KELSON: &str = "/usr/local/bin/etcd";

pub fn run(options: &Options, distribution: &'static str) -> Outcome {
    let guide = Guide::read(format!("docs/switch/{distribution}.md"))?;
    let [check] = guide.steps("Check")?;
    let [verify] = guide.steps("Switch")?;
    guide.finish()?;

    let host = Host::boot(options, distribution)?;
    let start = |program| format!("ln -sf {program} /opt/etcd; systemctl restart etcd");
    let has_storage =
        |version| format!("etcdctl endpoint status -w fields | grep 'StorageVersion.*{version}'");
    host.receive(&options.upstream.join("etcd-3.6/etcd"), "etcd-3.6")?;
    host.receive(&options.root.join(format!("testing/deploy/distributions/{distribution}.sh")), "prepare")?;
    host.run("ip address add 10.0.0.11/32 dev lo; mkdir -p /opt; . ./prepare; systemctl daemon-reload")?;
    host.run(&start(ETCD))?;
    host.prints(&check, "Ready")?;
    host.run("etcdctl put by/etcd 1")?;

    host.run(&start(KELSON))?;
    host.prints(&verify, "3.7.5")?;
    host.run("etcdctl put by/kelson 2")?;
    host.wait_for(&has_storage("3.7"))?;

    // The guides say that etcd 3.6 refuses the data now.
    host.fails(&start(ETCD), "failed")?;
    host.wait_for("journalctl -u etcd -o cat | grep '3.7.0.* is not supported'")?;
    host.run(&start(KELSON))?;

    host.run(&WayBack::read()?.lower_version)?;
    host.run(&has_storage("3.6.0"))?;
    host.run(&start(ETCD))?;
    host.prints("etcdctl get by/ --prefix", "by/etcd\n1\nby/kelson\n2\n")
}
