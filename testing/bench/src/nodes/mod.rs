//! The store traffic of a large Kubernetes cluster. No apiserver and no node runs: [`model`] stands for them.
//!
//! The row `nodes` runs the traffic of `--nodes` for a long time. The row `most-nodes` adds nodes step by step, until a
//! server leaves the limits. The servers run one after the other, because each needs most of the machine.

mod apiserver;
mod disk_alone;
mod fill;
mod model;
pub mod picture;
mod traffic;
mod writes;

use std::path::{Path, PathBuf};
use std::time::Duration;

use support::failure::Outcome;

use crate::Plan;
use crate::cluster::{Cluster, with_large_cluster};
use crate::results::{Figures, Run, figures, series_figures};
use crate::server::Server;
use model::{Kind, Objects};
use traffic::{Observed, Schedule};

pub const ROW: &str = "nodes";
pub const IN_MEMORY_ROW: &str = "nodes-in-memory";
pub const CLUSTER_ROW: &str = "nodes3";
/// For one member, and for three.
pub const MOST_ROWS: [&str; 2] = ["most-nodes", "most-nodes3"];

/// The default of `--nodes`, for which the limits are goals. Figures for another number are saved as `ROW@NUMBER`.
pub const GOAL_NODES: usize = 100_000;

/// The parent of the data directories of [`IN_MEMORY_ROW`].
pub const MEMORY_FOLDER: &str = "/dev/shm";

pub const WRITE_P99: &str = "p99 of writes, ms";
pub const EVENT_P99: &str = "p99 of watch events, ms";
pub const MEMORY: &str = "highest anonymous memory, MiB";
pub const REFUSED: &str = "refused writes, lists and watches";
pub const LATE_GROWTH: &str = "growth of the file in the last third, %";
pub const MOST_NODES: &str = "most nodes within the limits";

pub const WRITE_P99_MS_MAX: f64 = 15.0;
pub const EVENT_P99_MS_MAX: f64 = 50.0;
pub const MEMORY_MIB_MAX: f64 = 1024.0;

/// kube-apiserver's `--etcd-compaction-interval`.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(300);
const RESTART_INTERVAL: Duration = Duration::from_secs(1200);

const STEPS: [usize; 11] =
    [1_000, 2_000, 5_000, 10_000, 20_000, 35_000, 50_000, 70_000, 100_000, 140_000, 200_000];

/// The traffic runs for this long before it is measured. Meanwhile the disk recovers from the loading of the store, and
/// the allocator returns what that took.
const WARM_UP: Duration = Duration::from_secs(12);

pub fn run(plan: &Plan, homes: &[&Path]) -> Outcome<Run> {
    let (length, nodes) = (run_time(plan), plan.nodes);
    // A short run has the same events, closer together.
    let (compaction, restart) = (COMPACTION_INTERVAL.min(length / 3), RESTART_INTERVAL.min(length));
    let times = |first: Duration, interval: Duration| {
        (0..)
            .map(|count| first + interval * count)
            .take_while(|time| *time + compaction / 2 < length)
            .collect()
    };
    let schedule = Schedule {
        length,
        compactions: times(compaction, compaction),
        restarts: times(restart * 3 / 8, restart),
        sample_interval: compaction / 5,
    };
    let measure = |program: &PathBuf| {
        let bytes_per_sec = Kind::ALL.iter().map(|kind| kind.bytes_per_sec(nodes * plan.members)).sum();
        let alone = disk_alone::measure(homes[0], bytes_per_sec, compaction / 10)?;
        let mut all = with_large_cluster(program, plan, homes, &[], |Cluster { members }| {
            let mut objects = Objects::default();
            Ok(summary(&grow_and_run(plan, &members, &mut objects, nodes, &schedule)?))
        })?;
        all.push(("p99 of the disk alone for the same bytes, ms".to_owned(), alone.quantile_ms(990)));
        Ok(all)
    };
    plan.programs.iter().map(measure).collect()
}

