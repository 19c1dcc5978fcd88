//! The row's tables: all figures, and the goals.

use super::cases::{self, Case, Goal};
use super::figures::{
    EVENT_P99, FAILED_PUTS, FAILED_READS, FAULT_SECS, LEADER_CHANGES, LONGEST_GAP, NEW_LEADER_AFTER, PUT_P50,
    PUT_P99, READ_P99,
};
use crate::report::{basis, short};
use crate::results::{Record, median, value};

const COLUMNS: [&str; 9] = [
    PUT_P50,
    PUT_P99,
    READ_P99,
    EVENT_P99,
    FAILED_PUTS,
    FAILED_READS,
    LONGEST_GAP,
    LEADER_CHANGES,
    NEW_LEADER_AFTER,
];

/// Returns a table with one line per case, and the figures of all servers in each cell.
pub fn figures(record: &Record) -> String {
    let mut table = format!("| case | {} |\n|---|{}\n", COLUMNS.join(" | "), "---:|".repeat(COLUMNS.len()));
    for case in measured_cases(record) {
        let columns = COLUMNS.map(|figure| cells(record, case, figure).join(" / "));
        table += &format!("| `{}` | {} |\n", case.name, columns.join(" | "));
    }
    table
}

/// Returns a table with one line per goal. The verdict is about the last server.
pub fn goals(record: &Record, baseline: &str) -> String {
    let sides = if side_count(record) > 1 { vec![baseline, "Kelson"] } else { vec!["value"] };
    let mut table = format!("| fault | figure | goal | {} | result |\n", sides.join(" | "));
    table += &format!("|---|---|---:|{}---|\n", "---:|".repeat(sides.len()));
    for case in measured_cases(record) {
        let secs = values(record, 0, case, FAULT_SECS).flatten().fold(0.0, f64::max);
        let mut title = format!("{}, for {secs:.0} s; clients of {}", case.title, case.through());
        for goal @ &(figure, limit) in case.goals {
            let result = if is_met(record, case, goal) { "met" } else { "**missed**" };
            let (title, cells) = (std::mem::take(&mut title), cells(record, case, figure).join(" | "));
            table += &format!("| {title} | {figure} | ≤ {} | {cells} | {result} |\n", short(limit));
        }
    }
    format!("{table}\nFrom {} on {}.\n", basis(record), record.machine)
}

/// Counts the goals that the record misses or lacks.
pub fn unmet(record: Option<&Record>) -> usize {
    let goals = cases::usual().flat_map(|case| case.goals.iter().map(move |goal| (case, goal)));
    goals.filter(|(case, goal)| !record.is_some_and(|record| is_met(record, case, goal))).count()
}

/// Returns whether the goal holds in every run. An absent figure misses it.
fn is_met(record: &Record, case: &Case, (figure, limit): &Goal) -> bool {
    let Some(ours) = side_count(record).checked_sub(1) else { return false };
    values(record, ours, case, figure).all(|value| value.is_some_and(|value| value <= *limit))
}

fn measured_cases(record: &Record) -> impl Iterator<Item = &'static Case> {
    cases::all().filter(|case| values(record, 0, case, FAULT_SECS).any(|value| value.is_some()))
}

fn side_count(record: &Record) -> usize {
    record.runs.first().map_or(0, Vec::len)
}

/// Returns one server's value of a figure in each run.
fn values(record: &Record, side: usize, case: &Case, figure: &str) -> impl Iterator<Item = Option<f64>> {
    let name = case.figure(figure);
    record.runs.iter().map(move |run| value(run.get(side)?, &name))
}

/// Formats each server's median of a figure.
fn cells(record: &Record, case: &Case, figure: &str) -> Vec<String> {
    let cell =
        |side| median(values(record, side, case, figure).flatten()).map_or_else(|| "–".to_owned(), short);
    (0..side_count(record)).map(cell).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::Figures;

    #[test]
    fn a_goal_must_hold_in_every_run_and_a_leader_that_stays_misses_the_hand_over() {
        let side = |after_ms: Option<f64>| -> Figures {
            let after = after_ms.map(|ms| (format!("lossy-leader: {NEW_LEADER_AFTER}"), ms));
            after.into_iter().chain([(format!("lossy-leader: {FAULT_SECS}"), 8.0)]).collect()
        };
        let line = |ours: &[Option<f64>]| {
            let runs = ours.iter().map(|ms| vec![side(None), side(*ms)]).collect();
            let table = goals(&Record { runs, ..Record::default() }, "etcd");
            table.lines().find(|line| line.contains(NEW_LEADER_AFTER)).unwrap().to_owned()
        };
        assert!(line(&[Some(4_000.0)]).ends_with("| ≤ 5000 | – | 4000 | met |"));
        for ours in [&[Some(5_001.0)][..], &[None], &[Some(10.0), None]] {
            assert!(line(ours).ends_with("| **missed** |"), "{ours:?}");
        }
        assert_eq!(unmet(None), unmet(Some(&Record::default())));
    }
}
