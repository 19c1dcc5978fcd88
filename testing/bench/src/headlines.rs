//! Selects the figures that `docs/performance.md` and the README show, and describes them in plain words.

use std::collections::BTreeSet;

use crate::report::{basis, cells};
use crate::results::{
    COLD_START, COMPLETE_LISTS, CPU, LONGEST_PUT, PEAK_MEMORY, RATE, Results, SMALL_CALLS_P99,
};

/// Row, figure and description.
type Headline = (&'static str, &'static str, &'static str);

const LONE_PUTS: Headline = ("put1", RATE, "Puts per second, one client");
const TLS_PUTS: Headline = ("put100/tls", RATE, "Puts per second, 100 clients, TLS");
const MIXTURE: Headline = ("mixture", RATE, "Requests per second, three members, a load like Kubernetes'");
const START: Headline = ("start10m/tls", COLD_START, "Seconds to start with ten million keys, uncached, TLS");
const LISTS: Headline =
    ("overload/tls", COMPLETE_LISTS, "Completed lists, of 100 large ones at once in 4 GiB, TLS");

const README: [Headline; 5] = [LONE_PUTS, TLS_PUTS, MIXTURE, START, LISTS];

const ALL: [Headline; 14] = [
    LONE_PUTS,
    ("put100", RATE, "Puts per second, 100 clients"),
    TLS_PUTS,
    ("get/tls", RATE, "Linearizable reads per second, 100 clients, TLS"),
    ("watch/tls", RATE, "Watch events per second, 10,000 watchers, TLS"),
    ("sizes/tls", RATE, "Updates per second, objects of 0.4 to 70 KiB, TLS"),
    MIXTURE,
    ("list4/tls", CPU, "CPU µs per list of 10,000 keys, TLS"),
    ("list4/tls", PEAK_MEMORY, "Peak MiB for four such lists at once"),
    ("txn", PEAK_MEMORY, "Peak MiB under transactions of 100 clients"),
    START,
    (
        "defrag10m/tls",
        LONGEST_PUT,
        "Longest put in ms while ten million keys are defragmented, uncached, TLS",
    ),
    LISTS,
    ("overload/tls", SMALL_CALLS_P99, "p99 in ms of small calls beside those lists"),
];

pub fn for_readme(results: &Results) -> String {
    table(results, &README)
}

pub fn all(results: &Results) -> String {
    table(results, &ALL)
}

/// Returns a table of the headlines, followed by the machines that measured them.
fn table(results: &Results, headlines: &[Headline]) -> String {
    let mut table = "| figure | etcd | Kelson | ratio | basis |\n|---|---:|---:|---:|---|\n".to_owned();
    let mut machines = BTreeSet::new();
    for (row, figure, description) in headlines {
        let line = match results.row(row) {
            Some(record) => {
                machines.insert(record.machine.as_str());
                format!("{} | {}", cells(&record.samples(figure)).join(" | "), basis(record))
            }
            None => "not measured".to_owned(),
        };
        table += &format!("| {description} | {line} |\n");
    }
    format!("{table}\nMeasured on {}.\n", Vec::from_iter(machines).join(", and on "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_headline_has_a_saved_figure() {
        let results = Results::read(&crate::results_file()).unwrap();
        for (row, figure, _) in ALL {
            assert!(!results.row(row).unwrap().samples(figure).is_empty(), "{row}: {figure}");
        }
    }
}
