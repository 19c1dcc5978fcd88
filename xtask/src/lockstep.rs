//! `cargo xtask lockstep`: feeds the same random events to our raft core and to Go's; see
//! `testing/interop/lockstep`.
//!
//! Needs Go. Builds the Go side into `.upstream/lockstep` and ours with the profile `sim`, and passes on all
//! arguments.

use crate::shell::{self, root};
use crate::{Command, Failure, upstream};

pub const COMMAND: Command = Command {
    name: "lockstep",
    about: "our raft core and Go's must do the same, step by step [--steps N] [--seed S]",
    run: lockstep,
};

fn lockstep(arguments: &[String]) -> Result<(), Failure> {
    build_peer()?;
    let mut run = shell::simulator("lockstep")?;
    run.arg("--peer").arg(upstream::folder("lockstep").join("lockstep")).args(arguments);
    shell::run("lockstep", &mut run)
}

/// Builds the Go side on every run; Go's build cache skips unchanged code.
fn build_peer() -> Result<(), Failure> {
    let target = upstream::folder("lockstep");
    std::fs::create_dir_all(&target)?;
    let mut go = shell::command("go", &["build", "-trimpath", "-buildvcs=false", "-o"]);
    go.arg(target.join("lockstep")).arg(".");
    go.current_dir(root().join("testing").join("interop").join("lockstep"));
    let user_flags = std::env::var("GOFLAGS").unwrap_or_default();
    go.env("GOFLAGS", format!("{user_flags} -mod=readonly").trim());
    go.env("GOTOOLCHAIN", "local").env("CGO_ENABLED", "0");
    shell::run("build the Go side", &mut go)
}
