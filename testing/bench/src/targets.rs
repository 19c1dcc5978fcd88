//! The performance targets, and their comparison with the saved results.

use crate::report::short;
use crate::results::{
    CALL_CPU, COLD_START, CPU, DURATION, LONGEST_PUT, RATE, REFUSED_PUTS, Results, Sample, WARM_START,
};
use crate::{catch_up, nodes, small};

/// The minimum number of runs of a row. A target must hold in every run.
const RUNS_MIN: usize = 3;

/// Ratios are ours over Go's in the same run.
#[derive(Clone, Copy)]
enum Bound {
    MaxRatio(f64),
    MinRatio(f64),
    Max(f64),
}

/// Row, figure and bound. A quotient is the goal over etcd 3.7.3's figure on two cores, in ms or s.
const TARGETS: [(&str, &str, Bound); 24] = [
    ("list4/tls", CPU, Bound::MaxRatio(8.0 / 39.0)),
    ("put100/tls", RATE, Bound::MinRatio(3.8)),
    ("get/tls", RATE, Bound::MinRatio(5.5)),
    ("watch/tls", RATE, Bound::MinRatio(7.8)),
    ("etcdctl/tls", CALL_CPU, Bound::MaxRatio(10.0 / 15.0)),
    ("start3m/tls", COLD_START, Bound::MaxRatio(2.0 / 6.2)),
    ("start10m/tls", COLD_START, Bound::MaxRatio(6.0 / 26.0)),
    ("start10m/tls", WARM_START, Bound::MaxRatio(4.0 / 23.0)),
    ("defrag10m/tls", DURATION, Bound::MaxRatio(40.0 / 32.0)),
    ("defrag10m/tls", LONGEST_PUT, Bound::Max(500.0)),
    ("defrag10m/tls", REFUSED_PUTS, Bound::Max(0.0)),
    ("idle", small::WRITTEN, Bound::MaxRatio(1.0 / 4.0)),
    ("idle", small::SPACE, Bound::MaxRatio(1.0 / 8.0)),
    ("idle", small::MILLICORES, Bound::MaxRatio(1.0 / 3.0)),
    ("idle", small::MEMORY, Bound::MaxRatio(1.0 / 2.0)),
    ("nodes/tls", nodes::REFUSED, Bound::Max(0.0)),
    ("nodes/tls", nodes::WRITE_P99, Bound::Max(nodes::WRITE_P99_MS_MAX)),
    ("nodes/tls", nodes::EVENT_P99, Bound::Max(nodes::EVENT_P99_MS_MAX)),
    ("nodes/tls", nodes::MEMORY, Bound::Max(nodes::MEMORY_MIB_MAX)),
    ("nodes/tls", nodes::LATE_GROWTH, Bound::Max(2.0)),
    ("catch-up", catch_up::TIME, Bound::MaxRatio(0.5)),
    ("catch-up", catch_up::P99, Bound::MaxRatio(1.0)),
    (catch_up::LARGE_ROW, catch_up::TIME, Bound::MaxRatio(0.5)),
    (catch_up::LARGE_ROW, catch_up::P99, Bound::MaxRatio(1.0)),
];

/// Row, figure and an ordinary case in which the target is not known to hold, although the saved runs pass.
const RESERVATIONS: [(&str, &str, &str); 2] = [
    ("list4/tls", CPU, "runs of 10 s can miss it"),
    ("defrag10m/tls", LONGEST_PUT, "a cached file can miss it"),
];

#[derive(Debug, PartialEq)]
enum Verdict {
    Met,
    /// The saved runs pass, but the target has one of the [`RESERVATIONS`].
    Reserved(&'static str),
    Missed,
    TooFewRuns,
}

impl Bound {
    /// Returns the bounded quantity for each run.
    fn values(self, results: &Results, row: &str, figure: &str) -> Vec<f64> {
        let samples = results.row(row).map(|record| record.samples(figure)).unwrap_or_default();
        match self {
            Bound::Max(_) => samples.iter().map(|sample| sample.ours).collect(),
            Bound::MaxRatio(_) | Bound::MinRatio(_) => samples.iter().filter_map(Sample::ratio).collect(),
        }
    }

