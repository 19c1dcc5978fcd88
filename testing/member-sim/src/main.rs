//! Deterministic simulation of whole members (raft, log, apply, keys, leases, watches, membership, files) on
//! one thread, with simulated time, disks and network.
//!
//! It injects crashes that lose unsynced data, failing and stalled disks, lost, delayed and duplicated
//! messages, lost packets, cut links, partitions, pauses, members that ignore notes as etcd does,
//! false hints that a peer has exited, membership changes, small quotas and nearly
//! full disks. It also empties members, damages their files, and crashes them during the repair (`world/repair.rs`).
//!
//! `member-sim [--seeds N] [--seed S] [--steps N] [--twice]` runs N seeds starting at S. A failure prints its
//! seed, which reproduces it. `--twice` runs each seed twice and compares the reports.

mod admin;
mod check;
mod client;
mod damage;
mod history;
mod member;
mod network;
mod progress;
mod world;

use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use tokio::runtime::Builder;

use crate::world::{Plan, Report, World};

#[derive(Parser)]
#[command(args_override_self = true)]
struct Options {
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    #[arg(long = "seed", default_value_t = 1)]
    first: u64,
    #[arg(long, default_value_t = 100_000)]
    steps: usize,
    #[arg(long)]
    twice: bool,
}

/// Runs one seed on a new runtime with a paused clock, which the simulation advances.
fn run(plan: Plan) -> Result<Report, String> {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    runtime.block_on(World::new(plan.seed).run(plan))
}

fn main() -> ExitCode {
    let options = Options::parse();
    // Exit on any panic. Otherwise tokio would catch a task's panic and the run would continue.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(101);
    }));
    let started = Instant::now();
    let mut reports = Vec::new();
    for seed in options.first..options.first + options.seeds {
        let plan = Plan { seed, steps: options.steps };
        let outcome = run(plan).and_then(|report| {
            if options.twice && run(plan)? != report {
                return Err("the same seed produced different runs".to_owned());
            }
            Ok(report)
        });
        match outcome {
            Ok(report) => {
                println!("seed {seed}: {report:?}");
                reports.push(report);
            }
            Err(error) => {
                eprintln!("seed {seed}: {error}");
                eprintln!(
                    "again: cargo run --profile sim -p member-sim -- --seed {seed} --seeds 1 --steps {}",
                    options.steps
                );
                return ExitCode::FAILURE;
            }
        }
    }
    let checks = [progress::check_workload, progress::check_repairs, progress::check_coping];
    if let Err(error) = checks.iter().try_for_each(|check| check(&reports)) {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    println!("{:?}", progress::repairs(&reports));
    println!("{} seeds in {:.1} s", options.seeds, started.elapsed().as_secs_f64());
    ExitCode::SUCCESS
}
