//! Takes a cluster of etcd 3.7 and one of ours through the same events, and compares their logs and metrics.

mod log;
mod metrics;
mod scenario;

use support::failure::{During, Outcome, fail};

use crate::Builds;

pub fn run(builds: &Builds) -> Outcome<String> {
    let theirs = scenario::run(&builds.etcd_3_7).during("etcd")?;
    let ours = scenario::run(&builds.ours).during("ours")?;
    let mut differences = log::differences(&theirs.log, &ours.log);
    differences.extend(metrics::differences(&theirs.moved, &ours.moved));
    if !differences.is_empty() {
        return fail(differences.join("\n"));
    }
    let (messages, metrics) =
        (log::compared_messages().count(), theirs.moved.intersection(&ours.moved).count());
    Ok(format!("{messages} log messages have etcd's fields, and {metrics} metrics move in both"))
}
