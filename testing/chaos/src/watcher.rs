//! A watcher that records every response and resumes from its last revision when its stream breaks.

use std::sync::Arc;
use std::time::Duration;

use client::Client;
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use support::failure::Outcome;
use support::random::Rng;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tonic::Streaming;

use crate::cache::{CacheReads, Endpoints, Step};
use crate::cluster::Cluster;
use crate::history::{Notice, Record, WatchRecord};
use crate::liar::Liar;
use crate::operation::{Event, Revision, Span};
use crate::wire;

/// How long a member may take to open a stream.
const OPEN_LIMIT: Duration = Duration::from_secs(3);
const REOPEN_PAUSE: Duration = Duration::from_millis(200);

/// The parameters of a watch.
#[derive(Clone, Debug)]
pub struct WatchSpec {
    pub span: Span,
    /// 0 means the next revision.
    pub start_revision: Revision,
    pub prev_kv: bool,
    pub deletes: bool,
    /// Whether the watcher sends progress requests, in addition to receiving periodic notices.
    pub asks: bool,
    /// Set if the watcher fills a cache that serves reads. Its span must then be a prefix.
    pub cache: Option<Endpoints>,
}

pub struct Watcher {
    id: u32,
    member: usize,
    spec: WatchSpec,
    /// The next revision that the watcher expects.
    next: Revision,
    /// The revision of the last event, or the last one that a compaction took from the watcher.
    newest: Revision,
    cluster: Arc<Cluster>,
    liar: Arc<Liar>,
    rng: Rng,
    /// The last revision of the run, once it is known.
    goal: watch::Receiver<Option<Revision>>,
}

enum Wakeup {
    Response(Option<WatchResponse>),
    Broken(String),
    RequestProgress,
    CacheStep(Step),
    TimeToLeave,
    /// The run's final revision has been set.
    Goal,
}

impl Watcher {
    pub fn new(
        id: u32,
        member: usize,
        spec: WatchSpec,
        seed: u64,
        cluster: &Arc<Cluster>,
        liar: &Arc<Liar>,
        goal: watch::Receiver<Option<Revision>>,
    ) -> Watcher {
        let (cluster, liar) = (Arc::clone(cluster), Arc::clone(liar));
        let rng = Rng::new(seed ^ (u64::from(id) << 40));
        Watcher { id, member, next: spec.start_revision, newest: 0, spec, cluster, liar, rng, goal }
    }

    /// Watches until it reaches the final revision, or until `limit` after that revision is set.
    pub async fn run(mut self, limit: Duration) -> Outcome {
        let mut goal = self.goal.clone();
        let late = async {
            // A failed run drops the sender without setting a goal.
            if goal.wait_for(Option::is_some).await.is_err() {
                return;
            }
            tokio::time::sleep(limit).await;
        };
        tokio::select! {
            outcome = self.watch() => outcome?,
            () = late => {}
        }
        let revision = self.goal.borrow().unwrap_or(0);
        self.note(Notice::Finished { revision });
        Ok(())
    }

    async fn watch(&mut self) -> Outcome {
        while !self.is_done() {
            let client = self.cluster.client(self.member)?;
            let reads = self.cache_reads(&client)?;
            let why = match tokio::time::timeout(OPEN_LIMIT, self.open(&client)).await {
                Ok(Ok((requests, responses))) => self.listen(requests, responses, reads).await,
                Ok(Err(error)) => error.to_string(),
                Err(_) => "not opened in time".to_owned(),
            };
            if self.is_done() {
                break;
            }
            self.note(Notice::Broken { why });
            tokio::time::sleep(REOPEN_PAUSE).await;
            let members = self.cluster.members();
            if !members.contains(&self.member) || self.rng.chance(500) {
                self.member = self.rng.pick(&members);
            }
        }
        Ok(())
    }

    fn cache_reads(&mut self, client: &Client) -> Outcome<Option<CacheReads>> {
        let Some(endpoints) = self.spec.cache else { return Ok(None) };
        let mut clients = vec![client.clone()];
        if endpoints == Endpoints::Two {
            clients.push(self.cluster.client(self.rng.pick(&self.cluster.members()))?);
        }
        Ok(Some(CacheReads::new(clients, &self.spec.span.key, Rng::new(self.rng.draw()))))
    }

    fn is_done(&self) -> bool {
        self.goal.borrow().is_some_and(|goal| self.next > goal)
    }

