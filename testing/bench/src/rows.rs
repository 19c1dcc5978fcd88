//! The single-member workloads that consist of one closed loop.

use std::path::Path;
use std::time::Instant;

use support::failure::Outcome;

use crate::Plan;
use crate::load::{Pool, Slice};
use crate::mixture::Mixture;
use crate::objects::{Objects, Shares};
use crate::results::{CPU, Figures, PEAK_MEMORY, RATE, figures};
use crate::server::{Memory, Server};
use crate::work::{Get, List, Put, RANGE, RANGE_STREAM, Update};

pub struct Row {
    pub name: &'static str,
    clients: usize,
    connections: usize,
    /// Operations per slice.
    ops: u64,
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    Put,
    Get(Get),
    /// The gRPC path and the number of 1 KiB values to list.
    List(&'static str, u64),
    Update,
    Objects(Shares),
}

const fn row(name: &'static str, clients: usize, connections: usize, ops: u64, kind: Kind) -> Row {
    Row { name, clients, connections, ops, kind }
}

pub const ROWS: &[Row] = &[
    row("put1", 1, 1, 1_000, Kind::Put),
    row("put100", 100, 10, 20_000, Kind::Put),
    row("put1000", 1_000, 100, 20_000, Kind::Put),
    row("get", 100, 10, 40_000, Kind::Get(Get::LINEARIZABLE)),
    row("sget", 100, 10, 40_000, Kind::Get(Get::SERIALIZABLE)),
    row("list1", 1, 1, 20, Kind::List(RANGE, 10_000)),
    row("list4", 4, 4, 20, Kind::List(RANGE, 10_000)),
    row("stream1", 1, 1, 20, Kind::List(RANGE_STREAM, 10_000)),
    row("stream4", 4, 4, 20, Kind::List(RANGE_STREAM, 10_000)),
    row("list100k", 1, 1, 2, Kind::List(RANGE, 100_000)),
    row("txn", 100, 10, 20_000, Kind::Update),
    row("sizes", 100, 10, 5_000, Kind::Objects(Shares::UPDATES)),
    row("read-mostly", 100, 10, 10_000, Kind::Objects(Shares { updates: 30, lists: 2 })),
    row("conns1000", 1_000, 1_000, 10_000, Kind::Objects(Shares { updates: 30, lists: 0 })),
];

/// The names of the figures of a [`Side`].
pub const COLUMNS: [&str; 7] = [RATE, "p50 ms", "p99 ms", "p99.9 ms", CPU, PEAK_MEMORY, "anonymous MiB"];

/// One server's measurements over all slices of a row.
#[derive(Clone, Default)]
pub struct Side {
    pub slice: Slice,
    /// The sum over all members.
    pub cpu_seconds: f64,
    /// The maximum over all slices and members.
    pub memory: Memory,
}

impl Side {
    pub fn figures(&self) -> Figures {
        let [p50, p99, p999] = [500, 990, 999].map(|per_mille| self.slice.latencies.quantile_ms(per_mille));
        let cpu = self.cpu_seconds * 1e6 / self.slice.ops.max(1) as f64;
        let values = [self.slice.per_second(), p50, p99, p999, cpu, self.memory.peak, self.memory.anonymous];
        figures(COLUMNS.into_iter().zip(values))
    }

    /// Runs one slice and adds its measurements.
    pub fn measure(&mut self, members: &[Server], run: impl FnOnce() -> Outcome<Slice>) -> Outcome {
        members.iter().try_for_each(Server::reset_peak)?;
        let cpu_seconds = || members.iter().map(Server::cpu_seconds).sum::<Outcome<f64>>();
        let cpu_before = cpu_seconds()?;
        self.slice.add(&run()?);
        self.cpu_seconds += cpu_seconds()? - cpu_before;
        for member in members {
            let memory = member.memory()?;
            self.memory.peak = self.memory.peak.max(memory.peak);
            self.memory.anonymous = self.memory.anonymous.max(memory.anonymous);
        }
        Ok(())
    }
}

/// Starts one member per program, each in its own directory.
pub fn start_all(plan: &Plan, home: &Path, flags: &[&str]) -> Outcome<Vec<Server>> {
    let programs = plan.programs.iter().enumerate();
    programs
        .map(|(side, program)| Server::start(program, &home.join(side.to_string()), plan, flags))
        .collect()
}

pub fn run(row: &Row, plan: &Plan, home: &Path) -> Outcome<Vec<Side>> {
    let servers = start_all(plan, home, &[])?;
    let mut clients = Vec::new();
    let stored = |keys: u64| plan.by_size(keys, keys, keys / 100);
    for server in &servers {
        match row.kind {
            Kind::Get(_) => fill(server, "get/", stored(10_000), 256)?,
            Kind::List(_, keys) => fill(server, "list/", stored(keys), 1024)?,
            Kind::Put | Kind::Update | Kind::Objects(_) => {}
        }
        let mut pool = Pool::open(&server.endpoint, plan.by_size(row.connections, row.connections, 2))?;
        let load = match row.kind {
            Kind::Put => Load::Put(Put::new("put/", 10_000, 256)),
            Kind::Get(get) => Load::Get(get),
            Kind::List(path, _) => Load::List(List { path }),
            Kind::Update => Load::Update(Update::new(row.clients, 1024)),
            Kind::Objects(shares) => {
                Load::Objects(Objects::create(&mut pool, row.clients, stored(5_000) as usize, shares)?)
            }
        };
        clients.push((pool, load));
    }
    let mut sides = vec![Side::default(); servers.len()];
    let ops = plan.sized(row.ops);
    // The first slice warms up and is not counted.
    for (pool, load) in &mut clients {
        load.run(pool, row.clients, (ops / 10).max(1))?;
    }
    let started = Instant::now();
    loop {
        for ((server, (pool, load)), side) in servers.iter().zip(&mut clients).zip(&mut sides) {
            side.measure(std::slice::from_ref(server), || load.run(pool, row.clients, ops))?;
        }
        if started.elapsed() >= plan.row_time {
            return Ok(sides);
        }
    }
}

pub fn fill(server: &Server, prefix: &'static str, keys: u64, value_len: usize) -> Outcome {
    let mut put = Put::new(prefix, keys, value_len);
    Pool::open(&server.endpoint, 20)?.run(200, keys, &mut put)?;
    Ok(())
}

/// The requests of a row, on one member or on a cluster.
pub enum Load {
    Mixture(Mixture),
    Put(Put),
    Get(Get),
    List(List),
    Update(Update),
    Objects(Objects),
}

impl Load {
    pub fn run(&mut self, pool: &mut Pool, clients: usize, ops: u64) -> Outcome<Slice> {
        match self {
            Load::Mixture(work) => pool.run(clients, ops, work),
            Load::Put(work) => pool.run(clients, ops, work),
            Load::Get(work) => pool.run(clients, ops, work),
            Load::List(work) => pool.run(clients, ops, work),
            Load::Objects(work) => pool.run(clients, ops, work),
            Load::Update(work) => pool.run(clients, ops, work),
        }
    }
}
