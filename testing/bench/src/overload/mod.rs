//! A hundred large lists at once beside small calls, with each server in a memory cgroup.

mod cgroup;
pub mod picture;
mod timeline;

use std::path::Path;
use std::time::{Duration, Instant};

use prost::Message;
use proto::etcdserverpb as pb;
use support::failure::{Failure, Outcome, fail};

use self::cgroup::Cgroup;
use self::timeline::{STEP, Timeline};
use crate::http2::{Event, Keep};
use crate::load::{Pool, Work};
use crate::plan::{Plan, Size};
use crate::results::{COMPLETE_LISTS, Figures, Run, SMALL_CALLS_P99, figures, series_figures};
use crate::server::Server;
use crate::work::{RANGE, TXN, encode, scatter, value};

pub const ROW: &str = "overload";
pub const PICTURED_ROW: &str = "overload/tls";

const LIMIT_MIB: u64 = 4096;
const LISTS: usize = 100;
const PODS: u64 = 300_000;
const POD_BYTES: usize = 512;
const PODS_PER_TXN: u64 = 100;
/// Lists that are incomplete after this time are cancelled.
const LIST_TIME_MAX: Duration = Duration::from_secs(50);
/// Small calls begin this long before the lists, and end this long after them.
const MARGIN: Duration = Duration::from_secs(3);

// The names of the figures that the picture uses.
const KILLED: &str = "killed for lack of memory";
const MEMORY_SERIES: &str = "MiB";
const P99_SERIES: &str = "p99";

pub fn run(plan: &Plan, home: &Path) -> Outcome<Run> {
    plan.programs.iter().map(|program| measure(program, plan, crate::new_home(home)?.path())).collect()
}

fn measure(program: &Path, plan: &Plan, home: &Path) -> Outcome<Figures> {
    let cgroup = match Cgroup::create(LIMIT_MIB << 20) {
        Err(Failure(reason)) if plan.size == Size::Smoke => {
            eprintln!("SKIPPED: the memory limit of {ROW}: {reason}");
            None
        }
        cgroup => Some(cgroup?),
    };
    let launcher = cgroup.as_ref().map(|cgroup| cgroup.launcher(program, home)).transpose()?;
    let server = Server::start(launcher.as_deref().unwrap_or(program), home, plan, &[])?;
    let txns = plan.keys(PODS).div_ceil(PODS_PER_TXN);
    Pool::open(&server.endpoint, 4)?.run(8, txns, &mut Pods { next: 0 })?;

    let pool = Pool::open(&server.endpoint, LISTS)?;
    let margin = plan.by_size(MARGIN, MARGIN, STEP);
    let (mut timeline, mut lists) = (Timeline::prepare(&server)?, Lists::default());
    let outcome = std::thread::scope(|scope| {
        let listing = scope.spawn(|| {
            std::thread::sleep(margin);
            lists.run(pool, txns * PODS_PER_TXN).inspect(|()| std::thread::sleep(margin))
        });
        let recorded = timeline.record(&server, || listing.is_finished());
        listing.join().unwrap_or_else(|_| fail("the lists panicked")).and(recorded)
    });
    let is_killed = cgroup.as_ref().map_or(Ok(false), Cgroup::has_killed)?;
    if !is_killed {
        outcome?;
    }
    // Smoke sizes overload no server.
    if plan.size == Size::Smoke && lists.complete < LISTS {
        return fail(format!("only {} of {LISTS} lists are complete", lists.complete));
    }
    let totals = figures([
        (KILLED, f64::from(is_killed)),
        (COMPLETE_LISTS, lists.complete as f64),
        ("retries of lists", f64::from(lists.retries)),
        ("until the last list or the kill, s", lists.time.as_secs_f64()),
        ("peak anonymous memory, MiB", timeline.memory_mib.iter().copied().fold(0.0, f64::max)),
        ("p99 of small calls before the lists, ms", timeline.p99_ms(Duration::ZERO..margin)),
        (SMALL_CALLS_P99, timeline.p99_ms(margin..margin + lists.time)),
        ("failed small calls", timeline.failed() as f64),
    ]);
    let memory = series_figures(MEMORY_SERIES, &timeline.memory_mib);
    Ok([totals, memory, series_figures(P99_SERIES, &timeline.p99_ms_per_step())].concat())
}

#[derive(Default)]
struct Lists {
    complete: usize,
    retries: u32,
    time: Duration,
}

impl Lists {
    /// Lists all pods once per connection. The counts stay valid if this fails.
    fn run(&mut self, mut pool: Pool, pods: u64) -> Outcome {
        let (key, range_end) = ("/registry/pods/".into(), "/registry/pods0".into());
        let request = pb::RangeRequest { key, range_end, ..Default::default() }.encode_to_vec();
        let started = Instant::now();
        for connection in &mut pool.connections {
            connection.start(0, RANGE, &request, Keep::Nothing, true);
        }
        while self.complete < LISTS && self.time < LIST_TIME_MAX {
            let turn = pool.turn_within(STEP, |connection, event| match event {
                Event::End { bytes, .. } if bytes > pods * POD_BYTES as u64 => self.complete += 1,
                Event::End { .. } => {
                    self.retries += 1;
                    connection.start(0, RANGE, &request, Keep::Nothing, true);
                }
                Event::Message { .. } => {}
            });
            self.time = started.elapsed();
            turn?;
        }
        Ok(())
    }
}

/// Transactions that create pods in scattered order.
struct Pods {
    next: u64,
}

impl Work for Pods {
    fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
        let put = |pod: u64| {
            let key = format!("/registry/pods/team-{:03}/pod-{:016x}", pod % 300, scatter(pod)).into();
            let put = pb::PutRequest { key, value: value(POD_BYTES, pod).into(), ..Default::default() };
            pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
        };
        let success = (self.next..self.next + PODS_PER_TXN).map(put).collect();
        self.next += PODS_PER_TXN;
        encode(&pb::TxnRequest { success, ..Default::default() }, message);
        TXN
    }
}
