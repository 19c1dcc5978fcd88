//! Benchmarks Go's etcd and ours under the same load on the same machine.
//!
//! Each workload is a row of the report. It runs in short slices that alternate between the servers, so
//! background noise affects both equally. A slice has a fixed number of operations, so both servers hold the
//! same data when their memory is compared.

mod catch_up;
mod cluster;
mod fan_out;
mod histogram;
mod http2;
mod load;
mod maintenance;
mod million;
mod mixture;
mod pki;
mod report;
mod rows;
mod server;
mod socket;
mod work;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use support::failure::Failure;
use tempfile::TempDir;

const USAGE: &str =
    "bench --go ETCD --ours ETCD [--rows NAME,NAME…] [--seconds N] [--members N] [--quick] [--dir DIR]
  --rows     put1 put100 put1000 get sget list1 list4 stream1 stream4 list100k txn watch maintenance million;
             of clusters: put1-leader put1-all put100-leader put100-all put1000-leader put1000-all
             get-followers txn-all mixture catch-up
  --members  cluster size, 1 or 3 (default: 1)
  --seconds  duration of each row (default: 20)
  --quick    use a quarter of the operations and 20,000 keys instead of a million; takes under two minutes
  --dir      parent of the data directories, on a real disk (default: the temporary directory);
             DIR,DIR,DIR gives each member of a cluster its own
  --tls      use TLS with client certificates on every connection, including those between peers
  --only     go or ours: run only that server, for profiling
";

/// The parsed command line.
pub struct Plan {
    /// The server binaries in running order. In a comparison, Go's comes first.
    pub programs: Vec<PathBuf>,
    /// Parents of the data directories, assigned round-robin to the members of a cluster.
    pub folders: Vec<PathBuf>,
    pub rows: Vec<String>,
    pub row_time: Duration,
    pub quick: bool,
    pub tls: Option<Arc<pki::Pki>>,
    /// The size of each cluster.
    pub members: usize,
}

impl Plan {
    pub fn wants(&self, row: &str) -> bool {
        self.rows.is_empty() || self.rows.iter().any(|wanted| wanted == row)
    }

    /// Scales a number of operations down if `--quick` is set.
    pub fn sized(&self, ops: u64) -> u64 {
        if self.quick { (ops / 4).max(2) } else { ops }
    }
}

fn main() -> ExitCode {
    match parse(std::env::args().skip(1)).and_then(|plan| run(&plan)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure(text)) => {
            eprintln!("bench: {text}");
            ExitCode::FAILURE
        }
    }
}

fn run(plan: &Plan) -> Result<(), Failure> {
    let mut homes = Vec::new();
    for folder in &plan.folders {
        homes.push(tempfile::Builder::new().prefix("etcd-bench").tempdir_in(folder)?);
    }
    let homes: Vec<&Path> = homes.iter().map(TempDir::path).collect();
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let cores = std::thread::available_parallelism()?;
    println!("{cores} cores, client on the same machine, unix time {since_epoch}\n");
    report::heading(plan);
    if plan.members > 1 {
        return run_clusters(plan, &homes);
    }
    let home = homes[0];
    for row in rows::ROWS.iter().filter(|row| plan.wants(row.name)) {
        let sides = rows::run(row, plan, home)?;
        report::row(row.name, &sides);
    }
    if plan.wants("watch") {
        let sides = fan_out::run(plan, home)?;
        report::row("watch", &sides);
    }
    if plan.wants("maintenance") {
        maintenance::run(plan, home)?;
    }
    if plan.wants("million") {
        million::run(plan, home)?;
    }
    Ok(())
}

fn run_clusters(plan: &Plan, homes: &[&Path]) -> Result<(), Failure> {
    for row in cluster::ROWS.iter().filter(|row| plan.wants(row.name)) {
        let sides = cluster::run(row, plan, homes)?;
        report::row(row.name, &sides);
    }
    if plan.wants("catch-up") {
        catch_up::run(plan, homes)?;
    }
    Ok(())
}

fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Plan, Failure> {
    let (mut go, mut ours, mut only) = (None, None, None);
    let (mut rows, mut seconds, mut quick) = (Vec::new(), None, false);
    let mut folders = vec![std::env::temp_dir()];
    let (mut members, mut tls) = (1, None);
    while let Some(argument) = arguments.next() {
        if argument == "--quick" {
            quick = true;
            continue;
        }
        if argument == "--tls" {
            tls = Some(Arc::new(pki::Pki::create()?));
            continue;
        }
        if argument == "--help" {
            return Err(Failure(USAGE.to_owned()));
        }
        let value = arguments.next().ok_or_else(|| Failure(format!("{argument}: no value\n{USAGE}")))?;
        match argument.as_str() {
            "--go" => go = Some(PathBuf::from(value)),
            "--ours" => ours = Some(PathBuf::from(value)),
            "--only" => only = Some(value),
            "--rows" => rows = value.split(',').map(str::to_owned).collect(),
            "--seconds" => seconds = Some(value.parse()?),
            "--members" => members = value.parse()?,
            "--dir" => folders = value.split(',').map(PathBuf::from).collect(),
            _ => return Err(Failure(format!("unknown {argument}\n{USAGE}"))),
        }
    }
    let side =
        |program: Option<PathBuf>, name| program.ok_or_else(|| Failure(format!("no --{name}\n{USAGE}")));
    let programs = match only.as_deref() {
        Some("go") => vec![side(go, "go")?],
        Some("ours") => vec![side(ours, "ours")?],
        _ => vec![side(go, "go")?, side(ours, "ours")?],
    };
    let seconds = seconds.unwrap_or(if quick { 4 } else { 20 });
    Ok(Plan { programs, folders, rows, row_time: Duration::from_secs(seconds), quick, tls, members })
}
