//! Runs clusters of real etcd processes under faults and load, and checks every response.
//!
//! See the README beside this crate. `cargo xtask chaos` builds the binaries and calls this program.

mod addresses;
mod applied_once;
mod availability;
mod cache;
mod caller;
mod check;
mod cluster;
mod convergence;
mod damage;
mod data;
mod episode;
mod evidence;
mod fault;
mod finding;
mod go_faults;
mod hash_check;
mod history;
mod lease_bound;
mod liar;
mod linearizable;
mod load;
mod maintenance;
mod membership;
mod memory;
mod model;
mod operation;
mod options;
mod partition;
mod probe;
mod proxy;
mod quota;
mod real_time;
mod remedies;
mod report;
mod rolling;
mod sandbox;
mod schedule;
#[cfg(test)]
mod synthetic;
mod watch_check;
mod watcher;
mod wire;

use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use support::failure::{During, Outcome, fail};
use support::random::Rng;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::availability::Gaps;
use crate::cluster::{Program, SNAPSHOT_CATCHUP_ENTRIES, Setup};
use crate::damage::tally::Tally;
use crate::data::Data;
use crate::episode::{Course, Plan};
use crate::history::Record;
use crate::lease_bound::Promise;
use crate::options::{Episode, KINDS, Links, Options, Quota};
use crate::schedule::Selection;

/// Time limit for an episode's remaining tasks to end.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(10);
/// With this many retained entries, the first repairs of an episode refill from the cluster's first entry.
const MANY_CATCHUP_ENTRIES: u32 = 3_000;

/// The tables that sum up all episodes.
#[derive(Default)]
struct Tables {
    gaps: Gaps,
    cures: Tally,
}

fn main() -> ExitCode {
    let options = Options::parse_from(std::env::args().filter(|argument| argument != sandbox::INSIDE));
    let outcome = match std::env::args().nth(1) {
        Some(first) if first == sandbox::INSIDE => inside(options).map(|()| ExitCode::SUCCESS),
        _ => outside(options),
    };
    outcome.unwrap_or_else(|error| support::program::exit_code("chaos", Err(error)))
}

fn outside(options: Options) -> Outcome<ExitCode> {
    if let Some(path) = &options.check {
        return check_again(path, options.promise());
    }
    // Pass the seed on, so that the inner program uses the same one.
    let seed = ["--seed".to_owned(), options.resolve()?.seed.to_string()];
    let arguments: Vec<String> = std::env::args().skip(1).chain(seed).collect();
    sandbox::enter(&arguments)
}

fn check_again(path: &Path, promise: Promise) -> Outcome<ExitCode> {
    let records = history::read(path)?;
    let checked = check::all(&records, promise);
    print!("{}{}", report::text(&checked), Gaps::of(&records).table());
    match checked.verdict()? {
        0 => Ok(ExitCode::SUCCESS),
        count => fail(format!("{count} findings in {}", path.display())),
    }
}

/// Runs all episodes in sequence, inside the sandbox.
fn inside(options: Options) -> Outcome {
    let stop = sandbox::stop_signal();
    let options = options.resolve()?;
    fs::create_dir_all(&options.out).during(options.out.display())?;
    let out = fs::canonicalize(&options.out).during(options.out.display())?;
    let slots = options.clusters.iter().map(Vec::len).max().unwrap_or(0);
    addresses::create_network(slots)?;
    let episodes = options.episodes();
    println!("seed {}, {} clusters, {}", options.seed, episodes.len(), out.display());
    let mut tables = Tables::default();
    let mut failed = Vec::new();
    for episode in &episodes {
        let found = run_episode(&options, episode, &out, &stop, &mut tables)?;
        if found > 0 {
            failed.push(format!("{found} findings with seed {}", episode.seed));
        }
    }
    if !tables.gaps.is_empty() {
        println!("{}", tables.gaps.table());
    }
    if !tables.cures.is_empty() {
        println!("{}", tables.cures.table());
    }
    if failed.is_empty() { tables.cures.verdict() } else { fail(failed.join(", ")) }
}

