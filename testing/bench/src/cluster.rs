//! Runs the same load on a cluster of each server. The leader is looked up before every slice, so the load
//! follows elections.

use std::path::Path;
use std::time::{Duration, Instant};

use support::failure::Outcome;
use support::wait::Wait;

use crate::Plan;
use crate::load::{Pool, Slice};
use crate::mixture::{self, Mixture};
use crate::rows::{Load, Side, fill};
use crate::server::{LONG_ELECTION_TIMEOUT, Server};
use crate::socket::Endpoint;
use crate::work::{Get, Put, Update};

/// How long an election may take.
const LEADER_PATIENCE: Duration = Duration::from_secs(60);

pub struct ClusterRow {
    pub name: &'static str,
    clients: usize,
    /// Connections per target member.
    connections: usize,
    /// Operations per slice.
    ops: u64,
    targets: Targets,
    kind: Kind,
}

/// Which members the clients talk to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Targets {
    Leader,
    Followers,
    All,
}

#[derive(Clone, Copy)]
enum Kind {
    Put,
    Get,
    Update,
    Mixture,
}

const fn row(
    name: &'static str,
    clients: usize,
    connections: usize,
    ops: u64,
    targets: Targets,
    kind: Kind,
) -> ClusterRow {
    ClusterRow { name, clients, connections, ops, targets, kind }
}

pub const ROWS: &[ClusterRow] = &[
    row("put1-leader", 1, 1, 600, Targets::Leader, Kind::Put),
    row("put1-all", 1, 1, 600, Targets::All, Kind::Put),
    row("put100-leader", 100, 10, 10_000, Targets::Leader, Kind::Put),
    row("put100-all", 100, 4, 10_000, Targets::All, Kind::Put),
    row("put1000-leader", 1_000, 100, 20_000, Targets::Leader, Kind::Put),
    row("put1000-all", 1_000, 34, 20_000, Targets::All, Kind::Put),
    row("get-followers", 100, 5, 20_000, Targets::Followers, Kind::Get),
    row("txn-all", 100, 4, 10_000, Targets::All, Kind::Update),
    row("mixture", 100, 4, 6_000, Targets::All, Kind::Mixture),
];

/// One program's members.
pub struct Cluster {
    pub members: Vec<Server>,
}

impl Cluster {
    /// Starts one cluster per program. The data directories are spread round-robin over `homes`.
    pub fn start_all(plan: &Plan, homes: &[&Path], row: &str) -> Outcome<Vec<Cluster>> {
        let programs = plan.programs.iter().enumerate();
        programs
            .map(|(side, program)| {
                let members = homes.iter().cycle().take(plan.members).enumerate();
                let folders = members.map(|(at, home)| home.join(format!("{row}-{side}-{at}")));
                // Six members on a busy machine would cause spurious elections with the default timeout.
                Ok(Cluster {
                    members: Server::start_cluster(
                        program,
                        &folders.collect::<Vec<_>>(),
                        plan,
                        &[LONG_ELECTION_TIMEOUT],
                    )?,
                })
            })
            .collect()
    }

    /// Waits until a majority agrees on the leader, and returns its index in `members`.
    pub fn leader(&self) -> Outcome<usize> {
        Wait::up_to(LEADER_PATIENCE).every(Duration::from_millis(50)).until("a leader", || {
            let statuses: Vec<_> = self.members.iter().map(|member| member.status().ok()).collect();
            let leads = |at: usize| {
                let id =
                    statuses[at].as_ref().and_then(|status| status.header.as_ref()).map(|it| it.member_id);
                let votes = statuses.iter().flatten().filter(|status| Some(status.leader) == id);
                id.is_some() && votes.count() > self.members.len() / 2
            };
            Ok((0..self.members.len()).find(|at| leads(*at)))
        })
    }

