//! `cargo xtask chaos`: injects faults into clusters of real processes, using `testing/chaos`.
//!
//! Builds our server unless another is named, and passes on all arguments (see `--help`). `--short` selects
//! CI's run: a fixed seed, with three and five members, and then a few damages.

use crate::shell::{self, root};
use crate::{Command, Failure};

pub const COMMAND: Command = Command {
    name: "chaos",
    about: "real clusters under faults, every answer checked [--minutes N] [--seed S] [--members 5|go,ours,go] [--roll go-3.6,ours] [--faults sick] [--quota small] [--damage N] [--etcd PATH] [--short]",
    run: chaos,
};

/// Runs a cluster of three and one of five in under four minutes, checks included.
const SHORT: [&str; 6] = ["--minutes", "3", "--seed", "1", "--quota", "default"];

/// Damages a cluster of three in about ten seconds.
const SHORT_DAMAGE: [&str; 6] = ["--damage", "3", "--seed", "1", "--members", "3"];

fn chaos(arguments: &[String]) -> Result<(), Failure> {
    let (short, rest): (Vec<String>, Vec<String>) =
        arguments.iter().cloned().partition(|word| word == "--short");
    if short.is_empty() {
        return run(&rest);
    }
    run(&[&SHORT.map(str::to_owned)[..], &rest].concat())?;
    // Other arguments may name programs that cannot repair themselves.
    if rest.is_empty() { run(&SHORT_DAMAGE.map(str::to_owned)) } else { Ok(()) }
}

fn run(arguments: &[String]) -> Result<(), Failure> {
    let given = |flag: &str| arguments.iter().any(|argument| argument == flag);
    let target = shell::target();
    let mut all = arguments.to_vec();
    let needs_program = !["--help", "--check", "--etcd"].iter().any(|flag| given(flag));
    let names = |name: &str| arguments.iter().any(|argument| argument.split(',').any(|kind| kind == name));
    let is_mixed = names("ours");
    if needs_program && !given("--ours") && (is_mixed || !given("--go")) {
        all.extend(["--ours".to_owned(), shell::ours()?.join("etcd").display().to_string()]);
    }
    for (kind, flag, build) in [("go", "--go", "etcd-3.7"), ("go-3.6", "--go-3.6", "etcd-3.6")] {
        if names(kind) && !given(flag) {
            let etcd = root().join(".upstream").join(build).join("etcd");
            all.extend([flag.to_owned(), etcd.display().to_string()]);
        }
    }
    if !given("--out") {
        all.extend(["--out".to_owned(), target.join("chaos").display().to_string()]);
    }
    let mut run = shell::harness("chaos")?;
    // Relative paths in the arguments refer to the user's working directory.
    run.args(&all).current_dir(std::env::current_dir()?);
    shell::run("chaos", &mut run)
}
