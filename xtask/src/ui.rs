//! `cargo xtask ui`: lints and type-checks the script of `etcdctl ui`, and uses the page in Chromium during outages.
//!
//! `cargo xtask kubernetes` uses the page on a real control plane. Both need Node.js 18.18 or newer, npm and Chromium.

use crate::shell::{self, command, is_newer, root, run};
use crate::{Command, Failure};

pub const COMMAND: Command = Command {
    name: "ui",
    about: "lint and type-check the page of etcdctl ui, and use it in Chromium during outages [--reference]",
    run: ui,
};

const FOLDER: &str = "testing/ui";

fn ui(arguments: &[String]) -> Result<(), Failure> {
    let is_reference = match arguments {
        [] => false,
        [flag] if flag == "--reference" => true,
        _ => {
            return Err(Failure(
                "the only flag is --reference, which runs the outages on Go's etcd".to_owned(),
            ));
        }
    };
    install()?;
    for script in ["lint", "types"] {
        run(script, &mut npm(&["run", "--silent", script]))?;
    }
    let ours = shell::ours()?;
    let etcd = if is_reference { root().join(".upstream/etcd-3.7/etcd") } else { ours.join("etcd") };
    let mut outages = command("node", &[&format!("{FOLDER}/outages.js")]);
    outages.arg("--etcd").arg(etcd).arg("--etcdctl").arg(ours.join("etcdctl"));
    run("outages", outages.arg("--out").arg(shell::target().join("ui")))
}

/// Installs the npm packages of the lock file, unless they are there already.
pub fn install() -> Result<(), Failure> {
    let folder = root().join(FOLDER);
    if is_newer(&folder.join("node_modules/.package-lock.json"), &folder.join("package-lock.json")) {
        return Ok(());
    }
    run("npm packages", &mut npm(&["ci", "--prefer-offline"]))
}

fn npm(arguments: &[&str]) -> std::process::Command {
    let mut npm = command("npm", arguments);
    npm.current_dir(root().join(FOLDER));
    npm
}
