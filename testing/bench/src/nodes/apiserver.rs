//! The reading side of an apiserver: one watch per kind, and a list of everything after a restart.

use std::time::{Duration, Instant};

use prost::Message;
use proto::etcdserverpb as pb;
use support::failure::{Outcome, ensure};

use super::model::Kind;
use super::traffic::Progress;
use crate::histogram::Histogram;
use crate::http2::{Connection, Event, Keep};
use crate::load::Pool;
use crate::socket::Endpoint;
use crate::wire;
use crate::work::{RANGE_STREAM, WATCH};

/// The rate at which an apiserver decodes a list. Source: kubernetes/kubernetes#140085, where the pods of 5,000
/// nodes take 8 s.
const LIST_BYTES_PER_SEC: f64 = 150e6;

const PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub struct Reads {
    /// From the time at which a put was due to its event. Leaves out puts from before the watch was opened.
    pub latencies: Histogram,
    /// The events that were caused by a write, and not by the end of a lease.
    pub events: u64,
    /// The duration of each list of everything.
    pub lists: Vec<Duration>,
    /// The lists that failed, and the watches that were canceled or lacked a previous value, usually
    /// because a compaction overtook them.
    pub failures: u64,
}

struct Watch {
    kind: Kind,
    opened: Duration,
    /// The revision of the last event, or the one after which the watch starts.
    revision: u64,
}

pub struct Apiserver<'a> {
    endpoint: &'a Endpoint,
    progress: &'a Progress,
    /// The watches, and a connection for each. A list uses the connection that follows them.
    watches: Vec<Watch>,
    pool: Pool,
    seen: Reads,
}

impl<'a> Apiserver<'a> {
    /// Watches all kinds, as if they had been listed at the current revision.
    pub fn open(endpoint: &'a Endpoint, progress: &'a Progress) -> Outcome<Apiserver<'a>> {
        let pool = Pool::open(endpoint, Kind::ALL.len())?;
        let mut apiserver =
            Apiserver { endpoint, progress, watches: Vec::new(), pool, seen: Reads::default() };
        Kind::ALL.into_iter().for_each(|kind| apiserver.watch(kind, progress.revision()));
        Ok(apiserver)
    }

    /// Reads until the run has ended, and restarts at each of `restarts`.
    pub fn run(mut self, restarts: &[Duration]) -> Outcome<Reads> {
        let mut restarts = restarts.iter().peekable();
        // The watches of an apiserver that never restarts must deliver every write.
        let is_counted = restarts.peek().is_none();
        let mut last_heard = Instant::now();
        while !self.progress.has_ended() || (is_counted && self.seen.events < self.progress.expected_events())
        {
            if self.turn_within(POLL, &mut |_| {})? || !self.progress.has_ended() {
                last_heard = Instant::now();
            } else if self.seen.failures > 0 {
                break;
            }
            ensure!(last_heard.elapsed() < PATIENCE, "a watcher got only {} events", self.seen.events);
            if restarts.next_if(|at| self.progress.elapsed() >= **at).is_some() {
                self.restart()?;
            }
        }
        Ok(self.seen)
    }

    fn restart(&mut self) -> Outcome {
        let began = Instant::now();
        self.watches.clear();
        self.pool.connections.clear();
        for kind in Kind::ALL {
            self.pool.connections.push(Connection::open(self.endpoint)?);
            let mut revision = self.progress.revision();
            while !self.list(kind, revision)? {
                if self.progress.has_ended() {
                    return Ok(());
                }
                self.seen.failures += 1;
                std::thread::sleep(POLL);
                revision = self.progress.revision();
            }
            self.watch(kind, revision);
        }
        self.seen.lists.push(began.elapsed());
        Ok(())
    }

    /// Returns `false` if the list has failed, or the run has ended.
    fn list(&mut self, kind: Kind, revision: i64) -> Outcome<bool> {
        let (key, range_end) = kind.range();
        let request =
            pb::RangeRequest { key: key.into(), range_end: range_end.into(), revision, ..Default::default() };
        let (at, began) = (self.watches.len(), Instant::now());
        self.pool.connections[at].start(at, RANGE_STREAM, &request.encode_to_vec(), Keep::Messages, true);
        let (mut bytes, mut is_whole, mut is_done) = (0, false, false);
        while !is_done && !self.progress.has_ended() {
            // A reader that is ahead leaves the list unread, and still serves its watches.
            let is_ahead = bytes as f64 > LIST_BYTES_PER_SEC * began.elapsed().as_secs_f64();
            let resting = self.pool.connections.pop_if(|_| is_ahead);
            let timeout = if is_ahead { Duration::from_millis(1) } else { POLL };
            self.turn_within(timeout, &mut |event| match event {
                Event::Message { message, .. } => {
                    bytes += message.len();
                    // Only the last chunk has a header.
                    is_whole = !wire::bytes(wire::bytes(message, 1), 1).is_empty();
                }
                Event::End { .. } => is_done = true,
            })?;
            self.pool.connections.extend(resting);
        }
        Ok(is_whole && is_done)
    }

    /// Opens a watch like that of the watch cache, on the first connection that has none.
    fn watch(&mut self, kind: Kind, revision: i64) {
        let (key, range_end) = kind.range();
        let create = pb::WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: revision + 1,
            prev_kv: true,
            progress_notify: true,
            ..Default::default()
        };
        let request =
            pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
        let at = self.watches.len();
        self.pool.connections[at].start(at, WATCH, &request.encode_to_vec(), Keep::Messages, false);
        self.watches.push(Watch { kind, opened: self.progress.elapsed(), revision: revision as u64 });
    }

    /// Returns whether anything arrived.
    fn turn_within(&mut self, timeout: Duration, of_list: &mut dyn FnMut(Event<'_>)) -> Outcome<bool> {
        let Apiserver { pool, watches, progress, seen, .. } = self;
        let mut outcome = Ok(());
        let has_received = pool.turn_within(timeout, |_, event| {
            let (Event::Message { client, .. } | Event::End { client, .. }) = event;
            match (watches.get_mut(client), event) {
                (None, event) => of_list(event),
                (Some(_), _) if outcome.is_err() => {}
                (Some(watch), Event::Message { message, .. }) => {
                    outcome = watch.read(message, progress.elapsed(), seen)
                }
                (Some(watch), Event::End { .. }) => {
                    outcome = support::failure::fail(format!("the watch of {:?} has ended", watch.kind));
                }
            }
        })?;
        outcome.map(|()| has_received)
    }
}

impl Watch {
    /// Checks and times the events of one `WatchResponse`.
    fn read(&mut self, response: &[u8], now: Duration, seen: &mut Reads) -> Outcome {
        let (kind, before) = (self.kind, self.revision);
        seen.failures += wire::number(response, 4);
        for event in wire::repeated(response, 11) {
            let (is_deletion, kv) = (wire::number(event, 1) == 1, wire::bytes(event, 2));
            let revision = wire::number(kv, 3);
            ensure!(revision > before && revision >= self.revision, "an event of {kind:?} is out of order");
            self.revision = revision;
            let is_creation = wire::number(kv, 2) == revision;
            seen.failures += u64::from(!is_creation && wire::bytes(event, 3).is_empty());
            seen.events += u64::from(!(is_deletion && kind == Kind::Event));
            let due = wire::bytes(kv, 5)
                .first_chunk()
                .map(|stamp| Duration::from_nanos(u64::from_le_bytes(*stamp)));
            if let Some(due) = due.filter(|due| *due >= self.opened) {
                seen.latencies.record(now.saturating_sub(due));
            }
        }
        Ok(())
    }
}
