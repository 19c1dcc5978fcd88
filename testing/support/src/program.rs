//! What the `main` functions of the test programs share.

use std::fmt::Display;
use std::process::ExitCode;
use std::time::Instant;

use crate::failure::{Outcome, fail};

/// Returns the exit code for `outcome`. Prints an error after the name of the program.
pub fn exit_code(program: &str, outcome: Result<(), impl Display>) -> ExitCode {
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    eprintln!("{program}: {error}");
    ExitCode::FAILURE
}

/// Returns the entries of `all` that `names` lists, or every entry if `names` is empty. Fails on an unknown name.
pub fn select<'a, T: Copy>(all: &[(&'a str, T)], names: &[String]) -> Outcome<Vec<(&'a str, T)>> {
    let known: Vec<&str> = all.iter().map(|(name, _)| *name).collect();
    if let Some(unknown) = names.iter().find(|name| !known.contains(&name.as_str())) {
        return fail(format!("{unknown:?} is not one of {}", known.join(", ")));
    }
    Ok(all
        .iter()
        .copied()
        .filter(|(name, _)| names.is_empty() || names.iter().any(|it| it == name))
        .collect())
}

/// Runs the suites that [`select`] returns, also after a failure, and prints the summary or the error of each.
pub fn run_suites<T: Copy, S: Display, E: Display>(
    all: &[(&str, T)],
    names: &[String],
    mut run: impl FnMut(T) -> Result<S, E>,
) -> Outcome {
    let mut failed = Vec::new();
    for (name, suite) in select(all, names)? {
        println!("== {name}");
        let started = Instant::now();
        let outcome = run(suite);
        let seconds = started.elapsed().as_secs_f64();
        match outcome {
            Ok(summary) => println!("== {name}: {summary}, {seconds:.1} s"),
            Err(error) => {
                println!("== {name}: FAILED after {seconds:.1} s: {error}");
                failed.push(name);
            }
        }
    }
    if failed.is_empty() { Ok(()) } else { fail(format!("failed: {}", failed.join(", "))) }
}
