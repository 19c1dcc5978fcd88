//! `cargo xtask power`: simulates power cuts under real members, using `testing/power`. Needs root and FUSE.
//!
//! Builds our server unless `--etcd` is given, and passes on all arguments (see `--help`). `--short` selects
//! CI's run of about a minute. `--slow-member` needs `cargo xtask upstream etcd-3.7`.

use std::fs::File;
use std::os::unix::fs::MetadataExt;

use crate::shell;
use crate::{Command, Failure};

pub const COMMAND: Command = Command {
    name: "power",
    about: "power cuts on disks that lose unsynced writes [--seconds N] [--seed S] [--members 3] [--slow-member] [--etcd PATH] [--short]",
    run: power,
};

/// One member, three members, a slow member, and a run that shows that lost data is detected.
const SHORT: [&str; 4] = [
    "--seconds 20 --seed 1",
    "--seconds 30 --seed 3 --members 3",
    "--seconds 15 --seed 1 --members 3 --slow-member",
    "--seconds 60 --seed 1 --lies 1000",
];

fn power(arguments: &[String]) -> Result<(), Failure> {
    let given = |flag: &str| arguments.iter().any(|argument| argument == flag);
    let runs = if given("--short") { &SHORT[..] } else { &[""] };
    check_means()?;
    let mut all: Vec<String> = arguments.iter().filter(|argument| *argument != "--short").cloned().collect();
    if !given("--help") && !given("--etcd") {
        all.extend(["--etcd".to_owned(), shell::ours()?.join("etcd").display().to_string()]);
    }
    if !given("--out") {
        all.extend(["--out".to_owned(), shell::target().join("power").display().to_string()]);
    }
    let program = shell::harness("power")?;
    for run in runs {
        // A private mount namespace removes the FUSE mounts even if the run is killed.
        let mut command = shell::command("unshare", &["--mount", "--"]);
        command.arg(program.get_program()).args(run.split_whitespace()).args(&all);
        if (run.contains("--slow-member") || given("--slow-member")) && !given("--go") {
            command.arg("--go").arg(shell::root().join(".upstream/etcd-3.7/etcd"));
        }
        // Relative paths in the arguments refer to the user's working directory.
        command.current_dir(std::env::current_dir()?);
        shell::run(&format!("power {run}"), &mut command)?;
    }
    Ok(())
}

fn check_means() -> Result<(), Failure> {
    if std::fs::metadata("/proc/self")?.uid() != 0 {
        return Err(Failure("needs root, to mount disks of its own".to_owned()));
    }
    let device = File::options().read(true).write(true).open("/dev/fuse");
    device.map(drop).map_err(|error| Failure(format!("needs FUSE: /dev/fuse: {error}")))
}
