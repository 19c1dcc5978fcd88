//! The Watch service. One gRPC stream carries many watchers; [`mvcc::watch`] produces their events.

use std::task::Context;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use mvcc::watch::{
    CancelReason, CreateError, EventBatch, Filters, Output, Stream, WatchId, WatchSpec, WatchStart, fragments,
};
use mvcc::{KeyRange, Revision};
use prometheus::local::LocalHistogram;
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use server::offload::{is_bulky, offload_if};
use tokio::task::consume_budget;

use super::rpcs;
use crate::context::{OnLearner, Services};
use crate::grpc::{Call, Code, Inbound, Message, Outbound, Router, Status};
use crate::prompts::Prompter;
use crate::response::wire;

const SERVICE: &str = "etcdserverpb.Watch";
/// The watch ID of a response that does not belong to a single watcher.
const NO_WATCHER: i64 = -1;

/// A busy stream publishes its send times after this many responses.
const UNPUBLISHED_TIMES_MAX: u64 = 128;

/// The send times of one stream's events. They reach the shared histograms in batches, because threads would
/// otherwise contend for those at each response.
struct EventTimes {
    per_response: LocalHistogram,
    per_event: LocalHistogram,
}

impl EventTimes {
    fn record(&mut self, seconds: f64, events: usize) {
        self.per_response.observe(seconds);
        self.per_event.observe(seconds / events as f64);
        if self.per_response.get_sample_count() >= UNPUBLISHED_TIMES_MAX {
            self.publish();
        }
    }

    /// Dropping the value publishes too.
    fn publish(&mut self) {
        self.per_response.flush();
        self.per_event.flush();
    }
}

pub(super) fn register(services: &Services, router: &mut Router) {
    rpcs!(services, router, SERVICE, {
        "Watch" => bidi_stream(watch),
    });
}

impl Services {
    async fn watch(&self, call: Call, inbound: Inbound, out: Outbound) -> Result<(), Status> {
        let requirement = self.admit_stream(&call, OnLearner::Refused)?;
        tokio::select! {
            outcome = self.serve_watch_stream(&call, inbound, &out) => outcome,
            status = self.forced_end(requirement) => Err(status),
        }
    }

    async fn serve_watch_stream(
        &self,
        call: &Call,
        mut inbound: Inbound,
        out: &Outbound,
    ) -> Result<(), Status> {
        let mut stream = self.open_hub_stream().await;
        let (mut progress, mut times) = (self.progress_timer(), self.event_times());
        let mut prompter = Prompter::new(&call.connection);
        // Compat: a client that has sent its last request still gets events.
        let mut requests_end = false;
        loop {
            tokio::select! {
                // Responses have priority. Requests are rare, and `accepts_requests` bounds them.
                biased;
                output = next(&mut stream, &mut times) => {
                    prompter.note_output(&output, &stream);
                    self.send_output(output, out, &mut times).await?;
                    // Check for prompts and requests after each response, so that a busy stream cannot starve them.
                    if prompter.has_watchers() && prompter.due().now_or_never().is_some() {
                        self.prompt(&mut prompter, &mut stream).await;
                    }
                    if !requests_end && stream.accepts_requests()
                        && let Some(request) = inbound.next::<WatchRequest>().now_or_never()
                    {
                        requests_end = self.handle_received(call, request, &mut stream, &mut prompter, out).await?;
                    }
                }
                request = inbound.next::<WatchRequest>(), if !requests_end && stream.accepts_requests() => {
                    requests_end = self.handle_received(call, request, &mut stream, &mut prompter, out).await?;
                }
                () = prompter.due(), if prompter.has_watchers() => self.prompt(&mut prompter, &mut stream).await,
                _ = progress.tick() => {
                    self.hub_is_free().await;
                    stream.tick_progress();
                }
            }
        }
    }

    async fn prompt(&self, prompter: &mut Prompter, stream: &mut Stream) {
        for (id, revision) in prompter.take_due(Instant::now(), || self.server.view().revision()) {
            self.hub_is_free().await;
            stream.prompt_progress(id, revision);
        }
    }

