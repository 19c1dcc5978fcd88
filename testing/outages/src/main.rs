//! Causes outages on real clusters, reads the logs as an operator would, and follows their advice.
//!
//! Usage: `outages --ours DIR --etcd DIR [--out DIR] [scenario…]`. All scenarios run concurrently, at default
//! timeouts. `--etcd` holds Go's programs, on which the scenarios that use `beside_etcd` run too.
//! `--out` receives the last lines of the log of each outage.

mod beside_etcd;
mod callers;
mod certificates;
mod damage;
mod defrag;
mod disks;
mod evidence;
mod http;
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
use std::time::Instant;
use std::{fs, thread};

use support::failure::{During, Outcome, fail};

type Scenario = (&'static str, fn(&Site) -> Outcome);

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
    programs: PathBuf,
    etcd_programs: PathBuf,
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
            ("--ours", _) => programs = Some(dir()?),
            ("--etcd", _) => etcd_programs = Some(dir()?),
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
    let mut running = Vec::new();
    for (name, scenario) in if chosen.is_empty() { all } else { chosen } {
        let (programs, fault_library) = (programs.clone(), fault_library.clone());
        // The path appears in the logs, so it must not name the cause.
        let dir = scratch.path().join(running.len().to_string());
        let etcd_programs = etcd_programs.clone();
        let site = Site { name, programs, etcd_programs, fault_library, dir, out: out.clone() };
        running.push(thread::spawn(move || passes(scenario, &site)));
    }
    match running.into_iter().map(|thread| thread.join()).filter(|end| !matches!(end, Ok(true))).count() {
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
    let status = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
    if status.during("run cc")?.success() { Ok(library) } else { fail("cannot compile faults.c") }
}
