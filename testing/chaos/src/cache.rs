//! Reads from a cache that a watch fills, in the way of Kubernetes' API server.
//!
//! A read asks for the store's revision with a range of the watched prefix as a single key. It is served once the
//! watch has reached that revision. Kelson then sends a progress notification unasked; otherwise the cache requests one.

use std::pin::Pin;
use std::time::Duration;

use client::Client;
use proto::etcdserverpb::RangeRequest;
use support::random::Rng;
use tokio::time::{Instant, sleep_until, timeout};

use crate::history::{Notice, Wait};
use crate::operation::{Micros, Revision};
use crate::wire;

const READ_LIMIT: Duration = Duration::from_secs(3);
/// A waiting read requests progress at this interval.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
const PAUSE_MS_MAX: u64 = 100;

/// The members that a cache asks for the revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoints {
    /// Only the watch's member, on the watch's connection.
    One,
    /// That member and another, as a client with several endpoints does.
    Two,
}

/// The reads of a cache during one watch stream, one after the other.
pub struct CacheReads {
    clients: Vec<Client>,
    key: String,
    rng: Rng,
    state: State,
}

enum State {
    Pausing { until: Instant },
    Reading { called: Micros, revision: Pin<Box<dyn Future<Output = Option<Revision>> + Send>> },
    Waiting { called: Micros, revision: Revision, request_at: Instant, wait: Wait },
}

/// Whether the caller of [`CacheReads::step`] must send a progress request.
#[derive(PartialEq, Eq)]
pub enum Step {
    RequestProgress,
    Nothing,
}

impl CacheReads {
    pub fn new(clients: Vec<Client>, prefix: &str, rng: Rng) -> CacheReads {
        let key = prefix.trim_end_matches('/').to_owned();
        CacheReads { clients, key, rng, state: State::Pausing { until: Instant::now() } }
    }

    /// Advances the current read by one step. Cancelling the future loses nothing.
    pub async fn step(&mut self, now: impl Fn() -> Micros) -> Step {
        match &mut self.state {
            State::Pausing { until } => {
                sleep_until(*until).await;
                let client = self.clients[self.rng.index(self.clients.len())].clone();
                let request = RangeRequest { key: self.key.clone().into(), limit: 1, ..Default::default() };
                let revision = Box::pin(async move {
                    let response = timeout(READ_LIMIT, client.range(request)).await.ok()?.ok()?;
                    Some(wire::revision(response.header.as_ref()))
                });
                self.state = State::Reading { called: now(), revision };
            }
            State::Reading { called, revision } => match revision.await {
                Some(revision) => {
                    let request_at = Instant::now() + REQUEST_INTERVAL;
                    self.state =
                        State::Waiting { called: *called, revision, request_at, wait: Wait::Unasked };
                }
                None => self.pause(),
            },
            State::Waiting { request_at, wait, .. } => {
                sleep_until(*request_at).await;
                (*request_at, *wait) = (Instant::now() + REQUEST_INTERVAL, Wait::Requested);
                return Step::RequestProgress;
            }
        }
        Step::Nothing
    }

    /// Serves the waiting read if the watch has `reached` its revision. `newest` is the cache's last event.
    pub fn serve(&mut self, reached: Revision, newest: Revision) -> Option<Notice> {
        let State::Waiting { called, revision, wait, .. } = self.state else { return None };
        if reached < revision {
            return None;
        }
        self.pause();
        Some(Notice::Served { called, newest, wait: if newest >= revision { Wait::Event } else { wait } })
    }

    fn pause(&mut self) {
        self.state =
            State::Pausing { until: Instant::now() + Duration::from_millis(self.rng.below(PAUSE_MS_MAX)) };
    }
}