    /// Handles the result of reading a request. Returns `true` if the client has closed its sending side.
    async fn handle_received(
        &self,
        call: &Call,
        request: Result<Option<WatchRequest>, Status>,
        stream: &mut Stream,
        prompter: &mut Prompter,
        out: &Outbound,
    ) -> Result<bool, Status> {
        match request.inspect_err(|status| self.count_failure(status))? {
            Some(request) => self.handle_request(call, request, stream, prompter, out).await.map(|()| false),
            None => Ok(true),
        }
    }

    fn count_failure(&self, status: &Status) {
        if status.code != Code::Canceled {
            self.metrics.stream_failures.with_label_values(&["receive", "watch"]).inc();
        }
    }

    /// Returns the timer for progress notifications. Up to 10 % of jitter keeps streams from ticking
    /// together.
    fn progress_timer(&self) -> tokio::time::Interval {
        // The flag's minimum is 100 ms. A period of zero would panic.
        let interval = self.progress_interval.max(Duration::from_millis(100));
        let tenth = (interval / 10).as_nanos().max(1);
        // The jitter only has to differ between streams, so a hash of the current time suffices.
        let now = Instant::now();
        let jitter =
            u128::from(std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), now)) % tenth;
        let period = interval + Duration::from_nanos(jitter as u64);
        let mut timer = tokio::time::interval_at(tokio::time::Instant::from_std(now) + period, period);
        timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        timer
    }

    async fn handle_request(
        &self,
        call: &Call,
        request: WatchRequest,
        stream: &mut Stream,
        prompter: &mut Prompter,
        out: &Outbound,
    ) -> Result<(), Status> {
        // Requests without a response never wait, so a flood of them would otherwise keep the worker.
        consume_budget().await;
        self.hub_is_free().await;
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => {
                let refusal = match self.may_watch(call, &request).await {
                    Err(status) => status.to_string(),
                    Ok(()) => match create(request, stream, prompter, self.server.view().revision()) {
                        // `stream` emits the "created" response itself, before the watcher's first event.
                        Ok(()) => return Ok(()),
                        Err(error) => error.to_string(),
                    },
                };
                let response = WatchResponse {
                    header: Some(self.header_now().to_proto()),
                    watch_id: NO_WATCHER,
                    created: true,
                    canceled: true,
                    cancel_reason: refusal,
                    ..Default::default()
                };
                // Send pending responses first: Go's client matches responses to requests by their order.
                let mut times = self.event_times();
                while stream.has_answers() {
                    let output = next(stream, &mut times).await;
                    prompter.note_output(&output, stream);
                    self.send_output(output, out, &mut times).await?;
                }
                out.send(Message::encode(&response)).await?;
            }
            Some(RequestUnion::CancelRequest(request)) => stream.cancel(WatchId(request.watch_id)),
            Some(RequestUnion::ProgressRequest(_)) => {
                stream.request_progress();
                prompter.note_progress_request(Instant::now());
            }
            None => {}
        }
        Ok(())
    }

    /// Checks that the caller may read the range. An error becomes the cancel reason, formatted as in Go.
    async fn may_watch(&self, call: &Call, request: &WatchCreateRequest) -> Result<(), Status> {
        // Compat: a negative revision is reported as compacted even if the caller lacks permission.
        if request.start_revision < 0 {
            return Ok(());
        }
        let server = self.server_for(call).await?;
        Ok(server.may_read(first_key(&request.key), &request.range_end)?)
    }

    fn event_times(&self) -> EventTimes {
        let timings = &self.metrics.send_loop;
        EventTimes { per_response: timings.events.local(), per_event: timings.per_event.local() }
    }

    async fn send_output(
        &self,
        output: Output,
        out: &Outbound,
        times: &mut EventTimes,
    ) -> Result<(), Status> {
        let begun_at = Instant::now();
        let timings = &self.metrics.send_loop;
        let timing =
            if matches!(output, Output::Progress { .. }) { &timings.progress } else { &timings.control };
        let response = match output {
            Output::Events(batch) => {
                let events = batch.events.len();
                self.send_events(batch, out).await?;
                times.record(begun_at.elapsed().as_secs_f64(), events);
                // Further events stay in the hub, which can discard them if the client has stalled.
                out.ready().await;
                return Ok(());
            }
            Output::Created(created) => WatchResponse {
                header: Some(self.header(created.revision).to_proto()),
                watch_id: created.watch_id.0,
                created: true,
                ..Default::default()
            },
            Output::Progress { watch_id, revision } => WatchResponse {
                header: Some(self.header(revision).to_proto()),
                watch_id: watch_id.map_or(NO_WATCHER, |id| id.0),
                ..Default::default()
            },
            Output::Canceled { watch_id, reason: CancelReason::Requested { revision } } => WatchResponse {
                header: Some(self.header(revision).to_proto()),
                watch_id: watch_id.0,
                canceled: true,
                ..Default::default()
            },
            Output::Canceled { reason: CancelReason::Unreadable, .. } => {
                return Err(server::Error::Damaged.into());
            }
            // Compat: no reason and no header revision. Clients recognise this case by `compact_revision`.
            Output::Canceled { watch_id, reason: CancelReason::Compacted { compact_revision } } => {
                WatchResponse {
                    header: Some(self.header(Revision::ZERO).to_proto()),
                    watch_id: watch_id.0,
                    canceled: true,
                    compact_revision: compact_revision.to_wire(),
                    ..Default::default()
                }
            }
        };
        out.send(Message::encode(&response)).await?;
        timing.observe(begun_at.elapsed().as_secs_f64());
        Ok(())
    }

    async fn send_events(&self, batch: EventBatch, out: &Outbound) -> Result<(), Status> {
        let header = self.header(batch.revision);
        let watch_id = batch.watch_id.0;
        if !batch.fragment {
            // A revision is never split, so one response can hold any number of events.
            let is_long = is_bulky(&batch.events);
            let encode = move || wire::watch_events(&header, watch_id, false, &batch.events);
            return out.send(offload_if(is_long, encode).await?).await;
        }
        let overhead = wire::watch_events_overhead(&header, watch_id, true);
        let pieces = fragments(&batch.events, overhead, self.fragment_limit_bytes);
        let last = pieces.len() - 1;
        for (nth, events) in pieces.into_iter().enumerate() {
            out.send(wire::watch_events(&header, watch_id, nth < last, events)).await?;
        }
        Ok(())
    }
}

