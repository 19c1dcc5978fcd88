//! Streams the changes below a prefix to the browser, as lines of JSON.
//!
//! The store's watch is always drained. Between two lines only the newest events are kept and the others are
//! counted, so neither a flood nor a stalled browser makes anything grow. Events carry no values: the page reads a
//! value when the operator opens its event.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use client::prefix_end;
use proto::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchResponse};
use proto::mvccpb::Event;
use proto::mvccpb::event::EventType;
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::folder::KEY_BYTES_MAX;
use super::monitor::{self, Reader, Snapshots};
use super::query::encode;
use super::value;

const LINE_INTERVAL: Duration = Duration::from_millis(250);
const LINE_EVENTS_MAX: usize = 50;
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// A watch that resumes goes back at most this many revisions. Go's etcd reads all records since the start revision,
/// whatever their keys, and blocks writes meanwhile. Source: `syncWatchers` in `mvcc/watchable_store.go`.
const CATCH_UP_REVISIONS_MAX: i64 = 5000;

/// The content of the next line.
#[derive(Default)]
struct Pending {
    events: VecDeque<Value>,
    /// Counts all events since the start, also those that were dropped.
    total: usize,
    is_watching: bool,
    /// Whether the watch has skipped revisions, because they were compacted or too many.
    has_gap: bool,
    error: Option<String>,
}

/// Starts a watch that runs until the receiver is dropped.
pub fn start(snapshots: Snapshots, prefix: Vec<u8>, permit: OwnedSemaphorePermit) -> mpsc::Receiver<Bytes> {
    let (lines, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        let pending = Shared::default();
        tokio::select! {
            () = follow(snapshots, &prefix, &pending) => {}
            () = send(&lines, &pending) => {}
        }
        drop(permit);
    });
    receiver
}

#[derive(Default)]
struct Shared(Mutex<Pending>);

impl Shared {
    fn get(&self) -> MutexGuard<'_, Pending> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns when the browser's connection has closed.
async fn send(lines: &mpsc::Sender<Bytes>, pending: &Shared) {
    while let Ok(room) = lines.reserve().await {
        room.send(format!("{}\n", pending.get().take_line()).into());
        tokio::time::sleep(LINE_INTERVAL).await;
    }
}

/// Watches at the monitor's reader, and continues at the same revision when the reader changes.
async fn follow(mut snapshots: Snapshots, prefix: &[u8], pending: &Shared) {
    let mut next_revision = None;
    loop {
        let error = match monitor::reader(&snapshots).await {
            Err(error) => error,
            Ok(reader) => tokio::select! {
                error = watch_at(&reader, prefix, &mut next_revision, pending) => reader.explain(&error),
                () = monitor::replaced(&mut snapshots, &reader) => continue,
            },
        };
        pending.get().fail(error);
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Watches at one member, and returns the error that ends the watch.
async fn watch_at(
    reader: &Reader,
    prefix: &[u8],
    next_revision: &mut Option<i64>,
    pending: &Shared,
) -> client::Error {
    let key = Bytes::from(if prefix.is_empty() { vec![0] } else { prefix.to_vec() });
    let first = RangeRequest { key: key.clone(), count_only: true, serializable: true, ..Default::default() };
    let now = match reader.client.range(first).await {
        Ok(response) => response.header.unwrap_or_default().revision,
        Err(error) => return error,
    };
    let start_revision = pending.get().start_revision(*next_revision, now);
    *next_revision = Some(start_revision);
    let create = WatchCreateRequest {
        key,
        range_end: prefix_end(prefix).into(),
        start_revision,
        ..Default::default()
    };
    let mut watcher = reader.client.watch(create, false);
    pending.get().begin();
    loop {
        let response = match watcher.next().await {
            Ok(response) => {
                response.unwrap_or_else(|| WatchResponse { canceled: true, ..Default::default() })
            }
            Err(error) => return error,
        };
        if response.compact_revision != 0 {
            (*next_revision, pending.get().has_gap) = (None, true);
        }
        if response.canceled {
            return client::Error::canceled(&response);
        }
        if let Some(last) = response.events.last().and_then(|event| event.kv.as_ref()) {
            *next_revision = Some(last.mod_revision + 1);
        }
        pending.get().add(&response.events);
    }
}

impl Pending {
    /// Returns the revision to watch from, at a member that has reached revision `now`.
    fn start_revision(&mut self, next_revision: Option<i64>, now: i64) -> i64 {
        let resumed = next_revision.filter(|next| now - next < CATCH_UP_REVISIONS_MAX);
        self.has_gap |= resumed != next_revision;
        resumed.unwrap_or(now + 1)
    }

    fn begin(&mut self) {
        (self.is_watching, self.error) = (true, None);
    }

    fn fail(&mut self, error: String) {
        (self.is_watching, self.error) = (false, Some(error));
    }

    fn add(&mut self, events: &[Event]) {
        self.total += events.len();
        let newest = &events[events.len().saturating_sub(LINE_EVENTS_MAX)..];
        self.events.extend(newest.iter().filter_map(describe));
        self.events.drain(..self.events.len().saturating_sub(LINE_EVENTS_MAX));
    }

    fn take_line(&mut self) -> Value {
        json!({
            "events": self.events.drain(..).collect::<Value>(),
            "total": self.total,
            "is_watching": self.is_watching,
            "has_gap": self.has_gap,
            "error": self.error,
        })
    }
}

fn describe(event: &Event) -> Option<Value> {
    let kv = event.kv.as_ref()?;
    let change = match event.r#type() {
        EventType::Delete => "deleted",
        EventType::Put if kv.version == 1 => "created",
        EventType::Put => "updated",
    };
    Some(json!({
        "change": change,
        "key": encode(&kv.key[..kv.key.len().min(KEY_BYTES_MAX)]),
        "is_cut": kv.key.len() > KEY_BYTES_MAX,
        "revision": kv.mod_revision,
        "writer": value::writer(kv),
    }))
}

#[cfg(test)]
mod tests {
    use proto::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn a_watch_of_a_quiet_prefix_does_not_resume_far_back() {
        for (next_revision, expected) in [
            (None, (90_001, false)),
            (Some(89_000), (89_000, false)),
            (Some(90_005), (90_005, false)),
            (Some(7), (90_001, true)),
        ] {
            let mut pending = Pending::default();
            assert_eq!((pending.start_revision(next_revision, 90_000), pending.has_gap), expected);
        }
    }

    #[test]
    fn a_flood_keeps_the_newest_events_and_no_values() {
        let event = |mod_revision| {
            let kv = KeyValue { key: "a".into(), value: "sesame".into(), mod_revision, ..Default::default() };
            Event { kv: Some(kv), ..Default::default() }
        };
        let mut pending = Pending::default();
        pending.add(&(1..=990).map(event).collect::<Vec<_>>());
        pending.add(&(991..=1000).map(event).collect::<Vec<_>>());
        let line = pending.take_line();
        let revisions =
            line["events"].as_array().unwrap().iter().map(|event| event["revision"].as_i64().unwrap());
        assert!(revisions.eq(951..=1000) && line["total"] == 1000 && !line.to_string().contains("sesame"));
        assert_eq!(pending.take_line()["events"], json!([]));
    }
}
