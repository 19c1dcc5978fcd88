//! Sends the apiservers' transactions on schedule, however many earlier ones are pending.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use prost::Message;
use proto::etcdserverpb as pb;
use support::failure::Outcome;

use super::model::{
    APISERVERS, EVENT_TTL_SECS, EVENTS_PER_LEASE_MAX, Kind, LEASE_REUSE, Objects, POD_DELETION, POD_STEPS,
};
use super::traffic::Progress;
use crate::histogram::Histogram;
use crate::http2::{Event, Keep};
use crate::load::Pool;
use crate::socket::Endpoint;
use crate::wire;
use crate::work::{LEASE_GRANT, TXN, compare_and_put, value};

/// The writes that are due are sent at this interval. Their latency counts from the tick.
pub const TICK: Duration = Duration::from_millis(1);
/// Further writes wait in the generator. Each apiserver admits 600 requests at a time.
const IN_FLIGHT_MAX: usize = APISERVERS * 600;
/// The run ends early once a write has waited this long. A node's lease would be overdue.
const BEHIND_MAX: Duration = Duration::from_secs(10);
/// A prime, so that its multiples visit all slots of pods in a scattered order.
const POD_STRIDE: u64 = 1_000_003;
/// The client number of lease grants.
const GRANT: usize = 0;

#[derive(Default)]
pub struct Writes {
    /// Failed calls and compares, and the writes that were unanswered when the run fell behind.
    pub refused: u64,
    /// The successful writes.
    pub written: u64,
    /// The longest write.
    pub longest: Duration,
    /// The time by which the generator itself was late for a write.
    pub lateness: Histogram,
    pub fell_behind: bool,
}

#[derive(Clone, Copy)]
struct Write {
    kind: Kind,
    slot: u64,
    /// Since the start of the run.
    due: Duration,
    is_deletion: bool,
}

/// The lease on which new events are put, and the one that is granted in advance.
struct EventLease {
    id: i64,
    next: i64,
    events: u64,
    since: Duration,
}

pub struct Writer<'a> {
    objects: &'a mut Objects,
    progress: &'a Progress,
    /// One connection per apiserver and kind.
    pool: Pool,
    /// The writes of each kind that have become due.
    counts: [u64; 4],
    /// The events that existed at the start, which also shifts the choice of pods from run to run.
    first_event: u64,
    unsent: VecDeque<Write>,
    in_flight: HashMap<usize, Write>,
    last_call: usize,
    lease: EventLease,
    seen: Writes,
}

