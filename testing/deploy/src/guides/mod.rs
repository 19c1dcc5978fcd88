//! Runs the commands of the guides in `docs/` on systemd containers, and checks their effects.

mod auth;
mod certificates;
mod cluster;
mod distributions;
mod host;
mod monitoring;
mod operations;
mod quickstart;

use std::thread;

use crate::options::Options;
use cluster::Cluster;
use host::Host;
use monitoring::Prometheus;
use support::failure::{During, Outcome, fail};
use support::guide::Guide;

type Part = fn(&Options) -> Outcome;

pub fn run(options: &Options) -> Outcome {
    // Most of the time is spent waiting, so the parts run concurrently.
    let parts: [Part; 2] = [three_masters, single_machines];
    concurrently(&parts, |part| part(options))
}

fn single_machines(options: &Options) -> Outcome {
    let host = Host::boot(options, "single")?;
    check("the quick start", quickstart::run(&host))?;
    check("the certificate script", certificates::script(&host))?;
    check("each alert fires on its own trouble", monitoring::unit_tests(options))?;
    check("RKE2's member switches and goes back", distributions::run(options, "rke2"))?;
    check("Talos's member switches and goes back", distributions::run(options, "talos"))
}

fn three_masters(options: &Options) -> Outcome {
    let cluster = &check("three masters with TLS", Cluster::set_up(options))?;
    let prometheus = check("no alert on a healthy cluster", Prometheus::start(cluster))?;
    let guide = &Guide::read("docs/operations.md")?;
    check("a full quota, with its alert", operations::full_quota(cluster, guide, &prometheus))?;
    check("all rules and panels evaluate", prometheus.check_queries())?;
    check("a higher quota and an upgrade", operations::rolling_changes(cluster, guide))?;
    check("renewed certificates", certificates::renew(cluster, guide))?;
    check("a lost member", operations::lost_member(cluster, guide))?;
    check("a lost majority", operations::lost_majority(cluster, guide))?;
    check("backup and restore", operations::backup_and_restore(cluster, guide))?;
    check("a new CA", certificates::replace_ca(cluster, guide))?;
    check("authentication, and a forgotten root password", auth::run(cluster))?;
    guide.finish()
}

/// Prints the name of a check that passed, or adds the name to its error.
fn check<T>(name: &str, outcome: Outcome<T>) -> Outcome<T> {
    outcome.inspect(|_| println!("   {name}: good")).during(name)
}

/// Runs `action` on a thread for each item, and joins all errors.
fn concurrently<T: Sync>(items: &[T], action: impl Fn(&T) -> Outcome + Sync) -> Outcome {
    let errors: Vec<String> = thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| action(item))).collect();
        threads
            .into_iter()
            .filter_map(|thread| thread.join().expect("a check panicked").err())
            .map(String::from)
            .collect()
    });
    if errors.is_empty() { Ok(()) } else { fail(errors.join("\n")) }
}
