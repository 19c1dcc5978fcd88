//! `cargo xtask archive`: backups to real S3 servers under faults; see `testing/archive`.
//!
//! Builds our programs unless `--ours` names their folder, and Go's unless `--upstream` does.

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

use crate::{Command, Failure, shell, upstream};

pub const COMMAND: Command = Command {
    name: "archive",
    about: "back up to real S3 servers under faults, and restore [--moments N] [--kubernetes] [--size 2GiB] [--ours DIR] [--help] [names]",
    run: archive,
};

/// Each program, and its package on conda-forge.
const S3_SERVERS: [(&str, &str); 2] = [("minio", "minio-server"), ("garage", "garage")];

fn archive(arguments: &[String]) -> Result<(), Failure> {
    let given = |flag: &str| arguments.iter().any(|argument| argument.split('=').next() == Some(flag));
    let mut run = shell::harness("archive-trials")?;
    if !given("--help") {
        run.env("PATH", path_with_s3_servers()?).arg("--out").arg(shell::target().join("archive"));
        if !given("--ours") {
            run.arg("--ours").arg(shell::ours()?);
        }
        if !given("--upstream") {
            let peers =
                ["etcd-3.7", "etcd-3.6"].into_iter().chain(given("--kubernetes").then_some("kubernetes"));
            peers.map(upstream::built).try_for_each(|built| built.map(drop))?;
            run.arg("--upstream").arg(shell::root().join(".upstream"));
        }
        if given("--kubernetes") {
            shell::harness("kubernetes")?;
        }
    }
    shell::run("archive", run.current_dir(env::current_dir()?).args(arguments))
}

/// Returns a `PATH` that has both S3 servers. Installs them into `.upstream` if either is missing.
pub fn path_with_s3_servers() -> Result<OsString, Failure> {
    let prefix = shell::root().join(".upstream/s3-servers");
    let mut folders: Vec<PathBuf> = env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect();
    folders.push(prefix.join("bin"));
    let has = |program: &str| folders.iter().any(|folder| folder.join(program).is_file());
    // Two suites may run at the same time.
    std::fs::create_dir_all(shell::target())?;
    let lock = std::fs::File::create(shell::target().join("s3-servers.lock"))?;
    lock.lock()?;
    if !S3_SERVERS.iter().all(|(program, _)| has(program)) {
        if !has("micromamba") {
            return Err(Failure(
                "the S3 servers minio and garage are not on PATH. Put them there, or install micromamba, \
                 which then fetches them from conda-forge"
                    .to_owned(),
            ));
        }
        let mut install =
            shell::command("micromamba", &["create", "--yes", "--quiet", "--override-channels"]);
        install.args(["--channel", "conda-forge", "--prefix"]).arg(&prefix);
        shell::run("install the S3 servers", install.args(S3_SERVERS.map(|(_, package)| package)))?;
    }
    Ok(env::join_paths(folders)?)
}