    async fn open(
        &mut self,
        client: &Client,
    ) -> Result<(mpsc::Sender<WatchRequest>, Streaming<WatchResponse>), client::Error> {
        let (requests, receiver) = mpsc::channel(16);
        let (key, range_end) = wire::span(&self.spec.span);
        let filters = if self.spec.deletes { vec![] } else { vec![FilterType::Nodelete.into()] };
        let create = WatchCreateRequest {
            key,
            range_end,
            start_revision: self.next,
            progress_notify: true,
            filters,
            prev_kv: self.spec.prev_kv,
            ..WatchCreateRequest::default()
        };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        if requests.try_send(create).is_err() {
            return Err(tonic::Status::internal("a new stream takes no request").into());
        }
        let opened = Notice::Opened {
            span: self.spec.span.clone(),
            start_revision: self.next,
            prev_kv: self.spec.prev_kv,
            deletes: self.spec.deletes,
        };
        self.note(opened);
        let responses = client.watch_stream(receiver, false).await?;
        Ok((requests, responses))
    }

    /// Receives responses on one stream. Returns the reason for leaving it.
    async fn listen(
        &mut self,
        requests: mpsc::Sender<WatchRequest>,
        mut responses: Streaming<WatchResponse>,
        mut reads: Option<CacheReads>,
    ) -> String {
        let stay = Duration::from_millis(4_000 + self.rng.below(12_000));
        let leave = tokio::time::sleep(stay);
        tokio::pin!(leave);
        let mut ask_at = Instant::now() + self.progress_interval();
        let mut goal = self.goal.clone();
        while !self.is_done() {
            let is_ending = goal.borrow().is_some();
            let wakeup = tokio::select! {
                response = responses.message() => match response {
                    Ok(response) => Wakeup::Response(response),
                    Err(status) => Wakeup::Broken(format!("{:?}: {}", status.code(), status.message())),
                },
                () = tokio::time::sleep_until(ask_at), if self.spec.asks || is_ending => Wakeup::RequestProgress,
                Some(step) = async { Some(reads.as_mut()?.step(|| self.cluster.recorder.now()).await) } => {
                    Wakeup::CacheStep(step)
                }
                // Once the goal is set, stay on this member: it must deliver the remaining events.
                () = &mut leave, if !is_ending => Wakeup::TimeToLeave,
                _ = goal.changed(), if !is_ending => Wakeup::Goal,
            };
            match wakeup {
                Wakeup::Response(Some(response)) => {
                    if let Some(why) = self.record_response(response) {
                        return why;
                    }
                }
                Wakeup::Response(None) => return "the stream ended".to_owned(),
                Wakeup::Broken(why) => return why,
                Wakeup::TimeToLeave => return "left".to_owned(),
                Wakeup::Goal | Wakeup::CacheStep(Step::Nothing) => {}
                Wakeup::RequestProgress | Wakeup::CacheStep(Step::RequestProgress) => {
                    ask_at = Instant::now() + self.progress_interval();
                    let ask = RequestUnion::ProgressRequest(WatchProgressRequest {});
                    // If the queue is full, skip this request; another one follows.
                    let _full = requests.try_send(WatchRequest { request_union: Some(ask) });
                }
            }
            let reached = self.liar.falsify_reached(self.next - 1);
            if let Some(served) = reads.as_mut().and_then(|reads| reads.serve(reached, self.newest)) {
                self.note(served);
            }
        }
        "done".to_owned()
    }

    fn progress_interval(&mut self) -> Duration {
        Duration::from_millis(300 + self.rng.below(1_200))
    }

    /// Records a response. Returns the reason if it cancels the watch.
    fn record_response(&mut self, response: WatchResponse) -> Option<String> {
        let revision = wire::revision(response.header.as_ref());
        if response.canceled {
            if response.compact_revision > 0 {
                let compact_revision = response.compact_revision;
                self.note(Notice::Compacted { compact_revision });
                self.next = self.next.max(compact_revision);
                self.newest = self.next - 1;
                return Some("compacted".to_owned());
            }
            let reason = response.cancel_reason;
            self.note(Notice::Canceled { reason: reason.clone() });
            return Some(format!("canceled: {reason}"));
        }
        if response.created {
            self.note(Notice::Created { revision });
            if self.next == 0 {
                self.next = revision + 1;
            }
            return None;
        }
        if response.events.is_empty() {
            let is_own = response.watch_id >= 0;
            let revision = if is_own { self.liar.falsify_progress(revision) } else { revision };
            self.note(if is_own { Notice::OwnProgress { revision } } else { Notice::Progress { revision } });
            self.next = self.next.max(revision + 1);
            return None;
        }
        let mut events: Vec<Event> = response.events.into_iter().map(wire::event).collect();
        let last = events.last().map_or(0, |event| event.kv.mod_revision);
        self.liar.falsify_events(&mut events);
        self.note(Notice::Events { revision, events });
        (self.next, self.newest) = (self.next.max(last + 1), last);
        None
    }

    fn note(&self, notice: Notice) {
        let at = self.cluster.recorder.now();
        let record = WatchRecord { watcher: self.id, member: self.member, at, notice };
        self.cluster.recorder.note(Record::Watch(record));
    }
}
