//! Measures the write rates with a watch of all keys.
//!
//! Sending events costs the server CPU time. When a second's budget is used up, the watch is cancelled until the cost is
//! paid off. The revisions tell how many writes were missed meanwhile, and the observed ones are scaled up accordingly.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use client::{Client, Error};
use prost::Message;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use proto::mvccpb::Event;
use proto::mvccpb::event::EventType;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use usage::Place;

use super::census::KEY_LEN_MAX;
use super::tally::{Name, Tally, writer_of};
use super::{Estimate, KIB_COST};

/// The server works on the watch for one part in this many of the time.
const DUTY_DIVISOR: u32 = 40;

/// The assumed CPU time of Go's etcd for one response and for one event.
const RESPONSE_COST: Duration = Duration::from_micros(150);
const EVENT_COST: Duration = Duration::from_micros(10);

/// The length of a slice, unless the watch has to pause for longer.
const SLICE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The rates are averaged over this many seconds, like Kelson's. They count as steady after the shorter time.
const WINDOW_SECS: f64 = 10.0;
const STEADY_SECS: f64 = 2.9;

/// Of a larger response, such as the deletion of a whole prefix, only this many events are examined.
const EVENTS_PER_RESPONSE_MAX: usize = 512;

/// The time in which a server must confirm that it has created or cancelled the watch.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);

/// Each new stream logs in again, which is expensive. The pause grows by this much with each failure in a row.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The latest slices, oldest first.
#[derive(Default)]
pub struct Writes(VecDeque<Slice>);

/// The writes that were observed in about one second.
#[derive(Default)]
struct Slice {
    tally: Tally,
    /// The writes of huge revisions, such as the deletion of a prefix. One of them uses up the budget and so causes the
    /// pause, and says nothing about the writes during that pause. So they are not scaled up.
    singular: Tally,
    cost: Duration,
    /// The revisions of the first and the last event.
    revisions: Option<(i64, i64)>,
    /// The number of missed writes for each observed one.
    missed_ratio: f64,
    seconds: f64,
}

impl Writes {
    /// Returns the writes per second, or `None` before the first slice.
    pub fn rates(&self) -> Option<Tally> {
        let (mut rates, seconds) = (Tally::default(), self.seconds());
        for slice in &self.0 {
            rates.add_later_writes(&slice.tally, (1.0 + slice.missed_ratio) / seconds);
            rates.add_later_writes(&slice.singular, 1.0 / seconds);
        }
        (!self.0.is_empty()).then_some(rates)
    }

    pub fn is_steady(&self) -> bool {
        self.seconds() >= STEADY_SECS
    }

    pub fn is_estimated(&self) -> bool {
        self.0.iter().any(|slice| slice.missed_ratio > 0.0)
    }

    fn seconds(&self) -> f64 {
        self.0.iter().map(|slice| slice.seconds).sum()
    }

    fn push(&mut self, slice: Slice) {
        self.0.push_back(slice);
        while self.0.front().is_some_and(|oldest| self.seconds() - oldest.seconds >= WINDOW_SECS) {
            self.0.pop_front();
        }
    }
}

impl Slice {
    fn add(&mut self, response: &WatchResponse) {
        let (events, kib) = (&response.events, response.encoded_len() as f64 / 1024.0);
        self.cost += RESPONSE_COST + EVENT_COST.mul_f64(events.len() as f64) + KIB_COST.mul_f64(kib);
        let examined = events.iter().step_by(events.len().div_ceil(EVENTS_PER_RESPONSE_MAX).max(1));
        let weight = events.len() as f64 / examined.len() as f64;
        let revision = |event: &Event| event.kv.as_ref().map(|kv| kv.mod_revision);
        let is_singular = events.len() > EVENTS_PER_RESPONSE_MAX
            && events.first().map(revision) == events.last().map(revision);
        let tally = if is_singular { &mut self.singular } else { &mut self.tally };
        for (event, kv) in examined.filter_map(|event| Some((event, event.kv.as_ref()?))) {
            let (place, writer) = (Place::of(&kv.key), writer_of(&kv.value));
            let kind = place.map(|place| place.kind);
            let mut names = Name::of_place(kind, place.map(|place| place.part));
            names.extend(Name::of_writer(kind, writer.as_deref()));
            if kv.key.len() <= KEY_LEN_MAX {
                names.push(Name::Key(kv.key.to_vec()));
                tally.set_key_size(
                    &kv.key,
                    if event.r#type() == EventType::Put { kv.encoded_len() } else { 0 },
                );
            }
            tally.add_writes(names, weight, writer.as_deref());
            self.revisions =
                Some((self.revisions.map_or(kv.mod_revision, |(first, _)| first), kv.mod_revision));
        }
    }

    /// Accounts for the writes up to `revision`, which the pause after this slice has missed.
    fn extend_to(&mut self, revision: i64) {
        if let Some((first, last)) = self.revisions {
            self.missed_ratio =
                (revision as f64 - last as f64).max(0.0) / (last as f64 - first as f64 + 1.0).max(1.0);
        }
    }
}

