//! Sends lease keep-alives and puts on a schedule, and records their latency and the server's memory over time.

use std::ops::Range;
use std::time::{Duration, Instant};

use proto::etcdserverpb as pb;
use support::failure::Outcome;

use crate::histogram::Histogram;
use crate::http2::{Event, Keep};
use crate::load::{Pool, Work};
use crate::mixture::{LEASE_GRANT, LEASE_KEEP_ALIVE};
use crate::server::Server;
use crate::work::{Put, encode};

/// The time that one value of a series covers.
pub const STEP: Duration = Duration::from_millis(500);
const CALL_INTERVAL: Duration = Duration::from_micros(2_500);
const MEMORY_INTERVAL: Duration = Duration::from_millis(50);
/// The time allowed for the last responses.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(5);

pub struct Timeline {
    pool: Pool,
    lease: i64,
    put: Put,
    /// The time of each call's response. All times count from the start of the recording.
    answered_at: Vec<Option<Duration>>,
    pending: usize,
    refused: usize,
    now: Duration,
    /// The peak of the server's anonymous memory in each step.
    pub memory_mib: Vec<f64>,
}

fn due_at(call: usize) -> Duration {
    CALL_INTERVAL * call as u32
}

impl Timeline {
    pub fn prepare(server: &Server) -> Outcome<Timeline> {
        let lease: pb::LeaseGrantResponse =
            server.call(LEASE_GRANT, &pb::LeaseGrantRequest { ttl: 600, id: 0 })?;
        Ok(Timeline {
            pool: Pool::open(&server.endpoint, 1)?,
            lease: lease.id,
            put: Put::new("/registry/leases/", 1_000, 256),
            answered_at: Vec::new(),
            pending: 0,
            refused: 0,
            now: Duration::ZERO,
            memory_mib: Vec::new(),
        })
    }

    /// Records until `is_done`. The recording stays valid if this fails.
    pub fn record(&mut self, server: &Server, is_done: impl Fn() -> bool) -> Outcome {
        let (started, mut sample_at) = (Instant::now(), Duration::ZERO);
        while !is_done() {
            if self.now >= sample_at {
                self.note_memory(server.memory()?.anonymous.round());
                sample_at = self.now + MEMORY_INTERVAL;
            }
            while due_at(self.answered_at.len()) <= self.now {
                self.send();
            }
            self.receive(started, due_at(self.answered_at.len()))?;
        }
        let end = self.now + DRAIN_TIME_MAX;
        while self.pending > 0 && self.now < end {
            self.receive(started, end)?;
        }
        Ok(())
    }

    fn note_memory(&mut self, mib: f64) {
        // A killed process reports no memory for a while before its sockets close.
        if mib > 0.0 {
            let step = self.now.div_duration_f64(STEP) as usize;
            self.memory_mib.resize(step + 1, mib);
            self.memory_mib[step] = self.memory_mib[step].max(mib);
        }
    }

    fn send(&mut self) {
        let (call, mut message) = (self.answered_at.len(), Vec::new());
        let path = if call.is_multiple_of(2) {
            encode(&pb::LeaseKeepAliveRequest { id: self.lease }, &mut message);
            LEASE_KEEP_ALIVE
        } else {
            self.put.request(0, &mut message)
        };
        self.pool.connections[0].start(call, path, &message, Keep::Nothing, true);
        self.answered_at.push(None);
        self.pending += 1;
    }

    fn receive(&mut self, started: Instant, until: Duration) -> Outcome {
        let turn = self.pool.turn_within(until.saturating_sub(started.elapsed()), |_, event| {
            if let Event::End { client: call, bytes, .. } = event {
                self.answered_at[call] = Some(started.elapsed());
                self.pending -= 1;
                self.refused += usize::from(bytes == 0);
            }
        });
        self.now = started.elapsed();
        turn.map(drop)
    }

    pub fn failed(&self) -> usize {
        self.refused + self.pending
    }

    /// Returns the p99 of the calls that were due in `span`. One without a response has waited until the end.
    pub fn p99_ms(&self, span: Range<Duration>) -> f64 {
        let mut latencies = Histogram::default();
        for (call, answered_at) in self.answered_at.iter().enumerate() {
            if span.contains(&due_at(call)) {
                latencies.record(answered_at.unwrap_or(self.now) - due_at(call));
            }
        }
        latencies.quantile_ms(990)
    }

    pub fn p99_ms_per_step(&self) -> Vec<f64> {
        (0..self.memory_mib.len() as u32).map(|step| self.p99_ms(STEP * step..STEP * (step + 1))).collect()
    }
}
