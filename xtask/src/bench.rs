//! `cargo xtask bench`: measures Go's etcd and ours under the same load, using `testing/bench`.
//!
//! Needs `cargo xtask upstream etcd-3.7`. Passes on all arguments except `--upstream`. Measures the programs of a release,
//! unless `--ours` is given. `--smoke` and `--check` time nothing, so they use the debug build of `bench` and no profile.

use crate::programs::Source;
use crate::shell::{self, root};
use crate::{Command, Failure, archive, programs};

pub const COMMAND: Command = Command {
    name: "bench",
    about: "Go's etcd and ours under the same load [--rows NAMES] [--tls] [--save] [--check] [--upstream DIR] [--ours PATH] [--help]",
    run: bench,
};

fn bench(arguments: &[String]) -> Result<(), Failure> {
    let mut upstream = root().join(".upstream");
    let mut rest = Vec::new();
    let mut all = arguments.iter();
    while let Some(argument) = all.next() {
        if argument == "--upstream" {
            let folder = all.next().ok_or_else(|| Failure("--upstream: no folder".to_owned()))?;
            upstream = std::env::current_dir()?.join(folder);
        } else {
            rest.push(argument.clone());
        }
    }
    let given = |flag: &str| rest.iter().any(|argument| argument == flag);
    if given("--check") {
        return shell::run("check", shell::harness("bench")?.args(&rest));
    }
    let mut paths = Vec::new();
    if !given("--go") {
        paths.extend(["--go".to_owned(), upstream.join("etcd-3.7").join("etcd").display().to_string()]);
    }
    if !given("--ours") && !given("--help") {
        let source = if given("--smoke") { Source::NoProfile } else { Source::NewProfile };
        let etcd = source.programs()?.join("etcd");
        paths.extend(["--ours".to_owned(), etcd.display().to_string()]);
    }
    if !given("--dir") {
        // The temporary directory may be in memory, where no start is cold.
        paths.extend(["--dir".to_owned(), shell::target().display().to_string()]);
    }
    let mut run = if given("--smoke") { shell::harness("bench")? } else { optimised()? };
    run.args(&paths).args(&rest);
    if rest.iter().flat_map(|argument| argument.split(',')).any(|row| ["archive", "all"].contains(&row)) {
        run.env("PATH", archive::path_with_s3_servers()?);
    }
    // Relative paths in the arguments refer to the user's working directory.
    run.current_dir(std::env::current_dir()?);
    shell::run("bench", &mut run)
}

/// Returns a command that builds and runs the release build of `testing/bench`.
pub fn optimised() -> Result<std::process::Command, Failure> {
    programs::cargo(&["run", "--quiet", "--release", "--locked", "--package", "bench", "--"])
}
