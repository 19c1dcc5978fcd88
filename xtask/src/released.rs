//! `cargo xtask released`: tests that nothing has broken since each released version.
//!
//! Builds the released commits from git's history, and checks for each:
//!
//! | promise | check |
//! |---|---|
//! | its commands and flags exist, with their defaults | here, from the programs' help |
//! | its output, metrics and routes are still there; its files open whole; it exits on the marker of a repair | `testing/released` |
//! | a cluster rolls from it to the new build and back, under load | `testing/chaos` |

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::shell::{self, command};
use crate::{Command, Failure, help, programs, upstream};

pub const COMMAND: Command = Command {
    name: "released",
    about: "what worked with a released version still works [--newest] [--ours DIR] [--build-only]",
    run: released,
};

/// The released commits, oldest first.
const COMMITS: [&str; 2] = ["ad69959", "6675198"];

fn released(arguments: &[String]) -> Result<(), Failure> {
    let (mut commits, mut ours, mut builds_only) = (&COMMITS[..], None, false);
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--newest" => commits = &COMMITS[COMMITS.len() - 1..],
            "--build-only" => builds_only = true,
            "--ours" if arguments.len() > 0 => {
                ours = arguments.next().map(std::path::absolute).transpose()?
            }
            _ => return Err(Failure("the options are --newest, --ours DIR and --build-only".to_owned())),
        }
    }
    if builds_only {
        return commits.iter().try_for_each(|commit| build(commit).map(drop));
    }
    let (ours, go) = (ours.map_or_else(shell::ours, Ok)?, upstream::built("etcd-3.7")?);
    for commit in commits {
        let old = build(commit)?;
        compare_help(commit, &old, &ours)?;
        shell::run(
            &format!("{commit}: output and files"),
            shell::harness("released")?.args([&old, &ours, &go]),
        )?;
        let mut roll = shell::harness("chaos")?;
        roll.args(["--roll", "released,ours,released", "--members", "3", "--seed", "1"]);
        roll.arg("--released").arg(old.join("etcd")).arg("--ours").arg(ours.join("etcd"));
        shell::run(
            &format!("{commit}: roll"),
            roll.arg("--out").arg(shell::target().join("chaos").join(commit)),
        )?;
    }
    Ok(())
}

/// Builds a commit's programs unless they are there, and returns their folder. A debug build is quicker to make than a
/// release build, and behaves the same.
fn build(commit: &str) -> Result<PathBuf, Failure> {
    let folder = shell::target().join("released").join(commit);
    if folder.exists() {
        return Ok(folder);
    }
    let (source, archive) = (folder.with_extension("source"), folder.with_extension("tar"));
    fs::create_dir_all(&source)?;
    shell::output(command("git", &["archive", commit, "--output"]).arg(&archive)).map_err(
        |Failure(text)| {
            Failure(format!("{text}A shallow clone lacks the released commits: run `git fetch --unshallow`."))
        },
    )?;
    shell::output(command("tar", &["--extract", "--file"]).arg(&archive).arg("--directory").arg(&source))?;
    let mut cargo = shell::cargo(&["build", "--locked", "--target-dir", "target"]);
    cargo.envs([("CARGO_PROFILE_DEV_DEBUG", "false"), ("CARGO_INCREMENTAL", "0")]).current_dir(&source);
    shell::run(&format!("build {commit}"), cargo.args(programs::NAMES.map(|name| format!("--bin={name}"))))?;
    // The folder appears complete or not at all.
    let programs = source.join("programs");
    fs::create_dir_all(&programs)?;
    for name in programs::NAMES {
        fs::copy(source.join("target/debug").join(name), programs.join(name))?;
    }
    fs::rename(programs, &folder)?;
    fs::remove_file(archive)?;
    fs::remove_dir_all(source)?;
    Ok(folder)
}

fn compare_help(commit: &str, old: &Path, ours: &Path) -> Result<(), Failure> {
    for program in programs::NAMES {
        let before = interface(&help::topics(old, program)?);
        let lost: Vec<String> =
            before.difference(&interface(&help::topics(ours, program)?)).cloned().collect();
        if !lost.is_empty() {
            return Err(Failure(format!(
                "{commit} has these, and the new build does not:\n{}",
                lost.join("\n")
            )));
        }
        println!("{commit}: {program} still has all {} commands and flags", before.len());
    }
    Ok(())
}

/// Returns a line for each command, and for each flag with its short name, type and default.
fn interface(topics: &[help::Topic]) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for topic in topics {
        lines.insert(topic.name.clone());
        for flag in &topic.flags {
            let default = flag.text.rfind("(default ").map_or("", |start| &flag.text[start..]);
            lines.insert(format!("{} {} {default}", topic.name, flag.head).trim_end().to_owned());
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_s_default_is_part_of_the_interface_and_its_description_is_not() {
        let with_text = |text: &str| {
            let flag =
                help::Flag { group: String::new(), head: "--ttl int".to_owned(), text: text.to_owned() };
            interface(&[help::Topic {
                name: "etcdctl lock".to_owned(),
                flags: vec![flag],
                ..help::Topic::default()
            }])
        };
        assert_eq!(with_text("timeout (default 10)"), with_text("time to live (default 10)"));
        assert_ne!(with_text("timeout (default 10)"), with_text("timeout (default 20)"));
    }
}
