//! One sick machine in a cluster of three with default timeouts: what do the clients of each member notice?
//!
//! Each case gets a new cluster. The members run in network namespaces, so the program runs itself again in a sandbox,
//! and reads the figures from that run's stdout.

mod cases;
mod client;
mod figures;
pub mod picture;
mod site;
pub mod tables;

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use support::failure::{During, OrFail, Outcome, ensure, fail};
use support::namespaces;
use support::slow_disk::Library;
use tempfile::TempDir;

use self::cases::{Case, Fault, Who};
use self::client::{Client, DEADLINE, History};
pub use self::site::ADDRESSES;
use self::site::Site;
use crate::Plan;
use crate::results::{Figures, Run};

pub const ROW: &str = "sick";
/// The first argument of the program in the sandbox.
pub const INSIDE: &str = "--inside";

/// The load begins this long before the fault, and ends this long after it.
const MARGIN: Duration = Duration::from_secs(1);

/// A new cluster hands over less promptly, so faults of single links or packets begin this much later.
const SETTLING: Duration = Duration::from_secs(2);

/// The options of this row.
#[derive(Default)]
pub struct Options {
    pub cases: Vec<&'static Case>,
    pub fault_time: Duration,
    /// The duration of the case without a fault, if it differs from `fault_time`.
    pub healthy_time: Option<Duration>,
    /// The folder that keeps the members' logs.
    pub logs: Option<PathBuf>,
}

/// Resolves the value of `--cases`.
pub fn select_cases(list: Option<&str>) -> Outcome<Vec<&'static Case>> {
    let Some(list) = list else { return Ok(cases::usual().collect()) };
    let all: Vec<_> = cases::all().map(|case| (case.name, case)).collect();
    let names: Vec<String> = list.split(',').map(str::to_owned).collect();
    Ok(support::program::select(&all, &names)?.into_iter().map(|(_, case)| case).collect())
}

/// Runs [`inside`] in the sandbox, with the arguments of this process.
pub fn run() -> Outcome<Run> {
    let mut command = namespaces::this_program()?;
    command.arg(INSIDE).args(std::env::args_os().skip(1)).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().during("start unshare")?;
    let _open_while_waiting = child.stdin.take();
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "the run in the sandbox ended with {}", output.status);
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Measures all cases on all programs, and prints the figures.
pub fn inside(plan: &Plan) -> Outcome {
    // The first process of a sandbox gets no Ctrl-C, so it ends when its parent does. The kernel then kills the members.
    thread::spawn(|| {
        std::io::stdin().read_to_end(&mut Vec::new()).ok();
        std::process::exit(1);
    });
    site::create_network()?;
    let tools = tempfile::tempdir()?;
    let disks = Library::build(&std::path::absolute(tools.path())?)?;
    let mut run: Run = vec![Figures::new(); plan.programs.len()];
    for case in &plan.sick.cases {
        for (side, program) in plan.programs.iter().enumerate() {
            eprintln!("{}: {}", case.name, program.display());
            let homes =
                plan.folders.iter().map(|folder| crate::new_home(folder)).collect::<Outcome<Vec<_>>>()?;
            let homes: Vec<&Path> = homes.iter().map(TempDir::path).collect();
            let site = Site::start(program, &format!("{}-{side}", case.name), case, plan, &homes, &disks);
            let figures = site.and_then(|site| measure(site, case, plan)).during(case.name)?;
            run[side].extend(figures.into_iter().map(|(name, value)| (case.figure(&name), value)));
        }
    }
    println!("{}", serde_json::to_string(&run)?);
    Ok(())
}

/// When a fault was played, and who led before it.
struct Played {
    fault: std::ops::Range<Instant>,
    leader: usize,
    leader_id: u64,
    term: u64,
}

fn measure(mut site: Site<'_>, case: &Case, plan: &Plan) -> Outcome<Figures> {
    let members = site.cluster.members.iter().enumerate();
    let clients =
        members.map(|(at, member)| Client::warm_up(&member.endpoint, format!("/registry/leases/{at}")));
    let clients = clients.collect::<Outcome<Vec<_>>>()?;
    let (count, margin) = (clients.len(), plan.by_size(MARGIN, MARGIN, figures::STEP / 5));
    // A smoke run does not wait for timeouts.
    let drain_time = plan.by_size(DEADLINE, DEADLINE, margin);
    let end: OnceLock<Outcome<Played>> = OnceLock::new();
    let histories = thread::scope(|scope| {
        let end = &end;
        let serve = |(at, mut client): (usize, Client)| {
            scope.spawn(move || {
                client.send_until(|_| end.get().is_some())?;
                if let Some(Ok(played)) = end.get()
                    && case.measured.among(count, played.leader).contains(&at)
                {
                    client.drain(played.fault.start, Instant::now() + drain_time)?;
                }
                Ok(client.history)
            })
        };
        let threads: Vec<_> = clients.into_iter().enumerate().map(serve).collect();
        end.get_or_init(|| play(&mut site, case, plan, margin));
        let histories =
            threads.into_iter().map(|thread| thread.join().unwrap_or_else(|_| fail("a client panicked")));
        histories.collect::<Outcome<Vec<History>>>()
    })?;
    let Played { fault, leader, leader_id, term } =
        end.into_inner().or_fail("the fault was not played")??;
    site.close(case.fault, leader)?;

    let measured: Vec<&History> =
        case.measured.among(count, leader).into_iter().map(|at| &histories[at]).collect();
    let span = fault.start - margin..fault.end + margin;
    let mut all = figures::of_service(&measured, &fault, &span);
    all.extend(figures::of_leadership(&histories, term, leader_id, fault.start));
    if cases::FAULTS.iter().any(|pictured| pictured.name == case.name) {
        all.extend(figures::series(&measured, &span));
    }
    Ok(all)
}

/// Injects the fault, holds it and heals it, with a pause before and after.
fn play(site: &mut Site<'_>, case: &Case, plan: &Plan, margin: Duration) -> Outcome<Played> {
    let healthy_time = plan.sick.healthy_time.filter(|_| case.fault == Fault::None);
    if matches!(case.fault, Fault::CutLeaderFrom(Who::Follower) | Fault::LosePackets(_)) {
        thread::sleep(plan.by_size(SETTLING, SETTLING, Duration::ZERO));
    }
    thread::sleep(margin);
    let leader = site.cluster.leader()?;
    let status = site.cluster.members[leader].status()?;
    let start = Instant::now();
    site.inject(case.fault, leader)?;
    thread::sleep(healthy_time.unwrap_or(plan.sick.fault_time));
    let fault = start..Instant::now();
    site.heal(case.fault, leader)?;
    thread::sleep(margin);
    Ok(Played { fault, leader, leader_id: status.leader, term: status.raft_term })
}
