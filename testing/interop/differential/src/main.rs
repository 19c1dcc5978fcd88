//! Compares the responses of etcd and ours, exchanges their data directories, and kills ours under load.
//!
//!     interop-differential --peers DIR --ours PATH [--seed S] [--requests N] [--rounds N] [suite…]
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
use std::time::Instant;

use options::Options;

const SUITES: &[&str] =
    &["requests", "strange", "watches", "claims", "proxy", "gateway", "odd-input", "folders", "kills"];

fn main() -> ExitCode {
    let options = match Options::from_args(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    if let Some(unknown) = options.suites.iter().find(|suite| !SUITES.contains(&suite.as_str())) {
        eprintln!("no suite {unknown:?}; there are {}", SUITES.join(", "));
        return ExitCode::from(2);
    }
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("start: {error}");
            return ExitCode::from(2);
        }
    };
    println!("seed {}: repeat with cargo xtask interop --seed {}", options.seed, options.seed);
    let mut failed = 0;
    for suite in SUITES {
        if !options.suites.is_empty() && !options.suites.iter().any(|chosen| chosen == suite) {
            continue;
        }
        let started = Instant::now();
        let outcome = runtime.block_on(run(suite, &options));
        let seconds = started.elapsed().as_secs_f64();
        match outcome {
            Ok(()) => println!("== {suite}: good, {seconds:.1} s"),
            Err(error) => {
                failed += 1;
                println!("== {suite}: FAILED after {seconds:.1} s: {error}");
            }
        }
    }
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

async fn run(suite: &str, options: &Options) -> Result<(), String> {
    match suite {
        "requests" => requests::run(options).await,
        "strange" => strange::run(options).await,
        "kills" => kills::run(options).await,
        "folders" => folders::run(options).await,
        "watches" => watches::run(options).await,
        "claims" => claims::run(options).await,
        "proxy" => by_proxy(options).await,
        "gateway" => gateway::run(options).await,
        "odd-input" => odd_input::run(options),
        _ => Err("no such suite".to_owned()),
    }
}

/// Repeats three suites through our gRPC proxy, which must not change any response.
async fn by_proxy(options: &Options) -> Result<(), String> {
    let options = Options { by_proxy: true, requests: options.requests / 2, ..options.clone() };
    requests::run(&options).await?;
    watches::run(&options).await?;
    claims::run(&options).await
}
