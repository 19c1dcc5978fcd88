//! Formats the figures as tables, and writes them into the documents.
//!
//! The figures' home is `docs/kubernetes.md`. The README repeats some lines of its first table.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::failure::{During, OrFail, Outcome};
use support::{hardware, process};

use super::Figure;
use super::trace::Trace;
use crate::control_plane::Kubernetes;

const PAGE: &str = "docs/kubernetes.md";
const README: &str = "README.md";
const END_MARK: &str = "<!-- end -->";

/// The figures of both stores, in the same order.
pub struct Results<'a> {
    etcd: &'a [Figure],
    kelson: &'a [Figure],
    /// The last line of a table: the version of Kubernetes and the machine.
    setting: String,
}

impl<'a> Results<'a> {
    pub fn new(etcd: &'a [Figure], kelson: &'a [Figure], kubernetes: &Kubernetes) -> Outcome<Results<'a>> {
        let version =
            process::output(Command::new(kubernetes.programs.join("kube-apiserver")).arg("--version"))?;
        let encryption = if kubernetes.variant.encrypts { "with" } else { "without" };
        let setting =
            format!("{} {encryption} encryption at rest, on {}.", version.trim(), hardware::describe()?);
        Ok(Results { etcd, kelson, setting })
    }

    pub fn text(&self) -> String {
        format!("{}\n{}", self.figures(|_| true), self.traces())
    }

    /// Replaces the marked tables of the documents.
    pub fn save(&self) -> Outcome {
        replace(PAGE, "figures", &self.figures(|_| true))?;
        replace(PAGE, "traces", &self.traces())?;
        replace(README, "headlines", &self.figures(|figure| figure.is_headline))
    }

    fn figures(&self, is_shown: impl Fn(&Figure) -> bool) -> String {
        let mut table =
            "| through the API server | etcd | Kelson | ratio |\n|---|---:|---:|---:|\n".to_owned();
        for (etcd, kelson) in self.etcd.iter().zip(self.kelson).filter(|(figure, _)| is_shown(figure)) {
            let [theirs, ours, ratio] = [etcd.value, kelson.value, kelson.value / etcd.value].map(short);
            table += &format!("| {} | {theirs} | {ours} | **{ratio}** |\n", etcd.description);
        }
        format!("{table}\n{}\n", self.setting)
    }

    fn traces(&self) -> String {
        let mut table =
            "| etcd / Kelson | in all | calls to the store | in those calls | waiting for a cache \
                         | CPU of the store | CPU of Kubernetes |\n|---|---|---|---|---|---|---|\n"
                .to_owned();
        for (etcd, kelson) in self.etcd.iter().zip(self.kelson) {
            let (Some(theirs), Some(ours)) = (etcd.trace, kelson.trace) else { continue };
            let cell =
                |value: fn(&Trace) -> f64| format!("{} / {}", short(value(&theirs)), short(value(&ours)));
            let cells = [
                format!("{} / {}", short(etcd.value), short(kelson.value)),
                format!("{} / {}", theirs.store_calls, ours.store_calls),
                cell(|trace| trace.store_call_secs),
                cell(|trace| trace.cache_wait_secs),
                cell(|trace| trace.store_cpu_secs),
                cell(|trace| trace.kubernetes_cpu_secs),
            ];
            table += &format!("| {} | {} |\n", etcd.description, cells.join(" | "));
        }
        table
    }
}

/// Formats a value with up to three significant digits.
fn short(value: f64) -> String {
    match value {
        100.0.. => format!("{value:.0}"),
        10.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

fn path(page: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(page)
}

fn replace(page: &str, name: &str, table: &str) -> Outcome {
    let text = fs::read_to_string(path(page)).during(page)?;
    let [before, _, after] =
        split(&text, name).or_fail(format!("{page} has no marks for the table {name}"))?;
    fs::write(path(page), [before, table, after].concat()).during(page)
}

/// Returns the text before, inside and after a marked table. The marks belong to the outer parts.
fn split<'a>(text: &'a str, name: &str) -> Option<[&'a str; 3]> {
    let mark = format!("<!-- kubernetes: {name} -->\n");
    let (before, rest) = text.split_at(text.find(&mark)? + mark.len());
    let (table, after) = rest.split_at(rest.find(END_MARK)?);
    Some([before, table, after])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_durations_have_a_trace() {
        let figures = |rate, secs| {
            let trace = Trace { store_calls: 7.0, cache_wait_secs: secs / 2.0, ..Trace::default() };
            [("rate", rate, None), ("time", secs, Some(trace))].map(|(name, value, trace)| Figure {
                description: name.to_owned(),
                value,
                is_headline: true,
                trace,
            })
        };
        let (etcd, kelson) = (figures(20.0, 4.0), figures(400.0, 1.0));
        let text = Results { etcd: &etcd, kelson: &kelson, setting: "Here.".to_owned() }.text();
        assert!(
            text.contains("| rate | 20.0 | 400 | **20.0** |\n| time | 4.00 | 1.00 | **0.25** |\n\nHere.\n"),
            "{text}"
        );
        assert!(text.contains("---|\n| time | 4.00 / 1.00 | 7 / 7 | 0.00 / 0.00 | 2.00 / 0.50 |"), "{text}");
    }

    #[test]
    fn the_readme_repeats_lines_of_the_full_table() {
        let [readme, page] = [README, PAGE].map(|page| fs::read_to_string(path(page)).unwrap());
        let (headlines, figures) =
            (split(&readme, "headlines").unwrap()[1], split(&page, "figures").unwrap()[1]);
        assert!(headlines.lines().count() > 2 && split(&page, "traces").is_some());
        for line in headlines.lines() {
            assert!(figures.lines().any(|other| other == line), "{PAGE} lacks {line}");
        }
    }
}
