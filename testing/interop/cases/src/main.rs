//! Runs the same invocations with etcd's own command line tools and with ours, and compares stdout, stderr and
//! exit code.
//!
//!     interop-cases --peers DIR --ours DIR [--only TEXT] [etcdctl|etcdctl-cluster|etcdutl|terminal|shells…]
//!
//! | suite | cases | subject |
//! |---|---|---|
//! | etcdctl | `testing/interop/etcdctl` | etcdctl against one member |
//! | etcdctl-cluster | `testing/interop/etcdctl-cluster` | etcdctl against three members; membership changes
//! |
//! | etcdutl | `testing/interop/etcdutl` | etcdutl on the files of both servers; starts from its output |
//! | terminal | `testing/interop/terminal` | every command of our tools on a pseudo-terminal, compared with its piped output |
//! | shells | `src/shells` | our tools in real shells: completion in bash, zsh and fish, snapshots through pipes, and the hints after mistakes |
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
mod transcript;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use case::Step;
use support::failure::{During, Failure, OrFail, Outcome, fail};
use support::member::Programs;
use transcript::Tally;

pub struct Options {
    pub theirs: Programs,
    pub ours: Programs,
    /// Compare only the invocations that contain this text.
    pub only: Option<String>,
    suites: Vec<String>,
}

impl Options {
    fn is_chosen(&self, case: &case::Case) -> bool {
        self.only.as_ref().is_none_or(|only| case.words.join(" ").contains(only.as_str()))
    }
}

type Suite = (&'static str, fn(&Options) -> Outcome<Tally>);

const SUITES: [Suite; 5] = [
    ("etcdctl", etcdctl::run),
    ("etcdctl-cluster", etcdctl::run_cluster),
    ("etcdutl", etcdutl::run),
    ("terminal", terminal::run),
    ("shells", shells::run),
];

fn main() -> ExitCode {
    let options = match options() {
        Ok(options) => options,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    if let Err(error) = end::allow_interrupts() {
        eprintln!("handle SIGINT: {error}");
        return ExitCode::FAILURE;
    }
    let mut failed = false;
    for (name, run) in SUITES {
        if !options.suites.is_empty() && !options.suites.iter().any(|suite| suite == name) {
            continue;
        }
        match run(&options) {
            Ok(Tally { compared, differing }) => {
                failed |= differing > 0 || (compared == 0 && options.only.is_none());
                println!("{name}: {compared} compared, {differing} differ");
            }
            Err(error) => {
                failed = true;
                println!("{name}: FAILED\n{error}");
            }
        }
    }
    if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn options() -> Outcome<Options> {
    let mut arguments = std::env::args().skip(1);
    let (mut peers, mut ours, mut only, mut suites) = (None, None, None, Vec::new());
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().or_fail(format!("{argument} needs a value"));
        match argument.as_str() {
            "--peers" => peers = Some(PathBuf::from(value()?)),
            "--ours" => ours = Some(PathBuf::from(value()?)),
            "--only" => only = Some(value()?),
            name if SUITES.iter().any(|(suite, _)| *suite == name) => suites.push(argument),
            unknown => return fail(format!("no suite {unknown:?}")),
        }
    }
    let peers = peers.or_fail("--peers is needed")?;
    Ok(Options {
        theirs: Programs::in_folder(peers.join("etcd-3.7")),
        ours: Programs::in_folder(ours.or_fail("--ours is needed")?),
        only,
        suites,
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
