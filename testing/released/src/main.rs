//! Compares the new build with a released one. `cargo xtask released` builds both and runs this program:
//!
//!     released RELEASED-DIR NEW-DIR GO-DIR
//!
//! Each folder holds `etcd`, `etcdctl` and `etcdutl`.

mod files;
mod marker;
mod output;
mod settings;

use std::path::Path;
use std::process::{ExitCode, Output};

use support::failure::Outcome;
use support::member::{Member, Programs};

struct Builds {
    released: Programs,
    new: Programs,
    go: Programs,
}

/// Works in the given empty folder, and returns a summary.
type Check = fn(&Builds, &Path) -> Outcome<String>;

const CHECKS: [(&str, Check); 4] = [
    ("settings", settings::check),
    ("output", output::check),
    ("files", files::check),
    ("marker", marker::check),
];

fn main() -> ExitCode {
    let folders: Vec<Programs> = std::env::args().skip(1).map(Programs::in_folder).collect();
    let Ok([released, new, go]) = <[Programs; 3]>::try_from(folders) else {
        eprintln!("usage: released RELEASED-DIR NEW-DIR GO-DIR");
        return ExitCode::from(2);
    };
    let builds = Builds { released, new, go };
    let run = |check: Check| check(&builds, tempfile::tempdir()?.path());
    let mut code = ExitCode::SUCCESS;
    for (name, check) in CHECKS {
        match run(check) {
            Ok(summary) => println!("{name}: {summary}"),
            Err(error) => {
                println!("{name}: FAILED\n{error}");
                code = ExitCode::FAILURE;
            }
        }
    }
    code
}

/// Runs a line of shell in the member's folder, with its tools and its URLs in `$CLIENT` and `$PEER`.
fn shell(member: &Member, line: &str) -> Outcome<Output> {
    let tools = r#"etcdctl() { "$CTL" "$@"; }; etcdutl() { "$UTL" "$@"; }"#;
    let mut shell = member.command_of(Path::new("sh"));
    shell.env("CTL", &member.programs.etcdctl).env("UTL", &member.programs.etcdutl);
    shell.env("CLIENT", member.client_url.to_string()).env("PEER", member.peer_url.to_string());
    shell.env("ETCDCTL_ENDPOINTS", member.client_url.to_string());
    shell.envs([("ETCDCTL_COMMAND_TIMEOUT", "60s"), ("ETCDCTL_DIAL_TIMEOUT", "60s")]);
    Ok(shell.args(["-ec", &format!("{tools}\n{line}")]).output()?)
}
