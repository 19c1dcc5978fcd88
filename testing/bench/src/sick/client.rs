//! The load of the apiserver beside one member: puts and linearizable reads on a schedule, and a watch of those puts.
//!
//! A call is sent when it is due, whatever is pending, and is never retried. Its latency runs from that time.

use std::time::{Duration, Instant};

use prost::Message;
use proto::etcdserverpb as pb;
use support::failure::{During, Outcome, ensure};

use crate::http2::{Event, Keep};
use crate::load::Pool;
use crate::socket::Endpoint;
use crate::work::{PUT, RANGE, STATUS, WATCH, value};

/// Source: `requestTimeoutUpperBound` in the apiserver's `endpoints/handlers/rest.go`.
pub const DEADLINE: Duration = Duration::from_secs(34);
/// Puts and reads alternate, so each is sent every 20 ms.
const TICK: Duration = Duration::from_millis(10);
const TICKS_PER_STATUS: usize = 10;
const VALUE_BYTES: usize = 256;
/// Time limit for the first put, read and event.
const WARM_UP_LIMIT: Duration = Duration::from_secs(60);

// The tags of the calls that are not in `Client::calls`.
const WATCH_TAG: usize = usize::MAX;
const STATUS_TAG: usize = usize::MAX - 1;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Put,
    Read,
}

#[derive(Clone, Copy)]
pub struct Call {
    pub kind: Kind,
    pub due: Instant,
    /// `None` if the call has failed or is pending.
    pub answered: Option<Instant>,
    /// When the watch delivered the put.
    pub watched: Option<Instant>,
}

/// A leader that the member has reported.
#[derive(Clone, Copy)]
pub struct Leadership {
    pub term: u64,
    pub leader: u64,
    pub seen: Instant,
}

/// What one client has observed.
#[derive(Default)]
pub struct History {
    pub calls: Vec<Call>,
    /// The first report of each term that had a leader.
    pub leaderships: Vec<Leadership>,
}

pub struct Client {
    /// `None` after the connection has broken. All further calls then fail.
    pool: Option<Pool>,
    key: String,
    pending: usize,
    pub history: History,
}

impl Client {
    /// Connects, and runs the load until a put, a read and an event have arrived.
    pub fn warm_up(endpoint: &Endpoint, key: String) -> Outcome<Client> {
        let mut pool = Pool::open(endpoint, 1)?;
        let create = pb::WatchCreateRequest { key: key.clone().into(), ..Default::default() };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        let watch = pb::WatchRequest { request_union }.encode_to_vec();
        pool.connections[0].start(WATCH_TAG, WATCH, &watch, Keep::Messages, false);
        pool.connections[0].timeout = Some(DEADLINE);
        let mut client = Client { pool: Some(pool), key, pending: 0, history: History::default() };
        let is_warm = |client: &Client| {
            let History { calls, leaderships } = &client.history;
            calls.iter().any(|call| call.answered.is_some() && call.watched.is_some())
                && calls.iter().any(|call| call.answered.is_some() && call.kind == Kind::Read)
                && !leaderships.is_empty()
        };
        let end = Instant::now() + WARM_UP_LIMIT;
        client.send_until(|client| is_warm(client) || Instant::now() > end)?;
        ensure!(
            is_warm(&client),
            "{} served no put, read and watch within {WARM_UP_LIMIT:?}",
            endpoint.url()
        );
        Ok(client)
    }

    /// Sends calls on schedule until `is_done`.
    pub fn send_until(&mut self, is_done: impl Fn(&Client) -> bool) -> Outcome {
        let mut due = Instant::now();
        while !is_done(self) {
            while due <= Instant::now() {
                self.send(due);
                due += TICK;
            }
            self.receive(due)?;
        }
        Ok(())
    }

    /// Waits until all calls have ended and each put that was answered since `from` is watched, or until `end`.
    pub fn drain(&mut self, from: Instant, end: Instant) -> Outcome {
        let lacks_event = |call: &Call| {
            call.kind == Kind::Put && call.due >= from && call.answered.is_some() && call.watched.is_none()
        };
        while self.pool.is_some()
            && Instant::now() < end
            && (self.pending > 0 || self.history.calls.iter().any(lacks_event))
        {
            self.receive(end)?;
        }
        Ok(())
    }

    fn send(&mut self, due: Instant) {
        let tag = self.history.calls.len();
        let kind = if tag.is_multiple_of(2) { Kind::Put } else { Kind::Read };
        self.history.calls.push(Call { kind, due, answered: None, watched: None });
        let Some(pool) = &mut self.pool else { return };
        let key = self.key.clone().into();
        let (path, message) = match kind {
            // The value begins with the tag.
            Kind::Put => {
                let value = value(VALUE_BYTES, tag as u64).into();
                (PUT, pb::PutRequest { key, value, ..Default::default() }.encode_to_vec())
            }
            Kind::Read => (RANGE, pb::RangeRequest { key, ..Default::default() }.encode_to_vec()),
        };
        pool.connections[0].start(tag, path, &message, Keep::Nothing, true);
        self.pending += 1;
        if tag.is_multiple_of(TICKS_PER_STATUS) {
            pool.connections[0].start(STATUS_TAG, STATUS, &[], Keep::Messages, true);
        }
    }

    /// Records the next responses. Returns at `until` if none arrives.
    fn receive(&mut self, until: Instant) -> Outcome {
        let timeout = until.saturating_duration_since(Instant::now());
        let Some(pool) = &mut self.pool else {
            std::thread::sleep(timeout);
            return Ok(());
        };
        let mut recorded = Vec::new();
        let turn = pool.turn_within(timeout, |_, event| match event {
            Event::Message { client: WATCH_TAG, message } => recorded.push(self.history.note_events(message)),
            Event::Message { message, .. } => recorded.push(self.history.note_status(message)),
            Event::End { client: WATCH_TAG | STATUS_TAG, .. } => {}
            Event::End { client: tag, bytes, .. } => {
                self.history.calls[tag].answered = (bytes > 0).then(Instant::now);
                self.pending -= 1;
            }
        });
        if turn.is_err() {
            self.pool = None;
        }
        recorded.into_iter().collect()
    }
}

impl History {
    /// Records when each put was delivered. Fails if a put was applied twice.
    fn note_events(&mut self, message: &[u8]) -> Outcome {
        let response = pb::WatchResponse::decode(message).during(WATCH)?;
        for kv in response.events.iter().flat_map(|event| &event.kv) {
            let tag = kv.value.first_chunk().map(|tag| u64::from_le_bytes(*tag) as usize);
            let earlier =
                tag.and_then(|tag| self.calls.get_mut(tag)).map(|call| call.watched.replace(Instant::now()));
            ensure!(
                earlier == Some(None),
                "revision {} repeats a put, or holds one that nobody sent",
                kv.mod_revision
            );
        }
        Ok(())
    }

    fn note_status(&mut self, message: &[u8]) -> Outcome {
        let pb::StatusResponse { raft_term: term, leader, .. } = Message::decode(message).during(STATUS)?;
        if leader != 0
            && self.leaderships.last().is_none_or(|last| (last.term, last.leader) != (term, leader))
        {
            self.leaderships.push(Leadership { term, leader, seen: Instant::now() });
        }
        Ok(())
    }
}
