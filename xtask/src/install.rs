//! `cargo xtask install-check`: runs `cargo install` from outside the checkout, and uses the installed programs.
//!
//! `--git` installs the last commit, and does not read `.cargo/config.toml`. The check makes several release builds,
//! so CI does not run it. Its arguments are passed to `cargo install`.

use std::fs;
use std::path::Path;
use std::process::Command as Process;

use crate::shell::{self, output, root};
use crate::{Command, Failure, programs};

pub const COMMAND: Command = Command {
    name: "install-check",
    about: "`cargo install --git` and `--path` give programs that work [--locked] [--debug]",
    run: check,
};

/// A Unix socket in the working directory, so that no port is needed.
const CLIENT_URL: &str = "unix://localhost:1";
const PEER_URL: &str = "unix://localhost:2";

fn check(options: &[String]) -> Result<(), Failure> {
    let folder = std::env::temp_dir().join(format!("kelson-install-{}", std::process::id()));
    fs::create_dir(&folder)?;
    let install = |destination: &Path| {
        let mut cargo = shell::cargo(&["install", "--target-dir", "target", "--root"]);
        cargo.arg(destination).args(options).current_dir(&folder);
        // xtask has inherited this from `.cargo/config.toml`.
        cargo.env_remove("AWS_LC_SYS_NO_JITTER_ENTROPY");
        cargo
    };
    let (from_git, from_path) = (folder.join("git"), folder.join("path"));
    let url = format!("file://{}", root().display());
    shell::run("install --git", install(&from_git).args(["--git", &url]).args(programs::NAMES))?;
    put_a_key(&from_git, &from_git)?;
    shell::run("install --path", install(&from_path).arg("--path").arg(root().join("crates/etcd")))?;
    put_a_key(&from_path, &from_git)?;
    Ok(fs::remove_dir_all(folder)?)
}

/// Starts the `etcd` that is installed under `server`, and uses it with the programs under `tools`.
fn put_a_key(server: &Path, tools: &Path) -> Result<(), Failure> {
    let program = |root: &Path, name: &str| {
        let mut program = Process::new(root.join("bin").join(name));
        program.env_clear().current_dir(server);
        program
    };
    let mut etcd = program(server, "etcd")
        .args(["--listen-client-urls", CLIENT_URL, "--advertise-client-urls", CLIENT_URL])
        .args(["--listen-peer-urls", PEER_URL, "--log-level=error"])
        .spawn()?;
    let etcdctl = |words: [&str; 3]| {
        let options = ["--endpoints", CLIENT_URL, "--dial-timeout=60s", "--command-timeout=60s"];
        output(program(tools, "etcdctl").args(options).args(words))
    };
    let value = etcdctl(["put", "greeting", "hello"])
        .and_then(|_| etcdctl(["snapshot", "save", "backup.db"]))
        .and_then(|_| etcdctl(["get", "greeting", "--print-value-only"]));
    etcd.kill()?;
    etcd.wait()?;
    match value?.trim() {
        "hello" => shell::run("etcdutl", program(tools, "etcdutl").args(["snapshot", "status", "backup.db"])),
        other => Err(Failure(format!("the key has the value {other:?} instead of \"hello\""))),
    }
}
