//! Benchmarks Go's etcd and ours under the same load on the same machine.
//!
//! Each workload is a row of the report. Most run in short slices that alternate between the servers, so
//! background noise affects both equally. A slice has a fixed number of operations, so both servers hold the
//! same data when their memory is compared.
//!
//! `--save` keeps a row's figures in [`results`]. `--check` compares them with the [`targets`] and updates the
//! [`pages`] that quote them.

mod archive;
mod catch_up;
mod cluster;
mod etcdctl;
mod fan_out;
mod first_reads;
mod headlines;
mod histogram;
mod http2;
mod large_store;
mod load;
mod maintenance;
mod million;
mod mixture;
mod nodes;
mod objects;
mod overload;
mod paced;
mod page_cache;
mod pages;
mod pki;
mod plan;
mod regression;
mod report;
mod results;
mod rows;
mod server;
mod sick;
mod small;
mod socket;
mod svg;
mod targets;
mod top;
mod wire;
mod work;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use support::failure::{During, Outcome, fail};
use tempfile::TempDir;

use crate::plan::{Plan, Size};
use crate::results::{Record, Results, Run};
use crate::rows::Side;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let outcome = match &arguments[..] {
        [only] if only == "--check" => check(),
        [first, rest @ ..] if first == sick::INSIDE => Plan::parse(rest).and_then(|plan| sick::inside(&plan)),
        _ => Plan::parse(&arguments).and_then(|plan| measure(&plan)),
    };
    support::program::exit_code("bench", outcome)
}

fn source_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn results_file() -> PathBuf {
    source_root().join("testing/bench/results.jsonl")
}

fn check() -> Outcome {
    let results = Results::read(&results_file())?;
    for (path, text) in pages::render(&results)? {
        std::fs::write(&path, text).during(path.display())?;
    }
    println!("{}", targets::table(&results));
    let sick = results.row(sick::ROW);
    if let Some(record) = sick {
        println!("{}", sick::tables::goals(record, "etcd"));
    }
    match targets::unmet(&results) + sick::tables::unmet(sick) {
        0 => Ok(()),
        count => fail(format!("targets that are missed or not measured: {count}")),
    }
}

fn measure(plan: &Plan) -> Outcome {
    // A thousand connections to each server exceed the usual soft limit.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let machine = support::hardware::describe()?;
    println!("{machine}");
    let mut losses = Vec::new();
    let mut finish = |row: &str, runs| {
        let record = Record::new(row, plan, &machine, runs);
        let baseline = if plan.against_old { "old" } else { "etcd" };
        match row {
            // A smoke run counts calls as failed after a moment, so its figures say nothing.
            sick::ROW if plan.size == Size::Smoke => println!("\n`{row}` works"),
            sick::ROW => {
                println!("\n{}\n{}", sick::tables::figures(&record), sick::tables::goals(&record, baseline))
            }
            _ => println!("\n{}", report::figures(&record, baseline)),
        }
        if plan.against_old {
            losses.extend(regression::losses(&record));
        }
        if plan.save { Results::save(&results_file(), record) } else { Ok(()) }
    };
    let (large, others): (Vec<&str>, Vec<&str>) =
        plan.rows.iter().partition(|row| large_store::ROWS.contains(row));
    for row in others {
        finish(row, (0..plan.runs).map(|_| run_row(row, plan)).collect::<Result<_, _>>().during(row)?)?;
    }
    if !large.is_empty() {
        large_store::run(plan, finish)?;
    }
    if losses.is_empty() { Ok(()) } else { fail(format!("worse than --old:\n{}", losses.join("\n"))) }
}

/// Measures a row once, on new servers.
fn run_row(name: &str, plan: &Plan) -> Outcome<Run> {
    let homes = plan.folders.iter().map(|folder| new_home(folder)).collect::<Result<Vec<_>, _>>()?;
    let homes: Vec<&Path> = homes.iter().map(TempDir::path).collect();
    let figures = |sides: Vec<Side>| sides.iter().map(Side::figures).collect();
    if let Some(row) = rows::ROWS.iter().find(|row| row.name == name) {
        return rows::run(row, plan, homes[0]).map(figures);
    }
    if let Some(row) = cluster::ROWS.iter().find(|row| row.name == name) {
        return cluster::run(row, plan, &homes).map(figures);
    }
    match name {
        "watch" => fan_out::run(plan, homes[0]).map(figures),
        first_reads::ROW => first_reads::run(plan, homes[0]).map(figures),
        "etcdctl" => etcdctl::run(plan, homes[0]),
        "maintenance" => maintenance::run(plan, homes[0]),
        "million" => million::run(plan, homes[0]),
        archive::ROW => archive::run(plan, homes[0]),
        top::ROW => top::run(plan, homes[0]),
        overload::ROW => overload::run(plan, homes[0]),
        "catch-up" => catch_up::run(plan, &homes),
        catch_up::LARGE_ROW => catch_up::run_large(plan, &homes),
        small::idle::ROW => small::idle::run(plan, &homes),
        small::fleet::ROW => small::fleet::run(plan, &homes),
        nodes::ROW | nodes::CLUSTER_ROW => nodes::run(plan, &homes),
        nodes::IN_MEMORY_ROW => nodes::run(plan, &[Path::new(nodes::MEMORY_FOLDER)]),
        _ if nodes::MOST_ROWS.contains(&name) => nodes::run_most(plan, &homes),
        sick::ROW => sick::run(),
        _ => fail("no such row"),
    }
}

fn new_home(parent: &Path) -> Outcome<TempDir> {
    Ok(tempfile::Builder::new().prefix("etcd-bench").tempdir_in(parent)?)
}
