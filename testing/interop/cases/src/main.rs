//! Runs the same invocations with etcd's own command line tools and with ours, and compares stdout, stderr and
//! exit code.
//!
//! | suite | cases | subject |
//! |---|---|---|
//! | etcdctl | `testing/interop/etcdctl` | etcdctl against one member |
//! | etcdctl-cluster | `testing/interop/etcdctl-cluster` | etcdctl against three members; membership changes |
//! | etcdutl | `testing/interop/etcdutl` | etcdutl on the files of both servers; starts from its output |
//! | terminal | `testing/interop/terminal` | every command of our tools on a pseudo-terminal, compared with its piped output |
//! | shells | `src/shells` | our tools in real shells: completion in bash, zsh and fish, snapshots through pipes, and the hints after mistakes |
//! | top | `src/top` | `etcdctl top` and `etcdutl top` on both servers: tables, the live screen, proxies, permissions and faults |
//!
//! All runs use the same history and addresses, so cluster ids, member ids, revisions and terms are equal
//! too. Durations and time-based ids are masked, and a case can request further masks.

mod additions;
mod case;
mod cluster;
mod end;
mod etcdctl;
mod etcdutl;
mod http_proxy;
mod mask;
mod pty;
mod run;
mod shells;
mod terminal;
mod top;
mod transcript;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use case::Step;
use clap::Parser;
use clap::builder::{PathBufValueParser, TypedValueParser};
use support::failure::{During, Failure, Outcome, fail};
use support::member::Programs;
use support::program;
use transcript::Tally;

#[derive(Parser)]
#[command(args_override_self = true)]
pub struct Options {
    /// Folder with the programs of `cargo xtask upstream`
    #[arg(long = "upstream", value_parser = PathBufValueParser::new().map(|upstream| Programs::in_folder(upstream.join("etcd-3.7"))))]
    pub theirs: Programs,
    /// Folder with our programs
    #[arg(long, value_parser = PathBufValueParser::new().map(Programs::in_folder))]
    pub ours: Programs,
    /// Compare only the invocations that contain this text
    #[arg(long)]
    pub only: Option<String>,
    /// Make the suite `top` save a picture of the screen to this SVG file, and run no checks
    #[arg(long)]
    pub picture: Option<PathBuf>,
    /// The suites to run (default: all)
    suites: Vec<String>,
}

impl Options {
    fn is_chosen(&self, case: &case::Case) -> bool {
        self.only.as_ref().is_none_or(|only| case.words.join(" ").contains(only.as_str()))
    }
}

type Suite = (&'static str, fn(&Options) -> Outcome<Tally>);

const SUITES: [Suite; 6] = [
    ("etcdctl", etcdctl::run),
    ("etcdctl-cluster", etcdctl::run_cluster),
    ("etcdutl", etcdutl::run),
    ("terminal", terminal::run),
    ("shells", shells::run),
    ("top", top::run),
];

fn main() -> ExitCode {
    program::exit_code("interop-cases", run_suites(&Options::parse()))
}

fn run_suites(options: &Options) -> Outcome {
    end::allow_interrupts().during("handle SIGINT")?;
    program::run_suites(&SUITES, &options.suites, |suite| {
        let Tally { compared, differing } = suite(options)?;
        let summary = format!("{compared} compared, {differing} differ");
        if differing > 0 || (compared == 0 && options.only.is_none()) { fail(summary) } else { Ok(summary) }
    })
}

/// Reads all case files in a folder of `testing/interop`, sorted by name.
fn cases(folder: &str) -> Outcome<Vec<Step>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder);
    let entries = std::fs::read_dir(&folder).during(folder.display())?;
    let mut files: Vec<PathBuf> = entries.filter_map(Result::ok).map(|entry| entry.path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    files.sort();
    let mut steps = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(&file).during(file.display())?;
        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        steps.extend(case::parse(&name, &text).map_err(Failure)?);
    }
    Ok(steps)
}

/// Returns the steps that are invocations.
fn invocations<'a>(steps: &'a [Step]) -> Vec<&'a case::Case> {
    let invocation = |step: &'a Step| match step {
        Step::Invoke(case) => Some(case),
        Step::Act { .. } => None,
    };
    steps.iter().filter_map(invocation).collect()
}
