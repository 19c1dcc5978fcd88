//! Three and ten million keys of 256 bytes: load, starts, defragmentation and compaction.
//!
//! The rows share one growing store per server. The servers run one after the other, because together they
//! would compete for the page cache.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::Instant;

use proto::etcdserverpb as pb;
use support::failure::{During, Outcome, fail};

use crate::load::{Pool, Slice, Work};
use crate::report::short;
use crate::results::{COLD_START, DURATION, Figures, Run, WARM_START, figures};
use crate::rows::Side;
use crate::server::Server;
use crate::work::{PUT, RANGE, Repeated, TXN, encode, scatter, value};
use crate::{Plan, new_home, paced, page_cache};

/// In running order.
pub const ROWS: [&str; 5] = ["start3m", "load10m", "start10m", "defrag10m", "compact10m"];

const VALUE_BYTES: usize = 256;
/// Source: the default of etcd's `--max-txn-ops`.
const PUTS_PER_TXN: u64 = 128;
/// Single puts after a load. They trigger a raft snapshot, so the log no longer holds the large transactions.
const SETTLING_PUTS: u64 = 20_000;

/// Passes each row to `finish` as soon as all servers have run it, so that a later failure does not lose it.
pub fn run(plan: &Plan, mut finish: impl FnMut(&str, Vec<Run>) -> Outcome) -> Outcome {
    let mut rows: BTreeMap<&str, Vec<Run>> = BTreeMap::new();
    // Ours runs first, so that its figures appear early.
    for (side, program) in plan.programs.iter().enumerate().rev() {
        let home = new_home(&plan.folders[0])?;
        let server = Server::start(program, home.path(), plan, &[])?;
        let updates = Updates::new(0, VALUE_BYTES);
        let mut store =
            Store { plan, program, started: Instant::now(), server, load: Side::default(), updates };
        for row in ROWS.into_iter().filter(|row| plan.wants(row)) {
            store.grow_to(plan.keys(if row == "start3m" { 3_000_000 } else { 10_000_000 }))?;
            let count = if matches!(row, "load10m" | "compact10m") { 1 } else { plan.runs };
            let runs = rows.entry(row).or_insert_with(|| vec![Run::new(); count]);
            for run in runs.iter_mut() {
                run.insert(0, store.measure(row).during(row)?);
            }
            verify_key_count(&store.server, store.updates.keys).during(program.display())?;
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

    fn grow_to(&mut self, keys: u64) -> Outcome {
        if self.updates.keys == keys {
            return Ok(());
        }
        let mut pool = Pool::open(&self.server.endpoint, 4)?;
        while self.updates.keys < keys {
            let step = self.updates.keys..keys.min(self.updates.keys + 1_000_000);
            self.updates.keys = step.end;
            self.load.measure(std::slice::from_ref(&self.server), || {
                Batches::new(step, VALUE_BYTES).send(&mut pool)
            })?;
            self.progress(&format!("loaded {} of {keys} keys", self.updates.keys));
        }
        pool.run(200, self.plan.sized(SETTLING_PUTS), &mut self.updates).map(drop)
    }

    fn measure(&mut self, row: &str) -> Outcome<Figures> {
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
                Batches::new(0..self.updates.keys / 20, VALUE_BYTES)
                    .send(&mut Pool::open(&self.server.endpoint, 4)?)?;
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

    fn beside_puts(&mut self, call: &Repeated) -> Outcome<Figures> {
        let figures = paced::puts_beside(call, self.plan, &self.server.endpoint, &mut self.updates)?;
        // Puts that timed out may still be waiting to be applied.
        self.server.wait_until_serving()?;
        Ok(figures)
    }
}

pub fn verify_key_count(server: &Server, keys: u64) -> Outcome {
    let all =
        pb::RangeRequest { key: "/".into(), range_end: "0".into(), count_only: true, ..Default::default() };
    let pb::RangeResponse { count, .. } = server.call(RANGE, &all)?;
    if count as u64 == keys { Ok(()) } else { fail(format!("the store has {count} keys instead of {keys}")) }
}

/// Returns a put of the key with this number. Consecutive numbers are far apart in key order.
fn put(number: u64, value_bytes: usize, seed: u64) -> pb::PutRequest {
    let random = scatter(number);
    let key = format!("/registry/pods/team-{:03}/web-{:08x}-{number:06x}", random % 1_000, random >> 32);
    pb::PutRequest { key: key.into(), value: value(value_bytes, seed).into(), ..Default::default() }
}

/// Transactions that put a range of key numbers.
pub struct Batches {
    numbers: Range<u64>,
    value_bytes: usize,
}

impl Batches {
    pub fn new(numbers: Range<u64>, value_bytes: usize) -> Batches {
        Batches { numbers, value_bytes }
    }

    pub fn send(mut self, pool: &mut Pool) -> Outcome<Slice> {
        pool.run(16, (self.numbers.end - self.numbers.start).div_ceil(PUTS_PER_TXN), &mut self)
    }
}

impl Work for Batches {
    fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
        let op = |number| pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(put(number, self.value_bytes, number))),
        };
        let success = self.numbers.by_ref().take(PUTS_PER_TXN as usize).map(op).collect();
        encode(&pb::TxnRequest { success, ..Default::default() }, message);
        TXN
    }
}

/// Single puts to random existing keys.
pub struct Updates {
    /// The number of keys in the store.
    keys: u64,
    value_bytes: usize,
    next: u64,
}

impl Updates {
    pub fn new(keys: u64, value_bytes: usize) -> Updates {
        Updates { keys, value_bytes, next: 0 }
    }
}

impl Work for Updates {
    fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
        self.next += 1;
        encode(&put(scatter(self.next) % self.keys, self.value_bytes, self.next), message);
        PUT
    }
}
