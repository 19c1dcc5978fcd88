//! Measured figures, and the file that keeps them: one line of JSON per row.

use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};
use support::failure::{During, Outcome};

use crate::{Plan, nodes, sick};

// The names of the figures that targets and headlines refer to.
pub const RATE: &str = "per s";
pub const CPU: &str = "CPU µs/op";
pub const CALL_CPU: &str = "CPU ms/call";
pub const DURATION: &str = "duration, s";
pub const COLD_START: &str = "cold start, s";
pub const WARM_START: &str = "warm start, s";
pub const LONGEST_PUT: &str = "longest put, ms";
pub const REFUSED_PUTS: &str = "refused puts";
pub const PEAK_MEMORY: &str = "peak MiB";
pub const COMPLETE_LISTS: &str = "complete lists";
pub const SMALL_CALLS_P99: &str = "p99 of small calls beside the lists, ms";

/// The named values of one server in one run.
pub type Figures = Vec<(String, f64)>;
/// The figures of each server, in the order of [`Plan::programs`].
pub type Run = Vec<Figures>;

pub fn figures<'a>(values: impl IntoIterator<Item = (&'a str, f64)>) -> Figures {
    values.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

pub fn value(figures: &Figures, name: &str) -> Option<f64> {
    figures.iter().find(|(known, _)| known == name).map(|(_, value)| *value)
}

/// Separates the name of a time series from the index of a value.
const SERIES_MARK: char = '@';

/// Turns a time series into figures, which tables omit.
pub fn series_figures(name: &str, values: &[f64]) -> Figures {
    values.iter().enumerate().map(|(at, value)| (format!("{name}{SERIES_MARK}{at}"), *value)).collect()
}

/// Returns the values that were given to [`series_figures`].
pub fn series(figures: &Figures, name: &str) -> Vec<f64> {
    let prefix = format!("{name}{SERIES_MARK}");
    figures.iter().filter(|(name, _)| name.starts_with(&prefix)).map(|(_, value)| *value).collect()
}

/// All runs of one row, from one invocation.
#[derive(Default, Deserialize, Serialize)]
pub struct Record {
    /// The row's name, followed by `/tls` if it ran over TLS.
    pub row: String,
    pub options: String,
    pub machine: String,
    pub runs: Vec<Run>,
}

/// One figure in one run.
#[derive(Clone, Copy)]
pub struct Sample {
    pub baseline: Option<f64>,
    pub ours: f64,
}

impl Sample {
    /// Returns ours over the baseline, or `None` if the baseline is absent or zero.
    pub fn ratio(&self) -> Option<f64> {
        self.baseline.filter(|baseline| *baseline > 0.0).map(|baseline| self.ours / baseline)
    }
}

impl Record {
    pub fn new(name: &str, plan: &Plan, machine: &str, runs: Vec<Run>) -> Record {
        let mut row = name.to_owned();
        let time = if name == sick::ROW { plan.sick.fault_time } else { plan.row_time };
        let mut options = format!("--seconds {} --runs {}", time.as_secs(), plan.runs);
        if let Some(time) = plan.sick.healthy_time.filter(|_| name == sick::ROW) {
            options += &format!(" --minutes {}", time.as_secs() / 60);
        }
        if name.starts_with(nodes::ROW) {
            options += &format!(" --nodes {}", plan.nodes);
            if plan.nodes != nodes::GOAL_NODES {
                row += &format!("@{}", plan.nodes);
            }
        }
        if plan.programs.len() == 1 {
            options += " --only ours";
        }
        if plan.members > 1 {
            options += &format!(" --members {}", plan.members);
        }
        if plan.tls.is_some() {
            row += "/tls";
            options += " --tls";
        }
        Record { row, options, machine: machine.to_owned(), runs }
    }

    /// Returns the name that `--rows` takes.
    pub fn name(&self) -> &str {
        row_name(&self.row)
    }

    /// Returns the value of `--seconds` with which the row was measured.
    pub fn seconds(&self) -> Option<&str> {
        self.options.strip_prefix("--seconds ")?.split(' ').next()
    }

    pub fn figure_names(&self) -> impl Iterator<Item = &str> {
        let names = self.runs.iter().flatten().take(1).flatten().map(|(name, _)| name.as_str());
        names.filter(|name| !name.contains(SERIES_MARK))
    }

    /// Returns one sample for each run that has the figure.
    pub fn samples(&self, figure: &str) -> Vec<Sample> {
        let value = |side: &Figures| value(side, figure);
        let sample = |run: &Run| {
            let (ours, others) = run.split_last()?;
            Some(Sample { baseline: others.first().and_then(value), ours: value(ours)? })
        };
        self.runs.iter().filter_map(sample).collect()
    }

    /// Returns a record of one figure, with the values of each server in each run.
    #[cfg(test)]
    pub fn example(row: &str, figure: &str, runs: &[&[f64]]) -> Record {
        let runs = runs.iter().map(|run| run.iter().map(|value| figures([(figure, *value)])).collect());
        Record { row: row.to_owned(), runs: runs.collect(), ..Record::default() }
    }
}

/// Removes the number of nodes and `/tls` from the key of a record.
pub fn row_name(key: &str) -> &str {
    key.split(['@', '/']).next().unwrap_or(key)
}

pub struct Results(pub Vec<Record>);

impl Results {
    /// Reads the file. A missing file counts as empty.
    pub fn read(file: &Path) -> Outcome<Results> {
        let text = if file.try_exists()? { fs::read_to_string(file)? } else { String::new() };
        text.lines().map(serde_json::from_str).collect::<Result<_, _>>().map(Results).during(file.display())
    }

    /// Adds a record to the file, and removes all earlier figures of its row.
    pub fn save(file: &Path, record: Record) -> Outcome {
        let Results(mut records) = Results::read(file)?;
        records.retain(|earlier| earlier.row != record.row);
        records.push(record);
        records.sort_by(|left, right| left.row.cmp(&right.row));
        let lines = records.iter().map(serde_json::to_string).collect::<Result<Vec<_>, _>>()?;
        fs::write(file, lines.join("\n") + "\n").during(file.display())
    }

    pub fn row(&self, row: &str) -> Option<&Record> {
        self.0.iter().find(|record| record.row == row)
    }
}

pub fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let upper = *values.get(values.len() / 2)?;
    Some(upper.midpoint(values[(values.len() - 1) / 2]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saving_a_row_replaces_even_better_figures_and_keeps_other_rows() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("results");
        Results::save(&file, Record::example("get", RATE, &[&[9.0], &[8.0]])).unwrap();
        Results::save(&file, Record::example("get/tls", RATE, &[&[5.0]])).unwrap();
        Results::save(&file, Record::example("get", RATE, &[&[2.0]])).unwrap();
        let results = Results::read(&file).unwrap();
        assert_eq!(results.row("get").unwrap().runs, [[figures([(RATE, 2.0)])]]);
        assert_eq!(results.row("get/tls").unwrap().runs, [[figures([(RATE, 5.0)])]]);
    }
}