    fn endpoints(&self, targets: Targets) -> Outcome<Vec<Endpoint>> {
        let leader = self.leader()?;
        let members = self.members.iter().enumerate();
        let chosen = members.filter(|(at, _)| match targets {
            Targets::Leader => *at == leader,
            Targets::Followers => *at != leader,
            Targets::All => true,
        });
        Ok(chosen.map(|(_, member)| member.endpoint.clone()).collect())
    }
}

/// Runs `measure` on a new cluster with a quota of 64 GiB. Deletes its files afterwards, to make room for the next one.
pub fn with_large_cluster<T>(
    program: &Path,
    plan: &Plan,
    homes: &[&Path],
    flags: &[&str],
    measure: impl FnOnce(Cluster) -> Outcome<T>,
) -> Outcome<T> {
    let folders = homes.iter().cycle().take(plan.members).map(tempfile::tempdir_in);
    let folders = folders.collect::<Result<Vec<_>, _>>()?;
    let paths: Vec<_> = folders.iter().map(|folder| folder.path().to_owned()).collect();
    let flags = [flags, &["--quota-backend-bytes=68719476736"]].concat();
    measure(Cluster { members: Server::start_cluster(program, &paths, plan, &flags)? })
}

/// The clients of one cluster.
struct Clients {
    endpoints: Vec<Endpoint>,
    /// Normally one pool. With fewer clients than members there is one pool per member, and they run in
    /// sequence.
    pools: Vec<Pool>,
    load: Load,
}

impl Clients {
    /// Connects to the target members. Reconnects if an election has changed them.
    fn connect(&mut self, row: &ClusterRow, cluster: &Cluster) -> Outcome {
        let endpoints = cluster.endpoints(row.targets)?;
        if endpoints == self.endpoints {
            return Ok(());
        }
        self.pools = if row.clients < endpoints.len() {
            endpoints
                .iter()
                .map(|endpoint| Pool::open(endpoint, row.connections))
                .collect::<Result<_, _>>()?
        } else {
            vec![Pool::open_all(&endpoints, row.connections)?]
        };
        if let Load::Mixture(_) = self.load {
            self.pools.iter_mut().try_for_each(mixture::open_watchers)?;
        }
        self.endpoints = endpoints;
        Ok(())
    }

    fn run(&mut self, clients: usize, ops: u64) -> Outcome<Slice> {
        let ops = ops.div_ceil(self.pools.len() as u64);
        let mut slice = Slice::default();
        for pool in &mut self.pools {
            slice.add(&self.load.run(pool, clients, ops)?);
        }
        Ok(slice)
    }
}

pub fn run(row: &ClusterRow, plan: &Plan, homes: &[&Path]) -> Outcome<Vec<Side>> {
    let clusters = Cluster::start_all(plan, homes, row.name)?;
    let mut all = Vec::new();
    let ops = plan.sized(row.ops);
    for cluster in &clusters {
        let first = &cluster.members[cluster.leader()?];
        let load = match row.kind {
            Kind::Put => Load::Put(Put::new("put/", 10_000, 256)),
            Kind::Get => {
                fill(first, "get/", 10_000, 256)?;
                Load::Get(Get::LINEARIZABLE)
            }
            Kind::Update => Load::Update(Update::new(row.clients, 1024)),
            Kind::Mixture => Load::Mixture(Mixture::prepare(first, row.clients)?),
        };
        let mut clients = Clients { endpoints: Vec::new(), pools: Vec::new(), load };
        clients.connect(row, cluster)?;
        // The first slice warms up and is not counted.
        clients.run(row.clients, (ops / 10).max(1))?;
        all.push(clients);
    }
    let mut sides = vec![Side::default(); clusters.len()];
    let started = Instant::now();
    loop {
        for ((cluster, clients), side) in clusters.iter().zip(&mut all).zip(&mut sides) {
            clients.connect(row, cluster)?;
            side.measure(&cluster.members, || clients.run(row.clients, ops))?;
        }
        if started.elapsed() >= plan.row_time {
            return Ok(sides);
        }
    }
}
