//! The command line of a measurement.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use support::failure::{During, OrFail, Outcome, fail};

use crate::pki::Pki;
use crate::{archive, catch_up, cluster, first_reads, large_store, nodes, overload, rows, sick, small, top};

const USAGE: &str = "bench --go ETCD --ours ETCD [OPTIONS]
bench --check    compare the saved results with the targets, and update the figures in the docs
  --rows     NAME,NAME…: put1 put100 put1000 get sget list1 list4 stream1 stream4 list100k txn
             sizes read-mostly conns1000 first-reads watch etcdctl maintenance million (default: all of these);
             long rows: start3m load10m start10m defrag10m compact10m (they share one store)
             overload (needs root) top archive (only ours; needs minio) nodes nodes-in-memory most-nodes;
             of clusters: put1-leader put1-all put100-leader put100-all put1000-leader put1000-all
             get-followers txn-all mixture catch-up, and the long rows catch-up10g idle fleet nodes3
             most-nodes3 sick (needs root and iptables);
             `all` includes the long rows
  --nodes    N: the store traffic of that many nodes (default: 100000); implies --tls, and by default the row
             nodes or nodes3. It needs 0.3 GiB of disk per 1,000 nodes and member
  --members  cluster size, 1 or 3 (default: 1)
  --tls      use TLS with client certificates on every connection, including those between peers
  --seconds  duration of each run of a row (default: 20), or of each fault of sick (default: 8)
  --runs     how often each row is measured (default: 1); load10m and compact10m run once
  --save     replace the rows' figures in testing/bench/results.jsonl
  --old      ETCD: compare with an older Kelson instead of Go's etcd, and fail if a row lost more than 5 %
  --quick    use a quarter of the operations, and a fiftieth of the keys of large stores
  --smoke    use tiny sizes, which only show that the rows work
  --dir      parent of the data directories, on a real disk (default: the temporary directory; xtask: target);
             DIR,DIR,DIR gives each member of a cluster its own
  --only     go or ours: run only that server, for profiling
Only for the row sick:
  --cases    NAME,NAME…: slow-follower slow-leader paused cut-off killed cut-link lossy-leader all-slow
             all-lossy healthy (default: all of these); lossy-both lossy-in
  --minutes  duration of the case healthy (default: that of a fault)
  --logs     DIR: keep the members' logs there, as CASE-SERVER-MEMBER.log
";

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Size {
    #[default]
    Full,
    Quick,
    Smoke,
}

#[derive(Default)]
pub struct Plan {
    /// The server binaries. In a comparison, the baseline comes first.
    pub programs: Vec<PathBuf>,
    /// Whether the baseline is an older Kelson instead of Go's etcd.
    pub against_old: bool,
    /// Parents of the data directories, assigned round-robin to the members of a cluster.
    pub folders: Vec<PathBuf>,
    pub rows: Vec<&'static str>,
    pub row_time: Duration,
    pub runs: usize,
    pub size: Size,
    pub tls: Option<Arc<Pki>>,
    /// The size of each cluster.
    pub members: usize,
    pub nodes: usize,
    pub save: bool,
    pub sick: sick::Options,
}

