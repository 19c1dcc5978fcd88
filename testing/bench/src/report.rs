//! Formats figures as Markdown tables. A cell shows the median over the runs.

use crate::results::{Record, Results, Sample, median};
use crate::rows::COLUMNS;

/// Returns a table with one line per figure of a row.
pub fn figures(record: &Record, baseline: &str) -> String {
    let is_comparison = record.runs.iter().any(|run| run.len() > 1);
    let mut table = if is_comparison {
        format!("| `{}` | {baseline} | ours | ratio |\n|---|---:|---:|---:|\n", record.row)
    } else {
        format!("| `{}` | value |\n|---|---:|\n", record.row)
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
    let mut table = format!("| row | {} |\n|---|{}\n", COLUMNS.join(" | "), "---|".repeat(COLUMNS.len()));
    for row in rows {
        let line = match results.row(row) {
            Some(record) => COLUMNS.map(|name| cells(&record.samples(name)).join(" / ")).join(" | "),
            None => "not measured".to_owned(),
        };
        table += &format!("| `{row}` | {line} |\n");
    }
    table
}

/// Formats the baseline's value, ours, and their ratio.
pub fn cells(samples: &[Sample]) -> [String; 3] {
    let baseline = median(samples.iter().filter_map(|sample| sample.baseline)).map(short);
    let ours = median(samples.iter().map(|sample| sample.ours)).map(short);
    let ratio = median(samples.iter().filter_map(Sample::ratio)).map(|ratio| format!("**{ratio:.2}**"));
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
