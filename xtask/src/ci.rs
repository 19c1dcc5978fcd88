//! `cargo xtask ci`: the `check` section of `.ci/run`. The fastest checks run first.

use crate::shell::{self, cargo, run};
use crate::{Command, Failure, dependencies, tidy};

pub const COMMAND: Command =
    Command { name: "ci", about: "format, tidy, dependencies, lints, tests, short simulations", run: ci };

/// Seeds per simulator: enough to hit each kind of fault many times, in about half a minute.
const SIMULATIONS: [(&str, &str); 2] = [("raft-sim", "5000"), ("member-sim", "40")];

fn ci(_: &[String]) -> Result<(), Failure> {
    run("format", &mut cargo(&["fmt", "--all", "--", "--check"]))?;
    println!("== tidy");
    tidy::check()?;
    println!("== dependencies");
    dependencies::check()?;
    let clippy = ["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"];
    run("clippy", &mut cargo(&clippy))?;
    run("tests", &mut cargo(&["test", "--workspace", "--locked"]))?;
    for (package, seeds) in SIMULATIONS {
        run("simulation", shell::simulator(package)?.args(["--seeds", seeds]))?;
    }
    Ok(())
}