    fn judge(self, results: &Results, row: &str, figure: &str) -> Verdict {
        let values = self.values(results, row, figure);
        let holds = values.iter().all(|value| match self {
            Bound::Max(limit) | Bound::MaxRatio(limit) => *value <= limit,
            Bound::MinRatio(limit) => *value >= limit,
        });
        let reservation = RESERVATIONS.iter().find(|entry| (entry.0, entry.1) == (row, figure));
        match holds {
            false => Verdict::Missed,
            true if values.len() < RUNS_MIN => Verdict::TooFewRuns,
            true => reservation.map_or(Verdict::Met, |(_, _, case)| Verdict::Reserved(case)),
        }
    }
}

/// Counts the targets that the saved runs miss, or that lack runs.
pub fn unmet(results: &Results) -> usize {
    let verdicts = TARGETS.iter().map(|(row, figure, bound)| bound.judge(results, row, figure));
    verdicts.filter(|verdict| matches!(verdict, Verdict::Missed | Verdict::TooFewRuns)).count()
}

pub fn table(results: &Results) -> String {
    let mut table = "| row | figure | target | each run | result |\n".to_owned();
    table += "|---|---|---|---|---|\n";
    for (row, figure, bound) in TARGETS {
        let target = match bound {
            Bound::MaxRatio(limit) => format!("≤ {} × etcd", short(limit)),
            Bound::MinRatio(limit) => format!("≥ {} × etcd", short(limit)),
            Bound::Max(limit) => format!("≤ {}", short(limit)),
        };
        let runs: Vec<String> = bound.values(results, row, figure).into_iter().map(short).collect();
        let result = match bound.judge(results, row, figure) {
            Verdict::Met => "met".to_owned(),
            Verdict::Reserved(case) => format!("**not assured**: {case}"),
            Verdict::Missed => "**missed**".to_owned(),
            Verdict::TooFewRuns => format!("**{} of {} runs measured**", runs.len(), RUNS_MIN),
        };
        table += &format!("| `{row}` | {figure} | {target} | {} | {result} |\n", runs.join(", "));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::Record;

    fn judge(bound: Bound, runs: &[&[f64]]) -> Verdict {
        bound.judge(&Results(vec![Record::example("row", RATE, runs)]), "row", RATE)
    }

    #[test]
    fn a_target_must_hold_against_go_in_each_run() {
        let runs: [&[f64]; 3] = [&[1.0, 4.0], &[10.0, 30.0], &[2.0, 10.0]];
        for bound in [Bound::MinRatio(3.0), Bound::MaxRatio(5.0), Bound::Max(30.0)] {
            assert_eq!(judge(bound, &runs), Verdict::Met);
            assert_eq!(judge(bound, &runs[..2]), Verdict::TooFewRuns);
        }
        for bound in [Bound::MinRatio(3.1), Bound::MaxRatio(4.9), Bound::Max(29.0)] {
            assert_eq!(judge(bound, &runs), Verdict::Missed);
        }
    }

    #[test]
    fn a_target_with_a_reservation_is_never_shown_as_met() {
        let line = |longest_ms: f64| {
            let record = Record::example("defrag10m/tls", LONGEST_PUT, &[&[9_000.0, longest_ms][..]; 3]);
            table(&Results(vec![record])).lines().find(|line| line.contains(LONGEST_PUT)).unwrap().to_owned()
        };
        assert!(line(50.0).ends_with("| **not assured**: a cached file can miss it |"));
        assert!(line(600.0).ends_with("| **missed** |"));
    }

    #[test]
    fn absent_figures_meet_no_target() {
        assert_eq!(unmet(&Results(Vec::new())), TARGETS.len());
        assert_eq!(judge(Bound::MaxRatio(9.0), &[&[1.0], &[1.0], &[1.0]]), Verdict::TooFewRuns);
    }
}
