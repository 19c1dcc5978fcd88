//! Compares the responses of etcd and ours, exchanges their data directories, and kills ours under load.
//!
//! `cargo xtask interop` runs it. To repeat a run, pass the printed seed and the same counts.

mod claims;
mod folders;
mod gateway;
mod generate;
mod kills;
mod odd_input;
mod options;
mod pair;
mod requests;
mod rpc;
mod server;
mod strange;
mod watches;
mod wire;

use std::process::ExitCode;

use clap::Parser;
use support::failure::{Failure, Outcome};
use support::program;
use tokio::runtime::{Builder, Runtime};

use options::Options;

type Suite = fn(&Runtime, &Options) -> Outcome;

const SUITES: [(&str, Suite); 9] = [
    ("requests", |runtime, options| runtime.block_on(requests::run(options))),
    ("strange", |runtime, options| runtime.block_on(strange::run(options))),
    ("watches", |runtime, options| runtime.block_on(watches::run(options))),
    ("claims", |runtime, options| runtime.block_on(claims::run(options))),
    ("proxy", |runtime, options| runtime.block_on(by_proxy(options))),
    ("gateway", |runtime, options| runtime.block_on(gateway::run(options))),
    ("odd-input", |runtime, options| runtime.block_on(async { odd_input::run(options).map_err(Failure) })),
    ("folders", |runtime, options| runtime.block_on(folders::run(options))),
    ("kills", |runtime, options| runtime.block_on(kills::run(options))),
];

fn main() -> ExitCode {
    program::exit_code("interop-differential", run(&Options::parse()))
}

fn run(options: &Options) -> Outcome {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    println!("seed {}: repeat with cargo xtask interop --seed {}", options.seed, options.seed);
    program::run_suites(&SUITES, &options.suites, |suite| suite(&runtime, options).map(|()| "good"))
}

/// Repeats three suites through our gRPC proxy, which must not change any response.
async fn by_proxy(options: &Options) -> Outcome {
    let options = Options { by_proxy: true, requests: options.requests / 2, ..options.clone() };
    requests::run(&options).await?;
    watches::run(&options).await?;
    claims::run(&options).await
}
