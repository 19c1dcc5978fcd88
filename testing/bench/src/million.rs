//! A million keys of 1 KiB: load, memory, snapshot, restart, defragment.

use std::path::Path;

use support::failure::Outcome;

use crate::Plan;
use crate::load::Pool;
use crate::results::Run;
use crate::rows::{Side, start_all};
use crate::work::{Put, Repeated};

const KEYS: u64 = 1_000_000;
const CLIENTS: usize = 1_000;
const CONNECTIONS: usize = 100;
/// Puts per slice. The servers alternate after each slice.
const SLICE: u64 = 50_000;

pub fn run(plan: &Plan, home: &Path) -> Outcome<Run> {
    let mut servers = start_all(plan, home, &[])?;
    let keys = plan.keys(KEYS);
    let mut sides = vec![Side::default(); servers.len()];
    let mut work: Vec<Put> = servers.iter().map(|_| Put::new("registry/", keys, 1024)).collect();
    for loaded in (0..keys).step_by(SLICE as usize) {
        eprintln!("million: loaded {loaded} of {keys} keys");
        for ((server, put), side) in servers.iter().zip(&mut work).zip(&mut sides) {
            let mut pool = Pool::open(&server.endpoint, CONNECTIONS)?;
            side.measure(std::slice::from_ref(server), || pool.run(CLIENTS, SLICE.min(keys), put))?;
        }
    }
    let mut run: Run = sides.iter().map(Side::figures).collect();
    for (server, figures) in servers.iter_mut().zip(&mut run) {
        let mut note = |name: &str, value: f64| figures.push((name.to_owned(), value));
        note("anonymous memory after the load, MiB", server.memory()?.anonymous);
        note("file after the load, MiB", server.file_mib());
        server.reset_peak()?;
        let snapshot = Pool::open(&server.endpoint, 1)?.run(1, 1, &mut &Repeated::snapshot())?;
        note("snapshot, s", snapshot.seconds);
        note("snapshot, MiB", snapshot.bytes as f64 / (1024.0 * 1024.0));
        note("restart, s", server.restart()?);
        note("peak memory of the restart, MiB", server.memory()?.peak);
        note("anonymous memory after the restart, MiB", server.memory()?.anonymous);
        note(
            "defragment, s",
            Pool::open(&server.endpoint, 1)?.run(1, 1, &mut &Repeated::defragment())?.seconds,
        );
        note("second restart, s", server.restart()?);
    }
    Ok(run)
}