impl Plan {
    pub fn parse(arguments: &[String]) -> Outcome<Plan> {
        let mut plan = Plan { folders: vec![std::env::temp_dir()], runs: 1, members: 1, ..Plan::default() };
        let (mut go, mut old, mut ours, mut only, mut rows, mut seconds) =
            (None, None, None, None, None, None);
        let (mut cases, mut nodes) = (None, None);
        let mut arguments = arguments.iter().map(String::as_str);
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().or_fail(format!("{argument}: no value\n{USAGE}"));
            match argument {
                "--help" => return fail(USAGE),
                "--quick" => plan.size = Size::Quick,
                "--smoke" => plan.size = Size::Smoke,
                "--save" => plan.save = true,
                "--tls" => plan.tls = Some(Arc::new(Pki::create()?)),
                "--go" => go = Some(value()?),
                "--old" => old = Some(value()?),
                "--ours" => ours = Some(value()?),
                "--only" => only = Some(value()?),
                "--rows" => rows = Some(value()?),
                "--seconds" => seconds = Some(value()?.parse().during(argument)?),
                "--cases" => cases = Some(value()?),
                "--minutes" => {
                    let minutes: u32 = value()?.parse().during(argument)?;
                    plan.sick.healthy_time = Some(Duration::from_secs(60) * minutes);
                }
                "--logs" => plan.sick.logs = Some(std::path::absolute(value()?)?),
                "--runs" => plan.runs = value()?.parse::<std::num::NonZeroUsize>().during(argument)?.get(),
                "--nodes" => nodes = Some(value()?.parse::<std::num::NonZeroUsize>().during(argument)?.get()),
                "--members" => plan.members = value()?.parse().during(argument)?,
                "--dir" => plan.folders = value()?.split(',').map(PathBuf::from).collect(),
                _ => return fail(format!("unknown {argument}\n{USAGE}")),
            }
        }
        let side =
            |path: Option<&str>, name| path.map(PathBuf::from).or_fail(format!("no --{name}\n{USAGE}"));
        plan.against_old = old.is_some();
        plan.programs = match (only, old) {
            (None, _) => vec![side(old.or(go), "go")?, side(ours, "ours")?],
            (Some("go"), None) => vec![side(go, "go")?],
            (Some("ours"), None) => vec![side(ours, "ours")?],
            _ => return fail("--only takes go or ours, and excludes --old"),
        };
        if nodes.is_some() {
            rows = rows.or(Some(if plan.members > 1 { nodes::CLUSTER_ROW } else { nodes::ROW }));
            plan.tls = plan.tls.take().map_or_else(|| Pki::create().map(Arc::new), Ok).map(Some)?;
        }
        plan.nodes = nodes.unwrap_or(plan.by_size(nodes::GOAL_NODES, 2_000, 50));
        plan.rows = select_rows(rows, plan.members)?;
        // Go's etcd falls behind the traffic of many nodes, so those rows may be saved without it.
        let may_be_alone = only == Some("ours") && plan.rows.iter().all(|row| row.starts_with(nodes::ROW));
        let is_partial = (only.is_some() && !may_be_alone) || cases.is_some();
        if plan.save && (is_partial || plan.against_old || plan.size != Size::Full) {
            return fail(
                "--save needs a full comparison with Go's etcd: omit --only, --old, --cases, --quick and --smoke",
            );
        }
        plan.row_time = Duration::from_secs(seconds.unwrap_or(plan.by_size(20, 4, 0)));
        plan.sick.cases = sick::select_cases(cases)?;
        plan.sick.fault_time =
            Duration::from_millis(seconds.map_or(plan.by_size(8_000, 4_000, 200), |secs| secs * 1_000));
        Ok(plan)
    }

    pub fn wants(&self, row: &str) -> bool {
        self.rows.contains(&row)
    }

    /// Scales a number of operations to the size of the run.
    pub fn sized(&self, ops: u64) -> u64 {
        (ops / self.by_size(1, 4, 50)).max(2)
    }

    /// Scales the number of keys of a large store.
    pub fn keys(&self, keys: u64) -> u64 {
        keys / self.by_size(1, 50, 2_000)
    }

    pub fn by_size<T>(&self, full: T, quick: T, smoke: T) -> T {
        match self.size {
            Size::Full => full,
            Size::Quick => quick,
            Size::Smoke => smoke,
        }
    }
}

/// Resolves the value of `--rows`.
pub fn select_rows(list: Option<&str>, members: usize) -> Outcome<Vec<&'static str>> {
    let mut known: Vec<&str> = if members > 1 {
        cluster::ROWS.iter().map(|row| row.name).chain(["catch-up"]).collect()
    } else {
        let others = [first_reads::ROW, "watch", "etcdctl", "maintenance", "million"];
        rows::ROWS.iter().map(|row| row.name).chain(others).collect()
    };
    let Some(list) = list else { return Ok(known) };
    if members <= 1 {
        known.extend(large_store::ROWS.into_iter().chain([overload::ROW, top::ROW, archive::ROW]));
        known.extend([nodes::ROW, nodes::IN_MEMORY_ROW, nodes::MOST_ROWS[0]]);
    } else if members == sick::ADDRESSES.len() {
        known.extend([catch_up::LARGE_ROW, small::idle::ROW, small::fleet::ROW]);
        known.extend([nodes::CLUSTER_ROW, nodes::MOST_ROWS[1], sick::ROW]);
    }
    if list == "all" {
        return Ok(known);
    }
    let find = |name| {
        let row = known.iter().copied().find(|row| *row == name);
        row.or_fail(format!("no row {name:?} with --members {members}; there are {}", known.join(" ")))
    };
    list.split(',').map(find).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepts(options: &str) -> bool {
        Plan::parse(&format!("--go a --ours b {options}").split(' ').map(str::to_owned).collect::<Vec<_>>())
            .is_ok()
    }

    #[test]
    fn only_full_comparisons_with_go_can_be_saved() {
        assert!(accepts("--save"));
        for option in ["--quick", "--smoke", "--only ours", "--old c", "--cases paused"] {
            assert!(accepts(option) && !accepts(&format!("--save {option}")), "{option}");
        }
    }

    #[test]
    fn unknown_rows_are_rejected() {
        assert!(accepts("--rows mixture --members 3"));
        assert!(!accepts("--rows get,mixture"));
    }
}
