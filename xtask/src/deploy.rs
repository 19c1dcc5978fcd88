//! `cargo xtask deploy`: etcd under systemd and as kubeadm's static pod; see `testing/deploy`.
//!
//! Needs `cargo xtask upstream etcd-3.7 etcd-3.6 etcd-3.5 kubernetes`. Builds our programs, unless `--ours`
//! names a folder with `etcd` and `etcdctl`. Other arguments select suites.

use crate::shell::{self, root};
use crate::{Command, Failure};

pub const COMMAND: Command = Command {
    name: "deploy",
    about: "under a real systemd and as kubeadm's static pod [--upstream DIR] [--ours DIR] [--seconds N] [notify] [systemd] [packages] [masters] [guides] [static-pod] [image]",
    run: deploy,
};

fn deploy(arguments: &[String]) -> Result<(), Failure> {
    let (mut upstream, mut ours, mut rest) = (root().join(".upstream"), None, Vec::new());
    let mut all = arguments.iter();
    while let Some(argument) = all.next() {
        let mut folder = || {
            let value = all.next().ok_or_else(|| Failure(format!("{argument}: no folder")))?;
            std::path::absolute(value).map_err(Failure::from)
        };
        match argument.as_str() {
            "--upstream" => upstream = folder()?,
            "--ours" => ours = Some(folder()?),
            _ => rest.push(argument.clone()),
        }
    }
    let ours = match ours {
        Some(ours) => ours,
        None => shell::ours()?,
    };
    let mut run = shell::harness("deploy")?;
    // Resolve symbolic links, because their targets are not mounted inside the test machine.
    run.arg("--upstream").arg(upstream.canonicalize()?).arg("--ours").arg(ours.canonicalize()?);
    run.arg("--root").arg(root()).args(rest);
    shell::run("deploy", &mut run)
}
