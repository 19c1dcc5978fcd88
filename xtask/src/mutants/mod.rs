//! `cargo xtask mutants`: plants one bug at a time, and expects a simulator or a test to find it.
//! This shows that their passing means something.
//!
//! Each mutant is built from a copy of the sources under `target/mutants`; the tree itself is not touched.

mod raft;
mod repair;
mod sickness;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Instant;

use crate::shell::{cargo, root};
use crate::{Command, Failure};

pub const COMMAND: Command = Command {
    name: "mutants",
    about: "breaks a rule on purpose; a simulator or test must see it [NAME...]",
    run: mutants,
};

/// The parts of the workspace that are copied to build a mutant.
const SOURCES: [&str; 6] = ["Cargo.toml", "Cargo.lock", "clippy.toml", "crates", "testing", "xtask"];

/// One deliberate fault.
struct Mutant {
    name: &'static str,
    /// In `crates`.
    file: &'static str,
    /// The text to replace. It must occur exactly once in the file.
    from: &'static str,
    to: &'static str,
    check: Check,
}

/// The check that must fail.
#[derive(Clone, Copy)]
enum Check {
    /// `raft-sim` with these arguments.
    Simulation(&'static [&'static str]),
    /// The test `name` in the `target` of `package`.
    Test { package: &'static str, target: &'static str, name: &'static str },
}

fn all() -> impl Iterator<Item = &'static Mutant> {
    raft::MUTANTS.iter().chain(repair::MUTANTS).chain(sickness::MUTANTS)
}

fn mutants(arguments: &[String]) -> Result<(), Failure> {
    let names: Vec<&str> = all().map(|mutant| mutant.name).collect();
    if let Some(unknown) = arguments.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(Failure(format!("no mutant {unknown:?}; there are:\n  {}", names.join("\n  "))));
    }
    let copy = root().join("target").join("mutants").join("tree");
    let chosen = |mutant: &&Mutant| arguments.is_empty() || arguments.iter().any(|name| name == mutant.name);
    let mut unseen = Vec::new();
    for mutant in all().filter(chosen) {
        copy_sources(&copy)?;
        mutate(&copy, mutant)?;
        let started = Instant::now();
        let seen = match mutant.check {
            Check::Simulation(arguments) => simulate(&copy, mutant, arguments)?,
            Check::Test { package, target, name } => test(&copy, package, target, name)?,
        };
        println!(
            "{:<56} {:>5.1} s  {}",
            mutant.name,
            started.elapsed().as_secs_f64(),
            seen.as_deref().unwrap_or("NOT SEEN")
        );
        if seen.is_none() {
            unseen.push(mutant.name);
        }
    }
    if unseen.is_empty() { Ok(()) } else { Err(Failure(format!("not seen: {}", unseen.join(", ")))) }
}

fn copy_sources(copy: &Path) -> Result<(), Failure> {
    fs::create_dir_all(copy)?;
    for name in SOURCES {
        copy_newer(&root().join(name), &copy.join(name))?;
    }
    Ok(())
}

/// Copies only the files that differ, so that cargo rebuilds as little as possible.
fn copy_newer(from: &Path, to: &Path) -> Result<(), Failure> {
    if from.is_dir() {
        if from.ends_with("target") {
            return Ok(());
        }
        fs::create_dir_all(to)?;
        remove_deleted(from, to)?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            copy_newer(&entry.path(), &to.join(entry.file_name()))?;
        }
        return Ok(());
    }
    let content = fs::read(from)?;
    if !fs::read(to).is_ok_and(|there| there == content) {
        fs::write(to, content)?;
    }
    Ok(())
}

