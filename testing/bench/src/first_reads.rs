//! Gets from pages that the server has not read lately, so that Kelson verifies a checksum for nearly every get.

use std::path::Path;
use std::time::{Duration, Instant};

use proto::etcdserverpb::RangeRequest;
use support::failure::Outcome;

use crate::Plan;
use crate::load::{Pool, Work};
use crate::rows::{Side, start_all};
use crate::work::{Put, RANGE, encode};

pub const ROW: &str = "first-reads";

const GETS: u64 = 25_000;
const VALUE_BYTES: usize = 1024;
/// A page holds at most three of the values, so keys at this distance are in different pages.
const KEY_DISTANCE: u64 = 4;

/// The pause between two slices of one server. Kelson trusts a page for a second after it has checked it.
const PAUSE: Duration = Duration::from_millis(1200);

pub fn run(plan: &Plan, home: &Path) -> Outcome<Vec<Side>> {
    let mut servers = start_all(plan, home, &[])?;
    let gets = plan.sized(GETS);
    let mut pools = Vec::new();
    for server in &mut servers {
        // One connection keeps the records in the order of their keys.
        let keys = gets * KEY_DISTANCE;
        Pool::open(&server.endpoint, 1)?.run(100, keys, &mut Put::new("first/", keys, VALUE_BYTES))?;
        // After a restart, all values come from the database file.
        server.restart()?;
        pools.push(Pool::open(&server.endpoint, 10)?);
    }
    let mut sides = vec![Side::default(); servers.len()];
    let started = Instant::now();
    loop {
        for ((server, pool), side) in servers.iter().zip(&mut pools).zip(&mut sides) {
            std::thread::sleep(PAUSE / servers.len() as u32);
            let mut work = OnePerPage { pages: gets, next: 0 };
            side.measure(std::slice::from_ref(server), || pool.run(100, gets, &mut work))?;
        }
        if started.elapsed() >= plan.row_time {
            return Ok(sides);
        }
    }
}

/// Linearizable reads of one key in each page.
struct OnePerPage {
    pages: u64,
    next: u64,
}

impl Work for OnePerPage {
    fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
        // A stride that is coprime with the number of pages visits all of them, out of order.
        self.next = (self.next + 7919) % self.pages;
        let key = format!("first/{:012}", self.next * KEY_DISTANCE);
        encode(&RangeRequest { key: key.into(), ..RangeRequest::default() }, message);
        RANGE
    }
}
