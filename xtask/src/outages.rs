//! `cargo xtask outages`: a member in trouble names the cause and the remedy; see `testing/outages`.
//!
//! Builds our programs, unless `--ours` names a folder with `etcd`, `etcdctl` and `etcdutl`. `--etcd` names
//! Go's programs; the default is the result of `cargo xtask upstream etcd-3.7`.

use crate::{Command, Failure, shell, upstream};

pub const COMMAND: Command = Command {
    name: "outages",
    about: "cause outages, read the logs and follow their advice [--ours DIR] [--etcd DIR] [--out DIR] [names]",
    run: outages,
};

fn outages(arguments: &[String]) -> Result<(), Failure> {
    let mut run = shell::harness("outages")?;
    if !arguments.iter().any(|argument| argument == "--ours") {
        run.arg("--ours").arg(shell::ours()?);
    }
    if !arguments.iter().any(|argument| argument == "--etcd") {
        run.arg("--etcd").arg(upstream::built("etcd-3.7")?);
    }
    shell::run("outages", run.current_dir(std::env::current_dir()?).args(arguments))
}
