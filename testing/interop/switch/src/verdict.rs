//! Runs the check for the first member, and verifies its report and that it has written nothing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::SystemTime;

use serde_json::Value;
use support::failure::{During, Outcome, fail};

use crate::cluster::{Cluster, WAIT};
use crate::scenarios::{Expected, SECRET};

pub fn check(cluster: &Cluster<'_>) -> Outcome {
    let output = run_without_writes(cluster)?;
    let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    let report: Value = serde_json::from_str(&text).during(&text)?;
    let findings = report["findings"].as_array().into_iter().flatten();
    let mut failures = findings.filter(|it| it["status"] == "fail").filter_map(|it| it["message"].as_str());
    let (is_ready, has_reason) = match cluster.scenario.expected {
        Expected::Ready(part) => (true, text.contains(part)),
        Expected::Refused { finding, .. } => (false, failures.any(|message| message.contains(finding))),
    };
    let has_verdict = report["ready"] == is_ready && output.status.code() == Some(i32::from(!is_ready));
    if has_verdict && has_reason && !text.contains(SECRET) {
        return Ok(());
    }
    fail(format!("unexpected report, with {}: {report:#}", output.status))
}

/// Repeats the check until no file changes during it; etcd itself writes for a while after a start. Any proposal
/// would change the write-ahead logs. Files outside the members' stores must never change.
fn run_without_writes(cluster: &Cluster<'_>) -> Outcome<Output> {
    let member = &cluster.members[0];
    let mut command = member.command_of(&cluster.builds.ours.etcdctl);
    command.args(["check", "switch", "-w=json", "--command-timeout=10s"]);
    command.args(cluster.scenario.options.split_whitespace());
    match &cluster.starts[0].source {
        Some((option, file)) => command.arg(option).arg(file),
        None => command.args(["--endpoints", &member.client_url.to_string()]),
    };
    WAIT.until("a check that writes nothing", || {
        let before = files(cluster.dir.path())?;
        let output = command.output()?;
        let after = files(cluster.dir.path())?;
        let mut changed =
            before.keys().chain(after.keys()).filter(|path| before.get(*path) != after.get(*path));
        match changed.find(|path| path.iter().all(|part| part != "member")) {
            Some(path) => fail(format!("the check changed {}", path.display())),
            None => Ok((before == after).then_some(output)),
        }
    })
}

/// Returns the modification times of all files and directories, except the members' logs.
fn files(dir: &Path) -> Outcome<BTreeMap<PathBuf, Option<SystemTime>>> {
    let mut found = BTreeMap::new();
    for entry in dir.read_dir()? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
        }
        if path.extension().is_none_or(|extension| extension != "log") {
            found.insert(path.clone(), path.metadata().and_then(|it| it.modified()).ok());
        }
    }
    Ok(found)
}