/// Removes the entries of the directory `to` that `from` no longer has. A moved module would otherwise exist
/// twice in the copy.
fn remove_deleted(from: &Path, to: &Path) -> Result<(), Failure> {
    for entry in fs::read_dir(to)? {
        let entry = entry?;
        if from.join(entry.file_name()).exists() {
            continue;
        }
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn mutate(copy: &Path, mutant: &Mutant) -> Result<(), Failure> {
    let file: PathBuf = copy.join("crates").join(mutant.file);
    let text = fs::read_to_string(&file)?;
    let count = text.matches(mutant.from).count();
    if count != 1 {
        return Err(Failure(format!("{}: its text stands {count} times in {}", mutant.name, mutant.file)));
    }
    fs::write(&file, text.replace(mutant.from, mutant.to))?;
    Ok(())
}

fn target_dir() -> PathBuf {
    root().join("target").join("mutants").join("target")
}

fn cargo_in(copy: &Path, arguments: &[&str]) -> std::process::Command {
    let mut cargo = cargo(arguments);
    cargo.current_dir(copy).env("CARGO_TARGET_DIR", target_dir());
    cargo
}

/// Runs one test, and returns its result if it fails.
fn test(copy: &Path, package: &str, target: &str, name: &str) -> Result<Option<String>, Failure> {
    let output = cargo_in(copy, &["test", "--locked", "--package", package, target, "--", "--exact", name])
        .output()?;
    let said = String::from_utf8_lossy(&output.stdout);
    if said.contains("0 passed; 1 failed") {
        return Ok(Some(format!("{name} fails")));
    }
    if said.contains("1 passed; 0 failed") {
        return Ok(None);
    }
    Err(Failure(format!("the test {name} did not run: {}", String::from_utf8_lossy(&output.stderr))))
}

/// Returns the violation that the simulator found, if any.
fn simulate(copy: &Path, mutant: &Mutant, arguments: &[&str]) -> Result<Option<String>, Failure> {
    let mut build =
        cargo_in(copy, &["build", "--quiet", "--profile", "sim", "--locked", "--package", "raft-sim"]);
    if !build.env("RUSTFLAGS", "-A unused").status()?.success() {
        return Err(Failure(format!("{} does not build", mutant.name)));
    }
    let mut sim = std::process::Command::new(target_dir().join("sim").join("raft-sim"));
    let output = sim.args(arguments).stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(None);
    }
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    let Some(at) = said.find("violated").or_else(|| said.find("panicked")) else {
        return Err(Failure(format!(
            "the simulator ended with {} but named no violation: {said}",
            output.status
        )));
    };
    let line: String = said[at..].lines().next().unwrap_or_default().chars().take(100).collect();
    let seed = said.lines().rev().find(|line| line.contains(" seed ")).unwrap_or_default().trim();
    Ok(Some(format!("{line} ({seed})")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutant_applies_to_the_sources() {
        for mutant in all() {
            let text = fs::read_to_string(root().join("crates").join(mutant.file)).unwrap();
            assert_eq!(text.matches(mutant.from).count(), 1, "{}", mutant.name);
        }
    }

    fn defines(dir: &Path, function: &str) -> bool {
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).any(|path| match path.is_dir() {
            true => defines(&path, function),
            false => fs::read_to_string(path).is_ok_and(|text| text.contains(&format!("fn {function}()"))),
        })
    }

    #[test]
    fn every_named_test_exists() {
        for mutant in all() {
            let Check::Test { package, name, .. } = mutant.check else { continue };
            let dirs = ["crates", "testing"].map(|parent| root().join(parent).join(package));
            let function = name.rsplit("::").next().unwrap();
            assert!(dirs.iter().any(|dir| dir.exists() && defines(dir, function)), "{name}");
        }
    }

    #[test]
    fn the_copy_drops_deleted_sources() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(from.path().join("new.rs"), "").unwrap();
        fs::write(to.path().join("old.rs"), "").unwrap();
        fs::create_dir_all(to.path().join("old/nested")).unwrap();
        assert!(copy_newer(from.path(), to.path()).is_ok());
        let names: Vec<_> = fs::read_dir(to.path()).unwrap().map(|it| it.unwrap().file_name()).collect();
        assert_eq!(names, ["new.rs"]);
    }

    #[test]
    fn a_mistyped_name_fails() {
        assert!(mutants(&["no leese".to_owned()]).is_err());
    }
}
