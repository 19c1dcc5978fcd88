//! One cluster per server, with default timeouts. Both run at the same time. Each figure is the mean of the members.

use std::path::Path;
use std::time::{Duration, Instant};

use support::failure::{Outcome, ensure};

use super::{KEYS, MEMORY, MILLICORES, PREFIX, SPACE, VALUE_BYTES, WARM_UP, WRITTEN, trickle};
use crate::Plan;
use crate::load::Pool;
use crate::results::{Run, figures};
use crate::server::{Counters, Server};
use crate::work::Put;

pub const ROW: &str = "idle";

/// Wake-ups are counted for this long, without writes.
const REST: Duration = Duration::from_secs(4);

pub fn run(plan: &Plan, homes: &[&Path]) -> Outcome<Run> {
    let mut clusters = Vec::new();
    for (side, program) in plan.programs.iter().enumerate() {
        let folders = homes.iter().cycle().take(plan.members).map(|home| home.join(side.to_string()));
        let members = Server::start_cluster(program, &folders.collect::<Vec<_>>(), plan, &[])?;
        // An apiserver creates its first objects a few at a time.
        Pool::open(&members[0].endpoint, 1)?.run(
            8,
            plan.sized(KEYS),
            &mut Put::new(PREFIX, KEYS, VALUE_BYTES),
        )?;
        clusters.push(members);
    }
    let endpoints = (0..plan.members).flat_map(|at| clusters.iter().map(move |it| it[at].endpoint.clone()));
    let mut pool = Pool::open_all(&endpoints.collect::<Vec<_>>(), 1)?;
    let short = Duration::from_millis(200);
    trickle(&mut pool, clusters.len(), plan.by_size(WARM_UP, WARM_UP, short))?;
    let writing = per_second(&clusters, || {
        let failed = trickle(&mut pool, clusters.len(), plan.row_time.max(short))?.failed;
        ensure!(failed == 0 || plan.row_time.is_zero(), "{failed} puts failed");
        Ok(())
    })?;
    let resting = per_second(&clusters, || {
        std::thread::sleep(plan.by_size(REST, REST, short));
        Ok(())
    })?;
    let summary = |((members, writing), resting): ((&Vec<Server>, Counters), Counters)| {
        let mean = |of: fn(&Server) -> Outcome<f64>| -> Outcome<f64> {
            Ok(members.iter().map(of).sum::<Outcome<f64>>()? / members.len() as f64)
        };
        Ok(figures([
            (WRITTEN, writing.written_bytes * 86_400.0 / f64::from(1 << 30)),
            (SPACE, mean(Server::space_mib)?),
            (MILLICORES, writing.cpu_seconds * 1000.0),
            (MEMORY, mean(|member| Ok(member.memory()?.anonymous))?),
            ("wake-ups per second", writing.wake_ups),
            ("wake-ups per second without writes", resting.wake_ups),
        ]))
    };
    clusters.iter().zip(writing).zip(resting).map(summary).collect()
}

/// Returns for each cluster how fast a member's counters grow while `work` runs.
fn per_second(clusters: &[Vec<Server>], work: impl FnOnce() -> Outcome) -> Outcome<Vec<Counters>> {
    let read = || clusters.iter().map(|members| Counters::of(members)).collect::<Outcome<Vec<_>>>();
    let (before, started) = (read()?, Instant::now());
    work()?;
    let member_seconds = started.elapsed().as_secs_f64() * clusters[0].len() as f64;
    Ok(read()?.iter().zip(&before).map(|(after, before)| after.rate_since(before, member_seconds)).collect())
}