/// Finds the last of the [`STEPS`] up to which all are within the limits. A step is judged by the majority of three windows
/// of `--seconds`, each with a compaction, because one stall of the machine decides the p99 of a short window.
pub fn run_most(plan: &Plan, homes: &[&Path]) -> Outcome<Run> {
    let length = run_time(plan);
    let window =
        Schedule { length, compactions: vec![length / 4], restarts: Vec::new(), sample_interval: length };
    let climb = |members: &[Server]| {
        let (mut objects, mut most) = (Objects::default(), 0);
        for nodes in plan.by_size(&STEPS[..], &STEPS[..4], &[20]) {
            let mut seen = grow_and_run(plan, members, &mut objects, *nodes, &window)?;
            let (mut passed, mut missed) = (0, 0);
            // After a refusal the generator does not know the state of the store.
            while seen.writes.refused == 0 {
                *if is_within_limits(*nodes, &seen) { &mut passed } else { &mut missed } += 1;
                if passed == 2 || missed == 2 {
                    break;
                }
                seen = traffic::run(members, &mut objects, &window)?;
            }
            if passed < 2 {
                break;
            }
            most = *nodes;
        }
        Ok(figures([(MOST_NODES, most as f64)]))
    };
    plan.programs
        .iter()
        .map(|program| with_large_cluster(program, plan, homes, &[], |cluster| climb(&cluster.members)))
        .collect()
}

fn is_within_limits(nodes: usize, seen: &Observed) -> bool {
    let [writes, events] = [&seen.write_latencies, &seen.event_latencies].map(|it| it.quantile_ms(990));
    eprintln!(
        "{nodes} nodes: p99 of writes {writes:.1} ms, of events {events:.1} ms; {:.0} MiB",
        seen.memory_mib
    );
    writes <= WRITE_P99_MS_MAX && events <= EVENT_P99_MS_MAX && seen.memory_mib <= MEMORY_MIB_MAX
}

/// Returns what was seen in the warm-up, if the server has failed already then.
fn grow_and_run(
    plan: &Plan,
    members: &[Server],
    objects: &mut Objects,
    nodes: usize,
    schedule: &Schedule,
) -> Outcome<Observed> {
    fill::grow(&members[0], objects, nodes)?;
    let length = plan.by_size(WARM_UP, WARM_UP / 4, Duration::from_millis(100));
    let warm_up = Schedule { length, compactions: Vec::new(), restarts: Vec::new(), sample_interval: length };
    let seen = traffic::run(members, objects, &warm_up)?;
    if seen.writes.refused > 0 { Ok(seen) } else { traffic::run(members, objects, schedule) }
}

fn run_time(plan: &Plan) -> Duration {
    plan.row_time.max(Duration::from_secs(1))
}

fn summary(seen: &Observed) -> Figures {
    let (files, p99s): (Vec<f64>, Vec<f64>) =
        seen.samples.iter().map(|it| (it.file_mib, it.write_p99_ms)).unzip();
    let (file, earlier) =
        (files.last().copied().unwrap_or(0.0), files.get((files.len() * 2 / 3).saturating_sub(1)).copied());
    let longest_list = seen.lists.iter().max().copied().unwrap_or_default();
    let all = figures([
        ("writes", seen.writes.written as f64),
        (REFUSED, seen.writes.refused as f64),
        ("ended early, 10 s behind", f64::from(u8::from(seen.writes.fell_behind))),
        ("p50 of writes, ms", seen.write_latencies.quantile_ms(500)),
        (WRITE_P99, seen.write_latencies.quantile_ms(990)),
        ("p99.9 of writes, ms", seen.write_latencies.quantile_ms(999)),
        ("longest write, ms", seen.writes.longest.as_secs_f64() * 1e3),
        (EVENT_P99, seen.event_latencies.quantile_ms(990)),
        ("complete lists of everything", seen.lists.len() as f64),
        ("longest such list, s", longest_list.as_secs_f64()),
        (MEMORY, seen.memory_mib),
        ("file at the end, GiB", file / 1024.0),
        (LATE_GROWTH, earlier.map_or(0.0, |earlier| 100.0 * (file / earlier - 1.0))),
        ("cores of the members", seen.server_cores),
        ("cores of the load generator", seen.generator_cores),
        ("p99 of the generator's own delay, ms", seen.writes.lateness.quantile_ms(990)),
    ]);
    [all, series_figures(WRITE_P99, &p99s), series_figures("file, MiB", &files)].concat()
}
