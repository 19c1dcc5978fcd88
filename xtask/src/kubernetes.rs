//! `cargo xtask kubernetes`: runs a real control plane on Go's etcd and on ours, using `testing/kubernetes`.
//!
//! Needs `cargo xtask upstream kubernetes etcd-3.7`. Passes on all arguments (see `--help`). Builds our programs
//! unless `--etcd` is given.

use std::path::PathBuf;

use crate::programs::Source;
use crate::shell::{self, root};
use crate::{Command, Failure};

pub const COMMAND: Command = Command {
    name: "kubernetes",
    about: "a real control plane on Go's etcd and on ours must do the same [--ha [--quick|--short] [--part NAME]…] [--fill-store [--short]] [--objects] [--undelete] [--page [--screenshot FILE]] [--measure [--short|--save]] [--next] [--no-encryption] [--matrix] [--upstream DIR] [--etcd PATH --etcdctl PATH] [--reference]",
    run: kubernetes,
};

fn kubernetes(arguments: &[String]) -> Result<(), Failure> {
    let given = |flag: &str| arguments.iter().any(|argument| argument == flag);
    let target = shell::target();
    // Separate folders, so that one kind of run does not delete the output of the other.
    let out = if given("--ha") {
        "ha"
    } else if given("--fill-store") {
        "fill-store"
    } else if given("--objects") {
        "objects"
    } else if given("--undelete") {
        "undelete"
    } else if given("--measure") {
        "measure"
    } else if given("--page") {
        "page"
    } else {
        "run"
    };
    if ["run", "page"].contains(&out) && !given("--help") {
        crate::ui::install()?;
    }
    let mut all: Vec<String> = arguments.to_vec();
    let mut default = |flag: &str, path: PathBuf| {
        if !given(flag) {
            all.extend([flag.to_owned(), path.display().to_string()]);
        }
    };
    default("--upstream", root().join(".upstream"));
    default("--out", target.join("kubernetes").join(out));
    if !(given("--reference") || given("--help") || (given("--etcd") && given("--etcdctl"))) {
        // Figures are those of the programs of a release.
        let ours = if given("--save") { Source::NewProfile.programs()? } else { shell::ours()? };
        default("--etcd", ours.join("etcd"));
        default("--etcdctl", ours.join("etcdctl"));
        if given("--undelete") {
            default("--etcdutl", ours.join("etcdutl"));
        }
    }
    let mut run = shell::harness("kubernetes")?;
    run.args(&all);
    // Relative paths in the arguments refer to the user's working directory.
    run.current_dir(std::env::current_dir()?);
    shell::run("kubernetes", &mut run)
}
