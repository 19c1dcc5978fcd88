//! `cargo xtask interop`: compares our programs with etcd's. `testing/interop` describes the suites.
//!
//! Needs the programs of `cargo xtask upstream` (or `--upstream DIR`), and Go for the suites `wal` and `bolt`.
//! The suite `tls-clients` needs Go, curl, OpenSSL and a JDK, and `switch` needs OpenSSL.
//! Builds our programs, unless `--ours` names a folder with `etcd`, `etcdctl` and `etcdutl`. Other arguments
//! select suites.

use std::path::{Path, PathBuf};

use crate::shell::{self, root};
use crate::{Command, Failure, upstream};

pub const COMMAND: Command = Command {
    name: "interop",
    about: "etcd's own programs against ours [--upstream DIR] [--ours DIR] [--seed S] [--requests N] [--rounds N] [suites…]",
    run: interop,
};

/// Suites of testing/interop/differential, in one program.
const DIFFERENTIAL: &[&str] =
    &["requests", "strange", "watches", "claims", "proxy", "gateway", "odd-input", "folders", "kills"];
/// Suites of testing/interop/cases, in one program.
const CASES: &[&str] = &["etcdctl", "etcdctl-cluster", "etcdutl", "terminal", "shells", "top"];
const OTHERS: &[&str] = &["wal", "bolt", "peer", "switch", "tls-clients"];

struct Options {
    upstream: PathBuf,
    ours: Option<PathBuf>,
    /// Options for the differential suites.
    counts: Vec<String>,
    suites: Vec<String>,
}

fn interop(arguments: &[String]) -> Result<(), Failure> {
    let options = options(arguments)?;
    let ours = match &options.ours {
        Some(ours) => ours.clone(),
        None => shell::ours()?,
    };
    let chosen = |name: &str| options.suites.is_empty() || options.suites.iter().any(|suite| suite == name);
    let mut failures = Vec::new();
    let mut note = |outcome: Result<(), Failure>| {
        if let Err(Failure(text)) = outcome {
            println!("{text}");
            failures.push(text);
        }
    };
    let scripts = [("wal", "wal: one log, both writers"), ("bolt", "bolt: one database file, both engines")];
    for (suite, title) in scripts.into_iter().filter(|(suite, _)| chosen(suite)) {
        let script = root().join("testing").join("interop").join(suite).join("run.sh");
        note(shell::run(title, &mut shell::command(&text(&script), &[])));
    }
    if chosen("tls-clients") {
        let mut run = shell::command("go", &["-C", "testing/interop/tls-clients", "run", "."]);
        run.env("GOTOOLCHAIN", "local").arg(ours.join("etcd"));
        note(shell::run("tls-clients: Go, curl, Java and OpenSSL", &mut run));
    }
    // These suites mostly wait for servers, so they run concurrently.
    let mut together = Vec::new();
    let suites: Vec<&str> = DIFFERENTIAL.iter().copied().filter(|suite| chosen(suite)).collect();
    if !suites.is_empty() {
        let mut run = shell::harness("interop-differential")?;
        run.arg("--upstream").arg(&options.upstream).arg("--ours").arg(ours.join("etcd"));
        run.args(&options.counts).args(suites);
        together.push(("differential", run));
    }
    let suites: Vec<&str> = CASES.iter().copied().filter(|suite| chosen(suite)).collect();
    if !suites.is_empty() {
        let mut run = shell::harness("interop-cases")?;
        run.arg("--upstream").arg(&options.upstream).arg("--ours").arg(&ours).args(suites);
        together.push(("command line tools", run));
    }
    if chosen("peer") {
        let mut run = shell::harness("interop-peer")?;
        run.arg("--upstream").arg(&options.upstream).arg("--ours").arg(ours.join("etcd"));
        together.push(("mixed clusters", run));
    }
    if chosen("switch") {
        let mut run = shell::harness("interop-switch")?;
        run.arg("--upstream").arg(&options.upstream).arg("--ours").arg(&ours);
        together.push(("check switch", run));
    }
    shell::run_together(together).into_iter().for_each(note);
    match failures.len() {
        0 => Ok(()),
        count => Err(Failure(format!("{count} failed:\n{}", failures.join("\n")))),
    }
}

fn options(arguments: &[String]) -> Result<Options, Failure> {
    let mut options =
        Options { upstream: root().join(".upstream"), ours: None, counts: Vec::new(), suites: Vec::new() };
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        let mut value = || rest.next().cloned().ok_or_else(|| Failure(format!("{argument} needs a value")));
        match argument.as_str() {
            "--upstream" => options.upstream = absolute(&value()?)?,
            "--ours" => options.ours = Some(absolute(&value()?)?),
            "--seed" | "--requests" | "--rounds" => options.counts.extend([argument.clone(), value()?]),
            suite if [DIFFERENTIAL, CASES, OTHERS].concat().contains(&suite) => {
                options.suites.push(suite.to_owned());
            }
            unknown => {
                let known = [OTHERS, CASES, DIFFERENTIAL].concat().join(", ");
                return Err(Failure(format!("no suite {unknown:?}; there are {known}")));
            }
        }
    }
    let etcd = options.upstream.join("etcd-3.7").join("etcd");
    if !etcd.is_file() && options.upstream == upstream::folder("") {
        return Err(Failure(
            "Go's programs are not built yet: cargo xtask upstream etcd-3.7 etcd-3.6 etcd-3.5".to_owned(),
        ));
    }
    Ok(options)
}

fn absolute(path: &str) -> Result<PathBuf, Failure> {
    Ok(std::path::absolute(path)?)
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
