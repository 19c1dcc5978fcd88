//! Formats figures as Markdown tables. A table names the number of runs, and shows the median if there are several.

use std::collections::BTreeMap;

use crate::results::{Record, Results, Sample, median};
use crate::rows::COLUMNS;
use crate::{archive, cluster, nodes, rows, small};

/// Returns a table with one line per figure of a row.
pub fn figures(record: &Record, baseline: &str) -> String {
    let is_comparison = record.runs.iter().any(|run| run.len() > 1);
    let title = format!("`{}`, {}", record.row, basis(record));
    let mut table = if is_comparison {
        format!("| {title} | {baseline} | Kelson | ratio |\n|---|---:|---:|---:|\n")
    } else {
        format!("| {title} | value |\n|---|---:|\n")
    };
    for name in record.figure_names() {
        let cells = cells(&record.samples(name));
        table +=
            &format!("| {name} | {} |\n", if is_comparison { cells.join(" | ") } else { cells[1].clone() });
    }
    table
}

/// Returns a table with one line per closed-loop row.
pub fn loads(results: &Results, rows: &[&str]) -> String {
    let mut table =
        format!("| row | basis | {} |\n|---|---|{}\n", COLUMNS.join(" | "), "---|".repeat(COLUMNS.len()));
    for row in rows {
        let line = match results.row(row) {
            Some(record) => {
                let columns = COLUMNS.map(|name| cells(&record.samples(name)).join(" / "));
                format!("{} | {}", basis(record), columns.join(" | "))
            }
            None => "not measured".to_owned(),
        };
        table += &format!("| `{row}` | {line} |\n");
    }
    table
}

/// Returns a shell block with the commands that repeat the measurements, grouped by machine.
pub fn commands(results: &Results) -> String {
    let mut machines: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for record in &results.0 {
        let rows = machines.entry(&record.machine).or_default().entry(&record.options).or_default();
        rows.push(record.name());
    }
    let mut text = "```sh\n".to_owned();
    for (machine, commands) in machines {
        text += &format!("# Measured on {machine}:\n");
        for (options, rows) in commands {
            text += &format!("cargo xtask bench --save {options} --rows {}\n", rows.join(","));
        }
    }
    text + "```\n"
}

/// Describes the runs from which a row's figures come, for example "one run of 2 s".
pub fn basis(record: &Record) -> String {
    let runs = match record.runs.len() {
        1 => "one run".to_owned(),
        count => format!("median of {count} runs"),
    };
    match record.seconds().filter(|_| is_timed(record.name())) {
        Some(seconds) => format!("{runs} of {seconds} s"),
        None => runs,
    }
}

/// Returns whether a row ends after `--seconds`. The other rows end when their work is done.
fn is_timed(name: &str) -> bool {
    ["watch", archive::ROW, small::idle::ROW, small::fleet::ROW].contains(&name)
        || name.starts_with(nodes::ROW)
        || rows::ROWS.iter().any(|row| row.name == name)
        || cluster::ROWS.iter().any(|row| row.name == name)
}

/// Formats the baseline's value, ours, and their ratio.
pub fn cells(samples: &[Sample]) -> [String; 3] {
    let baseline = median(samples.iter().filter_map(|sample| sample.baseline)).map(short);
    let ours = median(samples.iter().map(|sample| sample.ours)).map(short);
    let ratio = median(samples.iter().filter_map(Sample::ratio)).map(|ratio| format!("**{}**", short(ratio)));
    [baseline, ours, ratio].map(|cell| cell.unwrap_or_else(|| "–".to_owned()))
}

/// Formats a value with about three significant digits.
pub fn short(value: f64) -> String {
    match value {
        value if value >= 100.0 || value.fract() == 0.0 => format!("{value:.0}"),
        value if value >= 10.0 => format!("{value:.1}"),
        value if value >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::RATE;

    #[test]
    fn only_several_runs_have_a_median_and_only_timed_rows_a_duration() {
        let basis_of = |row, count| {
            let record = Record::example(row, RATE, &vec![&[1.0, 2.0][..]; count]);
            basis(&Record { options: "--seconds 2 --runs 3".to_owned(), ..record })
        };
        assert_eq!(basis_of("put1", 1), "one run of 2 s");
        assert_eq!(basis_of("get/tls", 3), "median of 3 runs of 2 s");
        assert_eq!(basis_of("load10m/tls", 1), "one run");
    }
}
