//! A closed-loop load: each client sends its next request after receiving the previous response.

use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};
use support::failure::{Outcome, ensure, fail};

use crate::histogram::Histogram;
use crate::http2::{Connection, Event, Keep};
use crate::socket::{Endpoint, PATIENCE};

/// Connections to one or more servers. All their clients run on one thread.
pub struct Pool {
    pub connections: Vec<Connection>,
}

/// The measurements of one run of the load.
#[derive(Clone, Default)]
pub struct Slice {
    pub ops: u64,
    pub seconds: f64,
    pub bytes: u64,
    pub latencies: Histogram,
}

/// A generator of requests.
pub trait Work {
    /// Encodes the client's next request into `message` and returns its gRPC path.
    fn request(&mut self, client: usize, message: &mut Vec<u8>) -> &'static str;

    /// Returns whether responses on this gRPC path are passed to [`Work::on_response`].
    fn keep(_path: &str) -> Keep {
        Keep::Nothing
    }

    fn on_response(&mut self, _client: usize, _message: &[u8]) {}
}

impl Pool {
    pub fn open(endpoint: &Endpoint, count: usize) -> Outcome<Pool> {
        Pool::open_all(std::slice::from_ref(endpoint), count)
    }

    /// Opens `each` connections per endpoint. They are interleaved, so clients are spread over all members.
    pub fn open_all(endpoints: &[Endpoint], each: usize) -> Outcome<Pool> {
        let endpoints = endpoints.iter().cycle().take(endpoints.len() * each);
        let connections = endpoints.map(Connection::open).collect::<Result<_, _>>()?;
        Ok(Pool { connections })
    }

    /// Flushes, waits until a connection is readable, and calls `on` for each received event.
    /// Fails if a call fails.
    pub fn turn(&mut self, mut on: impl FnMut(&mut Connection, Event<'_>)) -> Outcome {
        let mut has_failed = false;
        let has_received = self.turn_within(PATIENCE, |connection, event| match event {
            Event::End { bytes: 0, .. } => has_failed = true,
            event => on(connection, event),
        })?;
        ensure!(!has_failed, "a call failed; the server's log may say why");
        if has_received { Ok(()) } else { fail(format!("no answer within {PATIENCE:?}")) }
    }

    /// Works like [`Pool::turn`], but passes failed calls to `on`. Returns false if nothing arrived in time.
    pub fn turn_within(
        &mut self,
        timeout: Duration,
        mut on: impl FnMut(&mut Connection, Event<'_>),
    ) -> Outcome<bool> {
        for connection in &mut self.connections {
            connection.flush()?;
        }
        let ready: Vec<bool> = {
            let mut polled: Vec<PollFd<'_>> =
                self.connections.iter().map(|connection| PollFd::new(connection, PollFlags::IN)).collect();
            if poll(&mut polled, Some(&timeout.try_into()?))? == 0 {
                return Ok(false);
            }
            polled.iter().map(|polled| !polled.revents().is_empty()).collect()
        };
        for (connection, ready) in self.connections.iter_mut().zip(ready) {
            if ready {
                connection.receive(&mut on)?;
                connection.flush()?;
            }
        }
        Ok(true)
    }

    /// Sends `ops` requests from `clients` clients, spread evenly over the connections.
    pub fn run(&mut self, clients: usize, ops: u64, work: &mut impl Work) -> Outcome<Slice> {
        let mut started = 0;
        self.run_while(clients, work, |_| {
            started += 1;
            started <= ops
        })
    }

    /// Sends requests from `clients` clients. Each client stops when `more` returns false.
    pub fn run_while<W: Work>(
        &mut self,
        clients: usize,
        work: &mut W,
        mut more: impl FnMut(Instant) -> bool,
    ) -> Outcome<Slice> {
        let mut slice = Slice::default();
        let mut message = Vec::new();
        let begun = Instant::now();
        let mut running = 0;
        let count = self.connections.len();
        for client in 0..clients {
            if more(begun) {
                message.clear();
                let path = work.request(client, &mut message);
                self.connections[client % count].start(client, path, &message, W::keep(path), true);
                running += 1;
            }
        }
        while running > 0 {
            self.turn(|connection, event| match event {
                Event::Message { client, message } => work.on_response(client, message),
                Event::End { client, started, bytes } => {
                    let now = Instant::now();
                    slice.ops += 1;
                    slice.bytes += bytes;
                    slice.latencies.record(now - started);
                    if more(now) {
                        message.clear();
                        let path = work.request(client, &mut message);
                        connection.start(client, path, &message, W::keep(path), true);
                    } else {
                        running -= 1;
                    }
                }
            })?;
        }
        slice.seconds = begun.elapsed().as_secs_f64();
        Ok(slice)
    }
}

impl Slice {
    pub fn per_second(&self) -> f64 {
        self.ops as f64 / self.seconds
    }

    pub fn add(&mut self, other: &Slice) {
        self.ops += other.ops;
        self.seconds += other.seconds;
        self.bytes += other.bytes;
        self.latencies.add(&other.latencies);
    }
}
