//! A hundred watch streams with a hundred watchers each, all on one key: every put is ten thousand events.

use std::path::Path;
use std::time::Instant;

use support::failure::Outcome;

use crate::Plan;
use crate::http2::{Event, Keep};
use crate::load::{Pool, Slice};
use crate::rows::{Side, start_all};
use crate::work::{PUT, Put, WATCH, watch_request};

const STREAMS: usize = 100;
const WATCHERS: usize = 100;
const CONNECTIONS: usize = 10;
/// The client number of the writer.
const WRITER: usize = usize::MAX;
/// Puts per slice.
const PUTS: u64 = 40;

pub fn run(plan: &Plan, home: &Path) -> Outcome<Vec<Side>> {
    let servers = start_all(plan, home, &[])?;
    let mut pools = Vec::new();
    for server in &servers {
        // The writer has the last connection.
        let mut pool = Pool::open(&server.endpoint, CONNECTIONS + 1)?;
        open_watchers(&mut pool)?;
        pools.push((pool, Put::new("watch/", 1, 256)));
    }
    let mut sides = vec![Side::default(); servers.len()];
    for (pool, put) in &mut pools {
        rounds(pool, put, 2)?;
    }
    let started = Instant::now();
    loop {
        for ((server, (pool, put)), side) in servers.iter().zip(&mut pools).zip(&mut sides) {
            side.measure(std::slice::from_ref(server), || rounds(pool, put, plan.sized(PUTS)))?;
        }
        if started.elapsed() >= plan.row_time {
            return Ok(sides);
        }
    }
}

fn open_watchers(pool: &mut Pool) -> Outcome {
    let request = watch_request(&format!("watch/{:012}", 0), "");
    for stream in 0..STREAMS {
        let connection = &mut pool.connections[stream % CONNECTIONS];
        let id = connection.start(stream, WATCH, &request, Keep::Messages, false);
        for _ in 1..WATCHERS {
            connection.send(id, &request, false);
        }
    }
    let mut created = 0;
    while created < STREAMS * WATCHERS {
        pool.turn(|_, event| created += usize::from(matches!(event, Event::Message { .. })))?;
    }
    Ok(())
}

/// Sends `count` puts, each after all watchers have received the previous one. Every event counts as one
/// operation. Latency runs from sending a put to receiving its last event.
fn rounds(pool: &mut Pool, put: &mut Put, count: u64) -> Outcome<Slice> {
    let mut slice = Slice::default();
    let begun = Instant::now();
    for _ in 0..count {
        let started = Instant::now();
        let mut message = Vec::new();
        crate::load::Work::request(put, WRITER, &mut message);
        pool.connections[CONNECTIONS].start(WRITER, PUT, &message, Keep::Nothing, true);
        let mut missing = STREAMS * WATCHERS;
        let mut answered = false;
        while missing > 0 || !answered {
            pool.turn(|_, event| match event {
                Event::Message { message, .. } => {
                    slice.bytes += message.len() as u64;
                    missing = missing.saturating_sub(events(message));
                }
                Event::End { .. } => answered = true,
            })?;
        }
        slice.latencies.record(started.elapsed());
    }
    slice.ops = count * (STREAMS * WATCHERS) as u64;
    slice.seconds = begun.elapsed().as_secs_f64();
    Ok(slice)
}

/// Counts the events of an encoded `WatchResponse`.
fn events(message: &[u8]) -> usize {
    crate::wire::repeated(message, 11).count()
}
