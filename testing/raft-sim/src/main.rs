//! `raft-sim --seeds N --steps N [--seed S]`: runs seeds S, S+1, ... and stops at the first violation.

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::Parser;
use raft_sim::world::{World, repeat_command};
use raft_sim::{Report, run};
use support::program::exit_code;

/// The running seed, which the panic hook prints when an assertion fails.
static CURRENT_SEED: AtomicU64 = AtomicU64::new(0);

#[derive(Parser)]
#[command(args_override_self = true)]
struct Options {
    /// Measure the timed outages instead
    #[arg(value_parser = ["outages"])]
    mode: Option<String>,
    /// Measure only the outages whose name contains this text
    #[arg(long, requires = "mode")]
    only: Option<String>,
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    #[arg(long, default_value_t = 10_000)]
    steps: u64,
    #[arg(long = "seed", default_value_t = 0)]
    first_seed: u64,
}

fn main() -> ExitCode {
    let options = Options::parse();
    if options.mode.is_some() {
        return exit_code(
            "raft-sim",
            raft_sim::outages::print(options.seeds, &options.only.unwrap_or_default()),
        );
    }
    let steps = options.steps;
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        default_hook(info);
        let seed = CURRENT_SEED.load(Ordering::Relaxed);
        eprintln!("  in seed {seed}; {}", repeat_command(seed, steps));
    }));

    let mut total = Report::default();
    for seed in options.first_seed..options.first_seed.saturating_add(options.seeds) {
        CURRENT_SEED.store(seed, Ordering::Relaxed);
        match run(seed, steps) {
            Ok(report) => total.add(&report),
            Err(failure) => {
                eprintln!("{failure}\n  plan: {:?}", World::new(seed).plan());
                return ExitCode::FAILURE;
            }
        }
    }
    println!("{} seeds of {steps} steps: {total:?}", options.seeds);
    ExitCode::SUCCESS
}
