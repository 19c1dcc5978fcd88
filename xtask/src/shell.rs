//! Runs other programs, and prints each step with its duration.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use crate::Failure;
use crate::programs::Source;

/// Returns the root of the source tree.
pub fn root() -> PathBuf {
    let here = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    here.parent().map(PathBuf::from).unwrap_or(here)
}

/// Returns cargo's target directory.
pub fn target() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// Returns whether `made` exists and was modified after `source`.
pub fn is_newer(made: &Path, source: &Path) -> bool {
    let modified = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
    modified(made) > modified(source)
}

/// Builds our programs for a suite, and returns their folder.
pub fn ours() -> Result<PathBuf, Failure> {
    Source::NoProfile.programs()
}

/// Builds a program of `testing`. With `--workspace` it shares the libraries that were built for the tests.
pub fn harness(name: &str) -> Result<Command, Failure> {
    run(
        &format!("build {name}"),
        &mut cargo(&["build", "--quiet", "--locked", "--workspace", "--bin", name]),
    )?;
    Ok(command(&target().join("debug").join(name).to_string_lossy(), &[]))
}

/// Builds one of the simulators with the profile `sim`.
pub fn simulator(name: &str) -> Result<Command, Failure> {
    let mut build = cargo(&["build", "--locked", "--profile", "sim", "--bin", name]);
    // All are selected each time, so that they share their libraries.
    build.args(["--package=raft-sim", "--package=member-sim", "--package=lockstep"]);
    run(&format!("build {name}"), &mut build)?;
    Ok(command(&target().join("sim").join(name).to_string_lossy(), &[]))
}

/// Returns a command that runs in the root of the source tree.
pub fn command(program: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(root());
    command
}

/// Returns a command for the same cargo that started xtask.
pub fn cargo(arguments: &[&str]) -> Command {
    let mut cargo = command(&std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned()), arguments);
    // These describe xtask's own package. ring's build script watches them, so passing them on would rebuild
    // half the workspace after every plain `cargo` command.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }
    cargo
}

/// Prints a heading and runs the command. Fails if the command fails.
pub fn run(title: &str, command: &mut Command) -> Result<(), Failure> {
    println!("== {title}");
    let started = Instant::now();
    let program = command.get_program().to_string_lossy().into_owned();
    let status = command.status().map_err(|error| Failure(format!("start {program}: {error}")))?;
    if !status.success() {
        return Err(Failure(format!("{title}: {program} ended with {status}")));
    }
    println!("== {title}: done in {:.1} s", started.elapsed().as_secs_f64());
    Ok(())
}

/// Runs programs concurrently, and prefixes each line of output with its program's title.
pub fn run_together(programs: Vec<(&str, Command)>) -> Vec<Result<(), Failure>> {
    std::thread::scope(|scope| {
        let runs: Vec<_> = programs
            .into_iter()
            .map(|(title, mut command)| scope.spawn(move || run_labelled(title, &mut command)))
            .collect();
        let ended = |run: std::thread::ScopedJoinHandle<'_, _>| {
            run.join().unwrap_or_else(|_| Err(Failure("a thread of xtask panicked".to_owned())))
        };
        runs.into_iter().map(ended).collect()
    })
}

fn run_labelled(title: &str, command: &mut Command) -> Result<(), Failure> {
    let (output, input) = std::io::pipe()?;
    command.stdout(input.try_clone()?).stderr(input);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // Read to the end, even past invalid UTF-8: a closed pipe would kill the program.
            for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
                println!("{title}: {}", String::from_utf8_lossy(&line));
            }
        });
        let outcome = run(title, command);
        // Close our copies of the write end, or the reader would never see the end of the pipe.
        command.stdout(Stdio::null()).stderr(Stdio::null());
        outcome
    })
}

/// Returns a program's standard output. Fails if the program fails.
pub fn output(command: &mut Command) -> Result<String, Failure> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().map_err(|error| Failure(format!("start {program}: {error}")))?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(Failure(format!("{program} ended with {}: {text}", output.status)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
