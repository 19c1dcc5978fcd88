//! Backs real clusters up to real S3 servers under faults, and checks what can be restored.
//!
//! The scenarios use only the shipped programs, and Go's etcd reads every exported snapshot. `README.md` lists them.

mod buckets;
mod client;
mod disaster;
mod files;
mod folder;
mod moments;
mod recover;
mod restores;
mod schedules;
mod site;
mod snapshot;
mod snapshots;
mod tool;
mod writers;

use std::fs;
use std::path::PathBuf;
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use clap::Parser;
use support::failure::{Outcome, ensure};
use support::member::Programs;
use support::program;
use support::s3::{Kind, Server};

use crate::site::Site;

type Scenario = (&'static str, fn(&Site) -> Outcome);

/// The longest scenarios come first.
const SCENARIOS: &[&[Scenario]] = &[
    moments::SCENARIOS,
    buckets::SCENARIOS,
    snapshots::SCENARIOS,
    schedules::SCENARIOS,
    recover::SCENARIOS,
    writers::SCENARIOS,
    disaster::SCENARIOS,
    files::SCENARIOS,
    restores::SCENARIOS,
];

#[derive(Parser)]
#[command(args_override_self = true)]
pub struct Options {
    /// Folder with our programs
    #[arg(long)]
    ours: PathBuf,
    /// Folder with Go's programs, in subfolders such as etcd-3.7
    #[arg(long, default_value = ".upstream")]
    upstream: PathBuf,
    /// Folder in which the run's folder is made. That is kept if a scenario fails
    #[arg(long, default_value = "target/archive")]
    out: PathBuf,
    /// How many scenarios run at once
    #[arg(long, default_value = "6")]
    jobs: std::num::NonZeroUsize,
    #[command(flatten)]
    moments: moments::Settings,
    #[command(flatten)]
    disaster: disaster::Settings,
    /// The scenarios to run (default: all)
    scenarios: Vec<String>,
}

fn main() -> std::process::ExitCode {
    program::exit_code("archive", run(&Options::parse()))
}

fn run(options: &Options) -> Outcome {
    let chosen = program::select(&SCENARIOS.concat(), &options.scenarios)?;
    fs::create_dir_all(&options.out)?;
    let mut root = tempfile::Builder::new().prefix("run-").tempdir_in(options.out.canonicalize()?)?;
    let [minio, garage] = Kind::ALL.map(|kind| Server::start(kind, &root.path().join(kind.name())));
    let (minio, garage) = (minio?, garage?);
    let fails = |(name, scenario): &Scenario| {
        let site = Site {
            name,
            ours: Programs::in_folder(&options.ours),
            go: Programs::in_folder(options.upstream.join("etcd-3.7")),
            dir: root.path().join(name),
            minio: &minio.bucket,
            garage: &garage.bucket,
            options,
        };
        !passes(*scenario, &site)
    };
    let queue = Mutex::new(chosen.into_iter());
    let next = || queue.lock().expect("no thread panics with the lock").next();
    let failed: usize = thread::scope(|scope| {
        let work = || std::iter::from_fn(next).filter(fails).count();
        let workers: Vec<_> = (0..options.jobs.get()).map(|_| scope.spawn(work)).collect();
        workers.into_iter().map(|worker| worker.join().unwrap_or(1)).sum()
    });
    root.disable_cleanup(failed > 0);
    ensure!(failed == 0, "{failed} scenarios failed; their logs and files are in {}", root.path().display());
    Ok(())
}

fn passes(scenario: fn(&Site) -> Outcome, site: &Site) -> bool {
    let started = Instant::now();
    let outcome = fs::create_dir(&site.dir).map_err(Into::into).and_then(|()| scenario(site));
    match &outcome {
        Ok(()) => {
            println!("ok     {} ({} s)", site.name, started.elapsed().as_secs());
            let _ = fs::remove_dir_all(&site.dir);
        }
        Err(error) => println!("FAILED {}: {error}", site.name),
    }
    outcome.is_ok()
}
