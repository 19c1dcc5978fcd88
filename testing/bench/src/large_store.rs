//! Three and ten million keys of 256 bytes: load, starts, defragmentation and compaction.
//!
//! The rows share one growing store per server. The servers run one after the other, because together they
//! would compete for the page cache.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use proto::etcdserverpb as pb;
use support::failure::{During, Failure, fail};

use crate::load::{Pool, Slice, Work};
use crate::report::short;
use crate::results::{COLD_START, DURATION, Figures, Run, WARM_START, figures};
use crate::rows::Side;
use crate::server::Server;
use crate::work::{PUT, RANGE, Repeated, TXN, encode, scatter, value};
use crate::{Plan, new_home, paced, page_cache};

/// In running order.
pub const ROWS: [&str; 5] = ["start3m", "load10m", "start10m", "defrag10m", "compact10m"];

/// Source: the default of etcd's `--max-txn-ops`.
const PUTS_PER_TXN: u64 = 128;
/// Single puts after a load. They trigger a raft snapshot, so the log no longer holds the large transactions.
const SETTLING_PUTS: u64 = 20_000;

/// Passes each row to `finish` as soon as all servers have run it, so that a later failure does not lose it.
pub fn run(
    plan: &Plan,
    mut finish: impl FnMut(&str, Vec<Run>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut rows: BTreeMap<&str, Vec<Run>> = BTreeMap::new();
    // Ours runs first, so that its figures appear early.
    for (side, program) in plan.programs.iter().enumerate().rev() {
        let home = new_home(&plan.folders[0])?;
        let server = Server::start(program, home.path(), plan, &[])?;
        let updates = Updates { keys: 0, next: 0 };
        let mut store =
            Store { plan, program, started: Instant::now(), server, load: Side::default(), updates };
        for row in ROWS.into_iter().filter(|row| plan.wants(row)) {
            store.grow_to(plan.keys(if row == "start3m" { 3_000_000 } else { 10_000_000 }))?;
            let count = if matches!(row, "load10m" | "compact10m") { 1 } else { plan.runs };
            let runs = rows.entry(row).or_insert_with(|| vec![Run::new(); count]);
            for run in runs.iter_mut() {
                run.insert(0, store.measure(row).during(row)?);
            }
            store.verify_key_count()?;
            if side == 0 {
                finish(row, std::mem::take(runs))?;
            }
        }
    }
    Ok(())
}

struct Store<'a> {
    plan: &'a Plan,
    program: &'a Path,
    started: Instant,
    server: Server,
    /// The measurements of all loading so far.
    load: Side,
    updates: Updates,
}

impl Store<'_> {
    fn progress(&self, text: &str) {
        eprintln!("{:4} s {}: {text}", self.started.elapsed().as_secs(), self.program.display());
    }

    fn grow_to(&mut self, keys: u64) -> Result<(), Failure> {
        if self.updates.keys == keys {
            return Ok(());
        }
        let mut pool = Pool::open(&self.server.endpoint, 4)?;
        while self.updates.keys < keys {
            let step = self.updates.keys..keys.min(self.updates.keys + 1_000_000);
            self.updates.keys = step.end;
            self.load.measure(std::slice::from_ref(&self.server), || Batches(step).send(&mut pool))?;
            self.progress(&format!("loaded {} of {keys} keys", self.updates.keys));
        }
        pool.run(200, self.plan.sized(SETTLING_PUTS), &mut self.updates).map(drop)
    }

    fn measure(&mut self, row: &str) -> Result<Figures, Failure> {
        self.progress(row);
        let figures = match row {
            "load10m" => figures([
                (DURATION, self.load.slice.seconds),
                ("CPU time, s", self.load.cpu_seconds),
                ("highest anonymous memory, MiB", self.load.memory.anonymous),
                ("file, MiB", self.server.file_mib()),
            ]),
            "start3m" => figures([
                (COLD_START, self.server.restart_after(page_cache::evict)?),
                ("anonymous memory, MiB", self.server.memory()?.anonymous),
            ]),
            "start10m" => figures([
                (COLD_START, self.server.restart_after(page_cache::evict)?),
                (WARM_START, self.server.restart_after(page_cache::warm)?),
                ("anonymous memory, MiB", self.server.memory()?.anonymous),
                ("peak memory, MiB", self.server.memory()?.peak),
            ]),
            "defrag10m" => self.beside_puts(&Repeated::defragment())?,
            "compact10m" => {
                Batches(0..self.updates.keys / 20).send(&mut Pool::open(&self.server.endpoint, 4)?)?;
                let revision = self.server.status()?.header.unwrap_or_default().revision;
                self.beside_puts(&Repeated::compact(revision))?
            }
            _ => return fail("no such row"),
        };
        let values: Vec<_> =
            figures.iter().map(|(name, value)| format!("{name}: {}", short(*value))).collect();
        self.progress(&values.join("; "));
        Ok(figures)
    }

    fn beside_puts(&mut self, call: &Repeated) -> Result<Figures, Failure> {
        let figures = paced::puts_beside(call, self.plan, &self.server.endpoint, &mut self.updates)?;
        // Puts that timed out may still be waiting to be applied.
        self.server.wait_until_serving()?;
        Ok(figures)
    }

    fn verify_key_count(&self) -> Result<(), Failure> {
        let all = pb::RangeRequest {
            key: "/".into(),
            range_end: "0".into(),
            count_only: true,
            ..Default::default()
        };
        let pb::RangeResponse { count, .. } = self.server.call(RANGE, &all)?;
        if count as u64 != self.updates.keys {
            return fail(format!(
                "{} has {count} keys instead of {}",
                self.program.display(),
                self.updates.keys
            ));
        }
        Ok(())
    }
}

/// Returns a put of the key with this number. Consecutive numbers are far apart in key order.
fn put(number: u64, seed: u64) -> pb::PutRequest {
    let random = scatter(number);
    let key = format!("/registry/pods/team-{:03}/web-{:08x}-{number:06x}", random % 1_000, random >> 32);
    pb::PutRequest { key: key.into(), value: value(256, seed).into(), ..Default::default() }
}

/// Transactions that put a range of key numbers.
struct Batches(std::ops::Range<u64>);

impl Batches {
    fn send(mut self, pool: &mut Pool) -> Result<Slice, Failure> {
        pool.run(16, (self.0.end - self.0.start).div_ceil(PUTS_PER_TXN), &mut self)
    }
}

impl Work for Batches {
    fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
        let op = |number| pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(put(number, number))),
        };
        let success = self.0.by_ref().take(PUTS_PER_TXN as usize).map(op).collect();
        encode(&pb::TxnRequest { success, ..Default::default() }, message);
        TXN
    }
}

/// Single puts to random existing keys.
struct Updates {
    /// The number of keys in the store.
    keys: u64,
    next: u64,
}

impl Work for Updates {
    fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
        self.next += 1;
        encode(&put(scatter(self.next) % self.keys, self.next), message);
        PUT
    }
}