/// Watches until the future is dropped, always on the current server. Publishes an error that lasts.
pub async fn keep_watching(estimate: &Estimate) -> Infallible {
    let mut failures = 0;
    loop {
        let (at, server) = estimate.server();
        let watching = watch(&server.client, |slice| {
            failures = 0;
            let mut findings = estimate.findings();
            findings.writes.push(slice);
            findings.watch_error = None;
        });
        let error = tokio::select! {
            Err(error) = watching => error,
            () = estimate.wait_until_left(at) => continue,
        };
        failures += 1;
        if estimate.is_lasting(failures) {
            estimate.findings().watch_error = Some(server.explain(&error));
        }
        estimate.leave(at);
        sleep(RETRY_PAUSE * failures.div_ceil(estimate.servers.len()).min(10) as u32).await;
    }
}

/// Passes each slice to `finish` until the stream fails.
async fn watch(client: &Client, mut finish: impl FnMut(Slice)) -> Result<Infallible, Error> {
    let (requests, receiver) = mpsc::channel(2);
    let send = |union| {
        let sent = requests.try_send(WatchRequest { request_union: Some(union) });
        sent.map_err(|_| Error::WatchCanceled { reason: "the watch stream has closed".to_owned() })
    };
    let all_keys =
        WatchCreateRequest { key: vec![0].into(), range_end: vec![0].into(), ..Default::default() };
    send(RequestUnion::CreateRequest(all_keys.clone()))?;
    let mut responses = confirmed(client.watch_stream(receiver, false)).await?;
    let mut paused: Option<(Slice, Instant)> = None;
    loop {
        let created = confirmed(async { active(responses.message().await?) }).await?;
        if let Some((mut slice, started)) = paused.take() {
            slice.extend_to(created.header.unwrap_or_default().revision);
            finish(Slice { seconds: started.elapsed().as_secs_f64(), ..slice });
        }
        let (mut slice, mut started) = (Slice::default(), Instant::now());
        while slice.cost < SLICE / DUTY_DIVISOR {
            match timeout_at(started + SLICE, responses.message()).await {
                Ok(response) => slice.add(&active(response?)?),
                Err(_) => {
                    finish(Slice { seconds: started.elapsed().as_secs_f64(), ..slice });
                    (slice, started) = (Slice::default(), Instant::now());
                }
            }
        }
        send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: created.watch_id }))?;
        let drain = async {
            while let Some(response) = responses.message().await?.filter(|response| !response.canceled) {
                slice.add(&response);
            }
            Ok(())
        };
        confirmed(drain).await?;
        sleep_until(started + (slice.cost * DUTY_DIVISOR).min(PAUSE_MAX)).await;
        paused = Some((slice, started));
        send(RequestUnion::CreateRequest(all_keys.clone()))?;
    }
}

/// Fails if the server has ended the stream or the watch.
fn active(response: Option<WatchResponse>) -> Result<WatchResponse, Error> {
    match response {
        Some(response) if response.canceled => Err(Error::canceled(&response)),
        Some(response) => Ok(response),
        None => Err(Error::WatchCanceled { reason: "the server has ended the watch".to_owned() }),
    }
}

async fn confirmed<T>(step: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout(CONFIRMATION_TIMEOUT, step)
        .await
        .unwrap_or(Err(Error::DeadlineExceeded { last: None, unanswered: None }))
}

#[cfg(test)]
mod tests {
    use proto::mvccpb::KeyValue;

    use super::super::tally::report;
    use super::*;

    /// Returns one second with a put in each of the revisions.
    fn slice(revisions: std::ops::Range<i64>) -> Slice {
        let event = |mod_revision| {
            let kv =
                KeyValue { key: format!("/jobs/{mod_revision}").into(), mod_revision, ..KeyValue::default() };
            Event { kv: Some(kv), ..Event::default() }
        };
        let mut slice = Slice { seconds: 1.0, ..Slice::default() };
        slice.add(&WatchResponse { events: revisions.map(event).collect(), ..WatchResponse::default() });
        slice
    }

    fn rate(writes: &Writes) -> f64 {
        report(None, writes.rates().as_ref()).total.unwrap().writes_per_second().round()
    }

    #[test]
    fn writes_during_a_pause_count_until_they_leave_the_window() {
        let (mut writes, mut first) = (Writes::default(), slice(1..101));
        first.extend_to(1000);
        writes.push(first);
        assert_eq!((rate(&writes), writes.is_estimated(), writes.is_steady()), (1000.0, true, false));
        (0..10).for_each(|_| writes.push(slice(0..5)));
        assert_eq!((rate(&writes), writes.is_estimated(), writes.is_steady()), (5.0, false, true));
    }

    #[test]
    fn a_deleted_prefix_counts_once_however_long_the_pause_is() {
        let kv = KeyValue { key: "/events/a".into(), mod_revision: 11, ..KeyValue::default() };
        let events = vec![Event { kv: Some(kv), ..Event::default() }; 30_000];
        let mut slice = slice(1..11);
        slice.add(&WatchResponse { events, ..WatchResponse::default() });
        slice.extend_to(1100);
        assert_eq!(rate(&Writes([slice].into())), 30_000.0 + 1000.0);
    }

    #[test]
    fn a_huge_response_is_sampled() {
        let writes = Writes([slice(0..20_000)].into());
        assert_eq!(rate(&writes), 20_000.0);
        assert!(report(None, writes.rates().as_ref()).keys.len() <= EVENTS_PER_RESPONSE_MAX);
    }
}
