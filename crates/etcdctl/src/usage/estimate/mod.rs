//! Estimates the usage of a server that has no counters, at a small cost to that server.
//!
//! | figures | from | share of a core on the server |
//! |---|---|---|
//! | objects | the counts of key ranges at one revision ([`census`]) | 5 % ([`reader`]) |
//! | live bytes, and objects by writer | the values of a sample of the keys ([`sizes`]) | the same 5 % |
//! | writes, hot keys, most writes by | a watch of all keys ([`writes`]) | 2.5 % |
//!
//! The watch runs beside the count, so a flood shows within seconds. History, growth and clients stay unknown.

mod census;
mod reader;
mod sizes;
mod tally;
mod writes;

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use proto::etcdserverpb::StatusResponse;
use proto::kelsonpb::UsageReport;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use top::{By, Origin, Reading};

use self::census::Census;
use self::reader::Reader;
use self::tally::Tally;
use self::writes::Writes;
use super::{INTERVAL, NO_LEADER, Server, lacks_leader};

/// The first note of every reading.
const ANNOUNCEMENT: &str = "This server has no usage counters, so the figures are estimated: by counting key ranges, \
    reading at most 1,500 values, and watching the writes. The reads are paced to cost the server under a tenth of a core.";

/// The time for the announcement to appear before the first read.
const ANNOUNCEMENT_LEAD: Duration = Duration::from_millis(100);

/// The pause between two counts. It is at least as long as the previous count took.
const RECOUNT_PAUSE: Duration = Duration::from_secs(30);

/// The assumed CPU time of Go's etcd to send one KiB.
const KIB_COST: Duration = Duration::from_micros(5);

const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// The state that the count, the watch and the publisher share.
struct Estimate {
    servers: Vec<Server>,
    /// The position of the server that all calls go to. It advances after a failure.
    current: AtomicUsize,
    findings: Mutex<Findings>,
}

#[derive(Default)]
struct Findings {
    count: Option<Count>,
    /// Set until the first count has finished.
    count_progress: Option<String>,
    count_error: Option<String>,
    writes: Writes,
    watch_error: Option<String>,
    status: StatusResponse,
}

/// The objects and bytes of the store.
struct Count {
    tally: Tally,
    has_sizes: bool,
    estimated: Vec<By>,
    header: proto::etcdserverpb::ResponseHeader,
    /// Whether a compaction forced the count to continue at a newer revision.
    has_moved: bool,
}

/// Publishes readings until the future is dropped. `servers` must not be empty.
pub async fn publish(servers: Vec<Server>, sender: &watch::Sender<Arc<Reading>>) -> Infallible {
    let findings = Findings { count_progress: Some("Counting the keys.".to_owned()), ..Findings::default() };
    let estimate = Estimate { servers, current: AtomicUsize::new(0), findings: Mutex::new(findings) };
    let send = || sender.send_replace(Arc::new(estimate.findings().reading()));
    send();
    sleep(ANNOUNCEMENT_LEAD).await;
    estimate.read_status().await;
    let keep_sending = async {
        loop {
            sleep(INTERVAL).await;
            send();
        }
    };
    tokio::select! {
        never = keep_sending => never,
        never = estimate.keep_counting() => never,
        never = estimate.keep_reading_status() => never,
        never = writes::keep_watching(&estimate) => never,
    }
}

impl Estimate {
    fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the current server, and the position to pass to [`Estimate::leave`].
    fn server(&self) -> (usize, &Server) {
        let at = self.current.load(Ordering::Relaxed);
        (at, &self.servers[at])
    }

