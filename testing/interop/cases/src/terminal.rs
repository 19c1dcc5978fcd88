//! Runs every command of our tools with pipes and on a pseudo-terminal. Output and exit codes must be equal.
//!
//! The list of commands comes from the tools' help, so a new command fails the suite until it has a case.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use support::failure::{During, Outcome, fail};
use support::member::{Member, Url, WAIT};
use support::{cluster, ensure};
use tempfile::TempDir;

use crate::case::{Case, Step};
use crate::cluster::{free_urls, plan};
use crate::etcdctl::Pass;
use crate::run::{Runner, Streams};
use crate::transcript::{Run, Tally, Transcript, compare};
use crate::{Options, cases, etcdutl, invocations};

/// Saved by the cases of etcdctl, and read by those of etcdutl.
const SNAPSHOT: &str = "snapshot.db";
/// The folder of the archive that the cases of etcdutl read.
const ARCHIVE: &str = "backups";
/// An object of Kubernetes, because `archive get` escapes any other value on a terminal.
const OBJECT_KEY: &str = "/registry/example.com/widgets/a";

pub fn run(options: &Options) -> Outcome<Tally> {
    let ours = &options.ours;
    let (urls, dead) = (free_urls(2)?, Url::free()?);
    let mut snapshot = Vec::new();
    let mut total = compare_streams(options, "etcdctl", &ours.etcdctl, |steps, streams, folder| {
        let mut pass = Pass::start(plan(ours, ours, &urls, folder.path())?, ours, 1, dead, folder)?;
        pass.runner.streams = streams;
        let transcripts = pass.run(steps)?;
        snapshot = std::fs::read(folder.path().join(SNAPSHOT)).during(SNAPSHOT)?;
        Ok(transcripts)
    })?;
    let source = TempDir::new()?;
    let timeline = write_archive(&mut plan(ours, ours, &urls, source.path())?[0], source.path())?;
    total += compare_streams(options, "etcdutl", &ours.etcdutl, |steps, streams, folder| {
        std::fs::write(folder.path().join(SNAPSHOT), &snapshot)?;
        let copy =
            Command::new("cp").arg("-r").arg(source.path().join(ARCHIVE)).arg(folder.path()).status()?;
        ensure!(copy.success(), "cp failed to copy the archive");
        let mut runner = Runner::new(&ours.etcdutl, folder.path(), etcdutl::logs);
        runner.env("ETCD_ARCHIVE_DIR", ARCHIVE);
        runner.name("OBJECT", OBJECT_KEY);
        runner.name("TIMELINE", &timeline);
        runner.streams = streams;
        invocations(steps).into_iter().map(|case| runner.run(case)).collect()
    })?;
    Ok(total)
}

/// Runs `member` until its archive in `folder` holds two versions of [`OBJECT_KEY`]. Returns the timeline.
fn write_archive(member: &mut Member, folder: &Path) -> Outcome<String> {
    let dir = folder.join(ARCHIVE);
    member.variable("ETCD_ARCHIVE_DIR", &dir).variable("ETCD_ARCHIVE", "1s");
    cluster::start(std::slice::from_mut(member))?;
    let wait_for = |revision: u64| {
        WAIT.until_ok(|| {
            let mut ls = Command::new(&member.programs.etcdutl);
            let output = ls.args(["archive", "ls", "-w", "json", "--archive-dir"]).arg(&dir).output()?;
            let timeline = &serde_json::from_slice::<Value>(&output.stdout)?["timelines"][0];
            ensure!(timeline["spans"][0]["lastRevision"] == revision, "the archive holds {timeline}");
            Ok(timeline["timeline"].as_str().unwrap_or_default().to_owned())
        })
    };
    let object = |size: u32| {
        json!({ "apiVersion": "example.com/v1", "kind": "Widget", "metadata": { "name": "a" }, "size": size })
            .to_string()
    };
    member.etcdctl_until_ok(&["put", OBJECT_KEY, &object(1)])?;
    wait_for(2)?;
    member.etcdctl(&["put", OBJECT_KEY, &object(2)])?;
    let timeline = wait_for(3)?;
    member.terminate()?;
    Ok(timeline)
}

fn compare_streams(
    options: &Options,
    tool: &str,
    program: &Path,
    mut pass: impl FnMut(&[Step], Streams, &TempDir) -> Outcome<Vec<Transcript>>,
) -> Outcome<Tally> {
    let steps = cases(&format!("terminal/{tool}"))?;
    let mut run = |title: &str, streams| -> Outcome<Run> {
        let folder = TempDir::new()?;
        let transcripts = pass(&steps, streams, &folder).during(format!("{tool} {title}"))?;
        Ok(Run { title: title.to_owned(), transcripts })
    };
    let (cases, piped) = (invocations(&steps), run("with pipes", Streams::Pipes)?);
    for command in commands(program, Vec::new())? {
        if !cases.iter().zip(&piped.transcripts).any(|(case, result)| covers(case, result, &command)) {
            return fail(format!("no case runs `{tool} {}` successfully", command.join(" ")));
        }
    }
    Ok(compare(
        tool,
        &cases,
        |case| options.is_chosen(case),
        &piped,
        &run("on a terminal", Streams::Terminal)?,
    ))
}

fn covers(case: &Case, result: &Transcript, command: &[String]) -> bool {
    let asks_for_help = case.words.iter().any(|word| word == "-h" || word == "--help");
    let was_signalled = case.end.is_some() && result.code > 128;
    let is_compared = case.compared && !case.code_only && !case.fails;
    case.words.starts_with(command) && is_compared && !asks_for_help && (result.code == 0 || was_signalled)
}

/// Returns all commands at or below `path` that have no subcommands.
fn commands(program: &Path, path: Vec<String>) -> Outcome<Vec<Vec<String>>> {
    let output = Command::new(program).args(&path).arg("--help").output()?;
    let help = String::from_utf8_lossy(&output.stdout);
    if !path.is_empty() && !help.contains(&format!("{} [command]\n", path.join(" "))) {
        return Ok(vec![path]);
    }
    let sections = help.split("\n\n").filter_map(|section| section.split_once('\n'));
    let lists =
        sections.filter(|(title, _)| title.trim_end_matches(':').to_lowercase().ends_with(" commands"));
    let mut found = Vec::new();
    for name in lists.flat_map(|(_, list)| list.lines()).filter_map(|line| line.split_whitespace().next()) {
        found.extend(commands(program, [&path[..], &[name.to_owned()]].concat())?);
    }
    if found.is_empty() { fail(format!("no commands found in this help:\n{help}")) } else { Ok(found) }
}
