//! Runs `etcdctl check switch` against prepared clusters of Go's etcd, then really switches each cluster to our
//! etcd. The verdict must agree with the result, and the check must write nothing. Needs `openssl`.
//!
//!     interop-switch --upstream DIR --ours DIR [PART OF A SCENARIO'S NAME]

mod cluster;
mod forms;
mod preparations;
mod scenarios;
mod trial;
mod verdict;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicUsize, Ordering};

use support::failure::{During, Outcome, fail};
use support::member::Programs;
use support::{process, program};

use cluster::Cluster;
use scenarios::{Expected, SCENARIOS, Scenario};

/// The number of concurrent scenarios. They mostly wait for elections and timeouts.
const WORKERS: usize = 8;

pub struct Builds {
    upstream: PathBuf,
    pub ours: Programs,
}

impl Builds {
    pub fn theirs(&self, release: &str) -> Programs {
        Programs::in_folder(self.upstream.join(format!("etcd-{release}")))
    }
}

fn main() -> ExitCode {
    program::exit_code("switch", run_all())
}

fn run_all() -> Outcome {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let ["--upstream", upstream, "--ours", ours, ref parts @ ..] = arguments[..] else {
        return fail("usage: interop-switch --upstream DIR --ours DIR [PART OF A SCENARIO'S NAME]");
    };
    let builds = Builds { upstream: upstream.into(), ours: Programs::in_folder(ours) };
    let pki = tempfile::tempdir()?;
    process::output(Command::new("sh").args(["-ec", include_str!("pki.sh")]).current_dir(&pki))?;
    let chosen: Vec<&Scenario> =
        SCENARIOS.iter().filter(|it| parts.iter().all(|part| it.name.contains(part))).collect();
    let (next, right) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let work = || {
        while let Some(scenario) = chosen.get(next.fetch_add(1, Ordering::Relaxed)) {
            match run(&builds, pki.path(), scenario) {
                Ok(result) => {
                    right.fetch_add(1, Ordering::Relaxed);
                    println!("{result:<9} {}", scenario.name);
                }
                Err(error) => println!("FAILED    {}: {error}", scenario.name),
            }
        }
    };
    std::thread::scope(|scope| (0..WORKERS).for_each(|_| drop(scope.spawn(work))));
    let right = right.into_inner();
    let summary = format!("the verdict was right for {right} of {} clusters", chosen.len());
    if right < chosen.len() || right == 0 {
        return fail(summary);
    }
    println!("switch: {summary}");
    Ok(())
}

fn run(builds: &Builds, pki: &Path, scenario: &Scenario) -> Outcome<&'static str> {
    let mut cluster = Cluster::start(builds, pki, scenario).during("start etcd")?;
    (scenario.prepare)(&mut cluster).during("prepare")?;
    verdict::check(&cluster)?;
    match (&scenario.expected, trial::switch(&mut cluster)) {
        (Expected::Ready(_), Ok(())) => Ok("switched"),
        (Expected::Refused { .. }, Ok(())) => fail("the check refused a switch that works"),
        (_, Err(error)) if scenario.is_symptom(&error.0) => Ok("refused"),
        (_, Err(error)) => fail(format!("the switch failed for an unforeseen reason: {error}")),
    }
}