    /// Moves on from a server that has failed, unless another call already did.
    fn leave(&self, at: usize) {
        let next = (at + 1) % self.servers.len();
        let _has_moved_on = self.current.compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    async fn wait_until_left(&self, at: usize) {
        while self.server().0 == at {
            sleep(INTERVAL).await;
        }
    }

    /// Returns whether so many calls in a row have failed that each server has had two attempts.
    fn is_lasting(&self, failures: usize) -> bool {
        failures >= 2 * self.servers.len()
    }

    async fn keep_counting(&self) -> Infallible {
        loop {
            let started = Instant::now();
            let count = self.count().await;
            {
                let mut findings = self.findings();
                (findings.count, findings.count_progress) = (Some(count), None);
            }
            sleep(started.elapsed().max(RECOUNT_PAUSE)).await;
        }
    }

    async fn count(&self) -> Count {
        let mut reader = Reader::new(self);
        let mut census = Census::default();
        let mut shown = Instant::now();
        while let Some(range) = census.next_range() {
            let (count, keys) = reader.first_keys(range, census::PAGE_LEN).await;
            census.record(count, &keys);
            if shown.elapsed() >= INTERVAL {
                shown = Instant::now();
                self.show_progress(&census, &reader, format!("Counting the keys: {} %", census.percent()));
            }
        }
        let pieces = census.pieces();
        let picks = sizes::pick(&pieces);
        let mut samples = Vec::new();
        for (done, pick) in picks.iter().enumerate() {
            samples.extend(reader.get(pick.key).await.map(|kv| pick.measure(&kv)));
            if shown.elapsed() >= INTERVAL {
                shown = Instant::now();
                self.show_progress(
                    &census,
                    &reader,
                    format!("Reading a sample: {done} of {} values", picks.len()),
                );
            }
        }
        Count::new(&census, &reader, Some(&samples))
    }

    /// Shows the state of the first count. During later counts, the previous one stays visible.
    fn show_progress(&self, census: &Census, reader: &Reader<'_>, progress: String) {
        let mut findings = self.findings();
        if findings.count_progress.is_some() {
            (findings.count, findings.count_progress) =
                (Some(Count::new(census, reader, None)), Some(progress));
        }
    }

    async fn keep_reading_status(&self) -> Infallible {
        loop {
            sleep(STATUS_INTERVAL).await;
            self.read_status().await;
        }
    }

    /// Updates the sizes of the file. They stay unknown if the server shows them only to root.
    ///
    /// A member that is cut off from its cluster still answers reads and keeps a watch open. So this function also moves
    /// all calls from a member without a leader to one that has a leader.
    async fn read_status(&self) {
        let (_, Server { endpoint, client }) = self.server();
        let mut status = client.status(endpoint).await.unwrap_or_default();
        if lacks_leader(&status)
            && let Some((at, other)) = self.find_server_with_leader().await
        {
            self.current.store(at, Ordering::Relaxed);
            status = other;
        }
        self.findings().status = status;
    }

    async fn find_server_with_leader(&self) -> Option<(usize, StatusResponse)> {
        for (at, Server { endpoint, client }) in self.servers.iter().enumerate() {
            let status = client.with_timeout(INTERVAL).status(endpoint).await.unwrap_or_default();
            // A learner serves no watch.
            if status.leader != 0 && !status.is_learner {
                return Some((at, status));
            }
        }
        None
    }
}

impl Count {
    fn new(census: &Census, reader: &Reader<'_>, samples: Option<&[sizes::Sample<'_>]>) -> Count {
        Count {
            tally: sizes::tally(&census.pieces(), samples.unwrap_or_default()),
            has_sizes: samples.is_some(),
            estimated: census.estimated(),
            header: reader.header(),
            has_moved: reader.has_moved(),
        }
    }
}

impl Findings {
    fn reading(&self) -> Reading {
        let (count, rates) = (self.count.as_ref(), self.writes.rates());
        let report = (count.is_some() || rates.is_some()).then(|| UsageReport {
            header: count.map(|count| count.header),
            db_size_bytes: self.status.db_size,
            db_size_in_use_bytes: self.status.db_size_in_use,
            quota_bytes: self.status.db_size_quota,
            ..tally::report(count.map(|count| (&count.tally, count.has_sizes)), rates.as_ref())
        });
        let mut notes = vec![ANNOUNCEMENT.to_owned()];
        notes.extend(lacks_leader(&self.status).then(|| NO_LEADER.to_owned()));
        if count.is_some_and(|count| count.has_moved) {
            notes.push(
                "The revision of the count was compacted, so the count went on at a newer one.".to_owned(),
            );
        }
        let watch_progress = || (!self.writes.is_steady()).then(|| "Measuring the write rates.".to_owned());
        Reading {
            report,
            origin: Origin::Sample,
            estimated_counts: count.map(|count| count.estimated.clone()).unwrap_or_default(),
            has_estimated_rates: self.writes.is_estimated(),
            notes,
            progress: self.count_progress.clone().or_else(watch_progress),
            error: self.count_error.clone().or_else(|| self.watch_error.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_that_says_it_has_no_leader_gets_the_note() {
        let header = Some(proto::etcdserverpb::ResponseHeader::default());
        for (header, leader, has_note) in [(header, 0, true), (header, 7, false), (None, 0, false)] {
            let status = StatusResponse { header, leader, ..StatusResponse::default() };
            let notes = Findings { status, ..Findings::default() }.reading().notes;
            assert_eq!(notes.iter().any(|note| note == NO_LEADER), has_note);
        }
    }
}
