//! A hundred clusters on one machine, started at once. The servers run one after the other. Each figure is a sum.

use std::path::Path;
use std::time::{Duration, Instant};

use support::failure::{Outcome, ensure};
use support::process::Signal;

use super::{WARM_UP, WRITTEN, trickle};
use crate::Plan;
use crate::load::Pool;
use crate::results::{Figures, Run, figures};
use crate::server::{Counters, Server};

pub const ROW: &str = "fleet";

pub fn run(plan: &Plan, homes: &[&Path]) -> Outcome<Run> {
    ensure!(plan.tls.is_none(), "this row runs without --tls");
    plan.programs.iter().map(|program| measure(program, plan, homes[0])).collect()
}

fn measure(program: &Path, plan: &Plan, home: &Path) -> Outcome<Figures> {
    let (folder, count) = (tempfile::tempdir_in(home)?, plan.by_size(100, 25, 2));
    let started = Instant::now();
    let mut members = Vec::new();
    for cluster in 0..count {
        let define = |at| {
            let mut member = Server::define(program, at, &folder.path().join(cluster.to_string()), plan)?;
            // A test has too few ports for all members, so each cluster gets its own loopback address.
            for url in [&mut member.client_url, &mut member.peer_url] {
                url.address.set_ip([127, 0, 1 + cluster as u8, 1].into());
            }
            Ok(member)
        };
        members.extend(Server::spawn((0..plan.members).map(define).collect::<Outcome<_>>()?, plan)?);
    }
    members.iter_mut().try_for_each(Server::wait_until_serving)?;
    let ready_secs = started.elapsed().as_secs_f64();
    eprintln!("{count} clusters are ready after {ready_secs:.1} s");

    let endpoints: Vec<_> = members.iter().step_by(plan.members).map(|it| it.endpoint.clone()).collect();
    let short = Duration::from_millis(200);
    trickle(&mut Pool::open_all(&endpoints, 1)?, count, plan.by_size(WARM_UP, WARM_UP, short))?;
    // New connections, because an overloaded server may still answer puts of the warm-up.
    let mut pool = Pool::open_all(&endpoints, 1)?;
    let (before, started) = (Counters::of(&members)?, Instant::now());
    let puts = trickle(&mut pool, count, plan.row_time.max(short))?;
    let rate = Counters::of(&members)?.rate_since(&before, started.elapsed().as_secs_f64());
    let gib = |of: fn(&Server) -> Outcome<f64>| {
        members.iter().map(of).sum::<Outcome<f64>>().map(|mib| mib / 1024.0)
    };
    let all = figures([
        ("until all are ready, s", ready_secs),
        ("CPU, cores", rate.cpu_seconds),
        ("anonymous memory, GiB", gib(|member| Ok(member.memory()?.anonymous))?),
        ("disk space, GiB", gib(Server::space_mib)?),
        (WRITTEN, rate.written_bytes * 86_400.0 / f64::from(1 << 30)),
        ("p99 of puts, ms", puts.latencies.quantile_ms(990)),
        ("failed puts", f64::from(puts.failed)),
    ]);
    // On an overloaded machine, waiting for one member after the other would take minutes.
    members.iter_mut().try_for_each(|server| server.member.process()?.signal(Signal::KILL))?;
    Ok(all)
}