/// Runs one episode and returns the number of findings.
fn run_episode(
    options: &Options,
    episode: &Episode,
    out: &Path,
    stop: &watch::Receiver<bool>,
    tables: &mut Tables,
) -> Outcome<usize> {
    let programs = options.clusters[episode.cluster].clone();
    let folder = out.join(format!("seed-{}-of-{}", episode.seed, programs.len() - 1));
    if folder.exists() {
        fs::remove_dir_all(&folder).during(folder.display())?;
    }
    let repeat = repeat_command(options, episode);
    println!("== {repeat}");
    let (has_damage, mut rng) = (episode.damages > 0, Rng::new(episode.seed));
    // kubeadm grows a cluster from its first member. etcd 3.6 could not join a cluster that a newer member began.
    let is_grown = rng.one_in(2) && has_damage && !programs.iter().any(Program::is_3_6);
    let plan = Plan {
        setup: Setup {
            seed: episode.seed,
            founders: if is_grown { 1 } else { programs.len() - 1 },
            catchup_entries: if has_damage && rng.one_in(2) {
                MANY_CATCHUP_ENTRIES
            } else {
                SNAPSHOT_CATCHUP_ENTRIES
            },
            scrubs: has_damage,
            programs,
            with_proxy: episode.links == Links::Proxied,
            with_tls: options.with_tls,
            quota: episode.quota,
            flags: options.flags.clone(),
        },
        course: match options.roll.is_empty() {
            true if has_damage => Course::Damage(episode.damages),
            true => Course::Faults(episode.time),
            false => Course::Roll(options.roll.clone()),
        },
        selection: options.faults,
        clients_per_member: options.clients,
        lie: options.lie,
        folder: folder.clone(),
        setting: repeat.clone(),
    };
    let data = Data::prepare(&folder, options.on_disk)?;
    let runtime = Runtime::new().during("start a runtime")?;
    let records = runtime.block_on(episode::run(plan, stop.clone()));
    // Dropping the tasks that own the member processes kills them.
    runtime.shutdown_timeout(SHUTDOWN_LIMIT);
    let found = records.and_then(|records| check_and_report(&records, &folder, options.promise(), tables));
    if !matches!(found, Ok(0)) {
        println!("  history and logs: {}\n  to repeat: {repeat}", folder.display());
        println!("  to check again: chaos --check {}", folder.join("history.jsonl").display());
    }
    data.leave(!matches!(found, Ok(0)) && !*stop.borrow())?;
    found
}

/// Checks the history, writes the report and returns the number of findings.
fn check_and_report(
    records: &[Record],
    folder: &Path,
    promise: Promise,
    tables: &mut Tables,
) -> Outcome<usize> {
    let checked = check::all(records, promise);
    let text = report::text(&checked);
    print!("{text}");
    fs::write(folder.join("report.txt"), &text).during("write the report")?;
    tables.gaps.add(Gaps::of(records));
    tables.cures.add(records);
    checked.verdict()
}

/// Returns the command line that repeats this episode.
fn repeat_command(options: &Options, episode: &Episode) -> String {
    let programs = &options.clusters[episode.cluster];
    let members = &programs[..programs.len() - 1];
    let is_mixed = members.iter().all(|program| KINDS.contains(&program.name.as_str()));
    let members = match is_mixed && options.roll.is_empty() {
        true => members.iter().map(|program| program.name.clone()).collect::<Vec<_>>().join(","),
        false => members.len().to_string(),
    };
    let links = if episode.links == Links::Direct { "direct" } else { "proxied" };
    let length = match episode.damages {
        0 => format!("--minutes {:.2}", episode.time.as_secs_f64() / 60.0),
        count => format!("--damage {count}"),
    };
    let kinds = options.kinds.words();
    let mut words =
        format!("chaos --seed {} {length} --members {members} --links {links} {kinds}", episode.seed);
    if options.clients != Options::CLIENTS {
        words += &format!(" --clients {}", options.clients);
    }
    if !options.roll.is_empty() {
        let names: Vec<&str> = options.roll.iter().map(|program| program.name.as_str()).collect();
        words += &format!(" --roll {}", names.join(","));
    }
    if episode.quota == Quota::Small {
        words += " --quota small";
    }
    if options.faults == Selection::Sick {
        words += " --faults sick";
    }
    if options.on_disk {
        words += " --on-disk";
    }
    if options.strict_leases {
        words += " --strict-leases";
    }
    if options.with_tls {
        words += " --tls";
    }
    if let Some(lie) = options.lie.and_then(|lie| lie.to_possible_value()) {
        words += &format!(" --lie {}", lie.get_name());
    }
    for flag in &options.flags {
        words += &format!(" --flag {flag}");
    }
    words
}