/// Returns the stream's next output. Publishes `times` before it waits.
async fn next(stream: &mut Stream, times: &mut EventTimes) -> Output {
    let poll = |cx: &mut Context<'_>| {
        let output = stream.poll_next(cx);
        if output.is_pending() {
            times.publish();
        }
        output
    };
    std::future::poll_fn(poll).await
}

/// Returns the start of a watched range. Compat: an empty key means the smallest key.
fn first_key(key: &[u8]) -> &[u8] {
    if key.is_empty() { b"\0" } else { key }
}

fn create(
    request: WatchCreateRequest,
    stream: &mut Stream,
    prompter: &mut Prompter,
    view_revision: Revision,
) -> Result<(), CreateError> {
    let key = Bytes::copy_from_slice(first_key(&request.key));
    let wants = |filter: FilterType| request.filters.contains(&(filter as i32));
    let spec = WatchSpec {
        range: KeyRange::from_wire(key, request.range_end),
        start: WatchStart::from_wire(request.start_revision)?,
        prev_kv: request.prev_kv,
        filters: Filters { no_put: wants(FilterType::Noput), no_delete: wants(FilterType::Nodelete) },
        progress_notify: request.progress_notify,
        fragment: request.fragment,
        id: (request.watch_id != 0).then_some(WatchId(request.watch_id)),
    };
    let created = stream.create(spec.clone(), view_revision)?;
    prompter.note_created(created.watch_id, &spec);
    Ok(())
}