impl<'a> Writer<'a> {
    /// Connects each apiserver to its endpoint.
    pub fn open(
        objects: &'a mut Objects,
        endpoints: &[Endpoint],
        progress: &'a Progress,
    ) -> Outcome<Writer<'a>> {
        let mut writer = Writer {
            first_event: objects.events,
            objects,
            progress,
            pool: Pool::open_all(endpoints, Kind::ALL.len())?,
            counts: [0; 4],
            unsent: VecDeque::new(),
            in_flight: HashMap::new(),
            last_call: GRANT,
            lease: EventLease { id: 0, next: 0, events: 0, since: Duration::ZERO },
            seen: Writes::default(),
        };
        for _ in 0..2 {
            writer.rotate_lease(Duration::ZERO);
            let mut is_granted = false;
            while !is_granted {
                writer.pool.turn(|_, event| is_granted |= matches!(event, Event::End { .. }))?;
            }
        }
        Ok(writer)
    }

    /// Writes for `length`, and waits for the last responses.
    pub fn run(mut self, length: Duration) -> Outcome<Writes> {
        let mut tick = 0;
        loop {
            let now = self.progress.elapsed();
            while TICK * tick <= now.min(length) {
                self.schedule(TICK * tick, now);
                tick += 1;
            }
            // One apiserver per tick saves system calls on the cores that the server also needs.
            self.send(tick as usize % APISERVERS);
            let is_done = now >= length && self.unsent.is_empty() && self.in_flight.is_empty();
            let is_late = |write: &Write| now.saturating_sub(write.due) > BEHIND_MAX;
            self.seen.fell_behind = self.unsent.front().is_some_and(is_late) || now > length + BEHIND_MAX;
            if is_done || self.seen.fell_behind || self.progress.has_ended() {
                for write in self.unsent.iter().chain(self.in_flight.values()) {
                    self.seen.refused += 1;
                    self.progress.record_write(now.saturating_sub(write.due), None);
                }
                return Ok(self.seen);
            }
            let next_tick = if now < length { TICK * tick } else { now + TICK };
            self.receive(next_tick.saturating_sub(self.progress.elapsed()))?;
        }
    }

    /// Queues the writes of the tick at `due`.
    fn schedule(&mut self, due: Duration, now: Duration) {
        let nodes = self.objects.nodes();
        for kind in Kind::ALL {
            let total = (kind.writes_per_sec(nodes) * due.as_secs_f64()) as u64;
            for number in std::mem::replace(&mut self.counts[kind as usize], total)..total {
                let slot = match kind {
                    Kind::Lease | Kind::Node => number % nodes as u64,
                    Kind::Pod => self.pod_slot(number),
                    Kind::Event => {
                        self.objects.events += 1;
                        self.objects.events
                    }
                };
                self.seen.lateness.record(now - due);
                self.unsent.push_back(Write { kind, slot, due, is_deletion: false });
            }
        }
    }

    /// Returns the slot of the write with this number. The writes of one life are a second apart.
    fn pod_slot(&self, number: u64) -> u64 {
        let lives_per_sec = (self.objects.nodes() as u64).div_ceil(1000);
        let life = self.first_event + number / POD_STEPS + (POD_STEPS - number % POD_STEPS) * lives_per_sec;
        life * POD_STRIDE % self.objects.slots[Kind::Pod as usize].len() as u64
    }

    /// Sends the queued writes, except those that must wait for an earlier write of their object.
    fn send(&mut self, apiserver: usize) {
        let mut blocked = Vec::new();
        while self.in_flight.len() < IN_FLIGHT_MAX
            && let Some(mut write) = self.unsent.pop_front()
        {
            let Some(txn) = self.transaction(&mut write) else {
                blocked.push(write);
                continue;
            };
            self.last_call += 1;
            self.in_flight.insert(self.last_call, write);
            let connection = &mut self.pool.connections[write.kind as usize * APISERVERS + apiserver];
            connection.start(self.last_call, TXN, &txn.encode_to_vec(), Keep::Messages, true);
        }
        blocked.into_iter().rev().for_each(|write| self.unsent.push_front(write));
    }

    /// Builds kube-apiserver's create, update or delete. Returns `None` while the object's revision is unknown.
    fn transaction(&mut self, write: &mut Write) -> Option<pb::TxnRequest> {
        use pb::request_op::Request::{RequestDeleteRange, RequestPut};

        let Write { kind, slot, due, .. } = *write;
        let (mut mod_revision, mut generation, mut lease) = (0, 0, 0);
        match self.objects.slots.get_mut(kind as usize).map(|slots| &mut slots[slot as usize]) {
            Some(object) if object.is_in_flight => return None,
            Some(object) => {
                mod_revision = object.mod_revision;
                if kind == Kind::Pod {
                    generation = object.pod_generation();
                    write.is_deletion = u64::from(object.writes) % POD_STEPS == POD_DELETION;
                }
                (object.writes, object.is_in_flight) = (object.writes + 1, true);
            }
            None => lease = self.lease_for_event(due),
        }
        // The value begins with the time at which it was due, for the watchers.
        let stamped = value(kind.value_bytes(), due.as_nanos() as u64);
        let mut txn = compare_and_put(kind.key(slot, generation), mod_revision, stamped);
        let operation = txn.success[0].request.as_mut()?;
        if let RequestPut(put) = operation {
            put.lease = lease;
            if write.is_deletion {
                *operation =
                    RequestDeleteRange(pb::DeleteRangeRequest { key: put.key.clone(), ..Default::default() });
            }
        }
        if mod_revision == 0 {
            txn.failure.clear();
        }
        Some(txn)
    }

    fn lease_for_event(&mut self, now: Duration) -> i64 {
        if self.lease.events >= EVENTS_PER_LEASE_MAX || now.saturating_sub(self.lease.since) >= LEASE_REUSE {
            self.rotate_lease(now);
        }
        self.lease.events += 1;
        self.lease.id
    }

    fn rotate_lease(&mut self, now: Duration) {
        self.objects.last_lease += 1;
        self.lease = EventLease { id: self.lease.next, next: self.objects.last_lease, events: 0, since: now };
        let grant = pb::LeaseGrantRequest { id: self.lease.next, ttl: EVENT_TTL_SECS as i64 };
        let connection = &mut self.pool.connections[Kind::Event as usize * APISERVERS];
        connection.start(GRANT, LEASE_GRANT, &grant.encode_to_vec(), Keep::Nothing, true);
    }

    fn receive(&mut self, timeout: Duration) -> Outcome {
        let Writer { pool, in_flight, objects, seen, progress, .. } = self;
        pool.turn_within(timeout, |_, event| {
            let (call, revision) = match event {
                Event::Message { client, message } => {
                    let succeeded = wire::number(message, 2) != 0;
                    (client, succeeded.then(|| wire::number(wire::bytes(message, 1), 3) as i64))
                }
                Event::End { client, bytes: 0, .. } => (client, None),
                Event::End { .. } => return,
            };
            *if revision.is_some() { &mut seen.written } else { &mut seen.refused } += 1;
            let Some(write) = in_flight.remove(&call) else { return };
            let latency = progress.elapsed().saturating_sub(write.due);
            seen.longest = seen.longest.max(latency);
            progress.record_write(latency, revision);
            if let Some(slots) = objects.slots.get_mut(write.kind as usize) {
                let object = &mut slots[write.slot as usize];
                object.is_in_flight = false;
                object.mod_revision =
                    if write.is_deletion { 0 } else { revision.unwrap_or(object.mod_revision) };
            }
        })?;
        Ok(())
    }
}
