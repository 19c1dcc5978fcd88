//! Causes outages on real clusters, reads the logs as an operator would, and follows their advice.
//!
//! Usage: `outages --ours DIR --etcd DIR [--out DIR] [scenario…]`. The scenarios run concurrently, at default
//! timeouts. `--etcd` holds Go's programs, on which the scenarios that use `beside_etcd` run too.
//! `--out` receives the last lines of the log of each outage.

mod beside_etcd;
mod callers;
mod certificates;
mod damage;
mod defrag;
mod disks;
mod evidence;
mod gateway;
mod lost_data;
mod machines;
mod member;
mod peers;
mod remedy;
mod space;
mod starts;
mod volume;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Instant;
use std::{fs, thread};

use support::failure::{During, Outcome, fail};
use support::member::Programs;
use support::process;

type Scenario = (&'static str, fn(&Site) -> Outcome);

/// More scenarios at once would starve each other's members on two cores.
const RUNNING_MAX: usize = 24;

const SCENARIOS: &[&[Scenario]] = &[
    callers::SCENARIOS,
    certificates::SCENARIOS,
    damage::SCENARIOS,
    defrag::SCENARIOS,
    disks::SCENARIOS,
    lost_data::SCENARIOS,
    machines::SCENARIOS,
    peers::SCENARIOS,
    space::SCENARIOS,
    starts::SCENARIOS,
];

/// The programs and directories of one scenario.
#[derive(Clone)]
pub struct Site {
    name: &'static str,
    programs: Programs,
    etcd_programs: Programs,
    fault_library: PathBuf,
    dir: PathBuf,
    out: Option<PathBuf>,
}

fn main() -> Outcome {
    let all = SCENARIOS.concat();
    let (mut programs, mut etcd_programs, mut out, mut chosen) = (None, None, None, Vec::new());
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        let mut dir = || std::path::absolute(arguments.next().unwrap_or_default()).during(&argument);
        match (argument.as_str(), all.iter().find(|(name, _)| *name == argument)) {
            ("--ours", _) => programs = Some(Programs::in_folder(dir()?)),
            ("--etcd", _) => etcd_programs = Some(Programs::in_folder(dir()?)),
            ("--out", _) => out = Some(dir()?),
            (_, Some(scenario)) => chosen.push(*scenario),
            (_, None) => {
                let names: Vec<&str> = all.iter().map(|(name, _)| *name).collect();
                return fail(format!("no scenario {argument}; there are: {}", names.join(" ")));
            }
        }
    }
    let Some(programs) = programs else { return fail("--ours is missing") };
    let Some(etcd_programs) = etcd_programs else { return fail("--etcd is missing") };
    let scratch = tempfile::tempdir()?;
    let fault_library = build_fault_library(scratch.path())?;
    let queue = Mutex::new(if chosen.is_empty() { all } else { chosen }.into_iter().enumerate());
    let next = || queue.lock().expect("no thread panics with the lock").next();
    let fails = |(number, (name, scenario)): &(usize, Scenario)| {
        let (programs, etcd_programs) = (programs.clone(), etcd_programs.clone());
        // The path appears in the logs, so it must not name the cause.
        let dir = scratch.path().join(number.to_string());
        let site = Site {
            name,
            programs,
            etcd_programs,
            fault_library: fault_library.clone(),
            dir,
            out: out.clone(),
        };
        !passes(*scenario, &site)
    };
    let failed: usize = thread::scope(|scope| {
        let work = || std::iter::from_fn(next).filter(fails).count();
        let workers: Vec<_> = (0..RUNNING_MAX).map(|_| scope.spawn(work)).collect();
        workers.into_iter().map(|worker| worker.join().unwrap_or(1)).sum()
    });
    match failed {
        0 => Ok(()),
        failed => fail(format!("{failed} scenarios failed")),
    }
}

fn passes(scenario: fn(&Site) -> Outcome, site: &Site) -> bool {
    let started = Instant::now();
    let outcome = scenario(site);
    match &outcome {
        Ok(()) => println!("ok     {} ({} s)", site.name, started.elapsed().as_secs()),
        Err(error) => println!("FAILED {}: {error}", site.name),
    }
    outcome.is_ok()
}

fn build_fault_library(dir: &Path) -> Outcome<PathBuf> {
    let (source, library) = (dir.join("faults.c"), dir.join("faults.so"));
    fs::write(&source, include_str!("faults.c"))?;
    process::output(Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]))
        .during("compile faults.c")?;
    Ok(library)
}
