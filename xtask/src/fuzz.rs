//! `cargo xtask fuzz`: feeds mutated input to every decoder; see `testing/fuzz`.

use crate::shell::{self, cargo};
use crate::{Command, Failure};

pub const COMMAND: Command = Command {
    name: "fuzz",
    about: "feed mutated input to every decoder [--seconds N] [--target T] [--seed S] [--write-seeds DIR] [--unoptimised]",
    run: fuzz,
};

fn fuzz(arguments: &[String]) -> Result<(), Failure> {
    if arguments.iter().any(|argument| argument == "--unoptimised") {
        let rest = arguments.iter().filter(|argument| *argument != "--unoptimised");
        return shell::run("fuzz", shell::harness("fuzz")?.args(["--slow-seconds", "20"]).args(rest));
    }
    // Our crates are optimised, to try more inputs. The libraries are those that were built for the tests.
    let profile = ["--config=profile.dev.opt-level=1", r#"--config=profile.dev.package."*".opt-level=0"#];
    shell::run(
        "build fuzz",
        cargo(&["build", "--quiet", "--locked", "--workspace", "--bin=fuzz"]).args(profile),
    )?;
    shell::run(
        "fuzz",
        shell::command(&shell::target().join("debug/fuzz").to_string_lossy(), &[]).args(arguments),
    )
}
