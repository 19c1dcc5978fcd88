//! Measures one `etcdctl get`. Each server is called by the `etcdctl` in its own folder.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use support::failure::{Outcome, ensure};
use support::hardware::children_cpu_seconds;

use crate::Plan;
use crate::results::{CALL_CPU, Run, figures};
use crate::rows::start_all;
use crate::server::Server;

/// Calls per slice. The kernel reports their total CPU time in steps of 10 ms.
const CALLS: u64 = 50;
const SLICES: u64 = 2;

pub fn run(plan: &Plan, home: &Path) -> Outcome<Run> {
    let servers = start_all(plan, home, &[])?;
    let calls = plan.sized(CALLS);
    let mut totals = vec![(0.0, 0.0); servers.len()];
    for _ in 0..SLICES {
        for ((program, server), (cpu, elapsed)) in plan.programs.iter().zip(&servers).zip(&mut totals) {
            call(program, server, &["put", "greeting", "hello"], "OK\n")?;
            let (cpu_before, started) = (children_cpu_seconds()?, Instant::now());
            for _ in 0..calls {
                call(program, server, &["get", "greeting"], "greeting\nhello\n")?;
            }
            *elapsed += started.elapsed().as_secs_f64();
            *cpu += children_cpu_seconds()? - cpu_before;
        }
    }
    let ms = |seconds: f64| seconds * 1e3 / (calls * SLICES) as f64;
    Ok(totals
        .into_iter()
        .map(|(cpu, elapsed)| figures([(CALL_CPU, ms(cpu)), ("elapsed ms/call", ms(elapsed))]))
        .collect())
}

fn call(etcd: &Path, server: &Server, arguments: &[&str], expected: &str) -> Outcome {
    let mut command = Command::new(etcd.with_file_name("etcdctl"));
    command.env_clear().arg(format!("--endpoints={}", server.endpoint.url()));
    command.args(server.endpoint.tls.iter().flat_map(|pki| pki.credentials.etcdctl_flags())).args(arguments);
    let output = support::process::output(&mut command)?;
    ensure!(output == expected, "etcdctl printed {output:?} instead of {expected:?}");
    Ok(())
}
