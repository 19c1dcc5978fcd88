//! Causes outages on real clusters, reads the logs as an operator would, and follows their advice.
//!
//! The scenarios run concurrently, at default timeouts.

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
mod quiet;
mod recover;
mod remedy;
mod repair;
mod space;
mod starts;
mod volume;

use std::path::{Path, PathBuf, absolute};
use std::process::Command;
use std::sync::Mutex;
use std::time::Instant;
use std::{fs, thread};

use clap::Parser;
use support::failure::{During, Outcome, fail};
use support::member::Programs;
use support::{process, program};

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
    quiet::SCENARIOS,
    recover::SCENARIOS,
    repair::SCENARIOS,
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
    recover: recover::Settings,
}

#[derive(Parser)]
#[command(args_override_self = true)]
struct Options {
    /// Folder with our programs
    #[arg(long)]
    ours: PathBuf,
    /// Folder with Go's programs, on which the scenarios that use `beside_etcd` run too
    #[arg(long)]
    etcd: PathBuf,
    /// Folder that receives the last lines of the log of each outage
    #[arg(long)]
    out: Option<PathBuf>,
    #[command(flatten)]
    recover: recover::Settings,
    /// The scenarios to run (default: all)
    scenarios: Vec<String>,
}

fn main() -> Outcome {
    let options = Options::parse();
    let chosen = program::select(&SCENARIOS.concat(), &options.scenarios)?;
    let programs = Programs::in_folder(absolute(options.ours)?);
    let etcd_programs = Programs::in_folder(absolute(options.etcd)?);
    let out = options.out.map(absolute).transpose()?;
    let scratch = tempfile::tempdir()?;
    let fault_library = build_fault_library(scratch.path())?;
    let queue = Mutex::new(chosen.into_iter().enumerate());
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
            recover: options.recover.clone(),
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
