//! Builds the response to a list within the budget, off the runtime's threads.
//!
//! The index gives the number of keys but not their size. A list therefore reserves an estimate, looks up its
//! records, and then corrects its room. If the correction does not fit, the list drops everything, waits for
//! the measured size, and looks the records up again.
//!
//! A stream that has sent a chunk waits without a limit of its own, because clients do not resume a failed one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mvcc::{KeyRange, RangeQuery, ReadAt, Revision, View};
use tokio::task::spawn_blocking;

use super::delivery::Progress;
use super::draft::{BUFFERED_BYTES, Draft};
use super::lookup_pool::{self, CompareThread};
use crate::budget::{Growth, Room, SHORT_BYTES_MAX, wait_deadline};
use crate::context::{Services, join_error_status};
use crate::grpc::framing::Encoding;
use crate::grpc::{Call, Message, Outbound, Status};

/// The most keys of a small read, which waits for no room and may run on the runtime's thread.
pub(crate) const SMALL_KEYS_MAX: usize = 128;
/// A lookup of this many keys takes about a millisecond. Longer ones queue for the low-priority threads.
pub(crate) const SHORT_KEYS_MAX: usize = 4096;

/// A call that is answered with one list, or with a stream of them.
pub(crate) struct ListCall<'a> {
    services: &'a Services,
    call: &'a Call,
    stream: Option<&'a Outbound>,
    progress: Progress,
    /// Whether a response has been built, after which the call is never refused.
    has_begun: AtomicBool,
    /// Set for a txn with long compares.
    compare_thread: Option<CompareThread>,
}

enum Attempt<T> {
    /// The response, and the second result of `read`.
    Built(Message, T),
    NeedsBytes(usize),
}

impl<'a> ListCall<'a> {
    pub(crate) fn new(services: &'a Services, call: &'a Call, stream: Option<&'a Outbound>) -> ListCall<'a> {
        let progress = Progress::of(&call.connection, &services.server);
        let progress = if stream.is_some() { progress.streaming() } else { progress };
        ListCall { services, call, stream, progress, has_begun: AtomicBool::new(false), compare_thread: None }
    }

    /// Waits for a thread on which [`ListCall::build`] can run long compares. The caller must hold no view.
    pub(crate) async fn with_compare_thread(self) -> ListCall<'a> {
        ListCall { compare_thread: Some(CompareThread::acquire().await), ..self }
    }

    /// Reserves room for `queries`, and calls `read`, which runs them, once or twice.
    ///
    /// The caller must be authorised for `view`. A waiting list pins no view: it continues with the newest one,
    /// after `authorize` has checked the permission again.
    pub(crate) async fn build<T: Send + 'static>(
        &self,
        view: Arc<View>,
        queries: Vec<RangeQuery>,
        authorize: impl Fn() -> Result<(), server::Error>,
        read: impl FnOnce(&Services, &View) -> Result<(Draft, T), Status> + Clone + Send + 'static,
    ) -> Result<(Message, T), Status> {
        let budget = &self.services.budget;
        let newest_view = move || {
            let view = self.services.server.view();
            authorize().map(|()| view)
        };
        let (Estimate { keys, mut bytes }, view) = self.estimate(view, queries).await?;
        let view = view.map_or_else(&newest_view, Ok)?;
        let room =
            if keys <= SMALL_KEYS_MAX { Some(budget.charge(bytes)) } else { budget.try_reserve(bytes) };
        let mut granted = room.zip(Some(view));
        let (mut deadline, mut growth) = (None, Growth::IfFits);
        loop {
            let (room, view) = match granted.take() {
                Some(granted) => granted,
                None => {
                    // Earlier chunks hold room, and a stalled stream would block the queue.
                    if let Some(stream) = self.stream {
                        stream.drained().await;
                    }
                    let deadline = *deadline.get_or_insert_with(|| wait_deadline(self.call.deadline));
                    let deadline = (!self.has_begun.load(Ordering::Relaxed)).then_some(deadline);
                    let room =
                        budget.reserve(bytes, deadline).await.inspect_err(|_| self.log_refusal(bytes))?;
                    (room, newest_view()?)
                }
            };
            match self.attempt(view, keys, room, growth, read.clone()).await? {
                Attempt::Built(message, extra) => {
                    self.has_begun.store(true, Ordering::Relaxed);
                    return Ok((message, extra));
                }
                // Writes may enlarge the list again while it waits. That must not starve it.
                Attempt::NeedsBytes(needed) => (bytes, growth) = (needed, Growth::Always),
            }
        }
    }

    fn log_refusal(&self, bytes: usize) {
        tracing::warn!(
            "remote-addr" = self.call.connection.remote,
            "needed-bytes" = bytes,
            help = "make the clients read in pages, or raise ETCD_RESPONSE_BUDGET_BYTES",
            "refused a list because other responses hold the memory budget"
        );
    }

    /// Gives `view` back, unless the count had to queue.
    async fn estimate(
        &self,
        view: Arc<View>,
        queries: Vec<RangeQuery>,
    ) -> Result<(Estimate, Option<Arc<View>>), Status> {
        // A stream must not await here, because it would pin `view` while its client is not reading.
        let page_keys_max = if self.stream.is_some() { usize::MAX } else { SHORT_KEYS_MAX };
        let is_slow = |query: &RangeQuery| {
            past_revision(&view, query).is_some() && query.selects_at_most() > page_keys_max
        };
        if !queries.iter().any(is_slow) {
            return Ok((Estimate::count(&view, &queries, page_keys_max), Some(view)));
        }
        // Small reads of a past revision use the blocking threads too, and must not queue after long counts.
        let is_long = queries.iter().any(|query| is_slow(query) && view.count(&query.keys) > SHORT_KEYS_MAX);
        let count = move |view: &View| Estimate::count(view, &queries, page_keys_max);
        if is_long {
            drop(view);
            let server = self.services.server.clone();
            Ok((lookup_pool::run(move || count(&server.view())).await?, None))
        } else {
            spawn_blocking(move || (count(&view), Some(view))).await.map_err(join_error_status)
        }
    }

    /// Builds the message on another thread. Its supervision starts there too, because the handler of a stream
    /// is not polled while the client is not reading.
    async fn attempt<T: Send + 'static>(
        &self,
        view: Arc<View>,
        keys: usize,
        mut room: Room,
        growth: Growth,
        read: impl FnOnce(&Services, &View) -> Result<(Draft, T), Status> + Send + 'static,
    ) -> Result<Attempt<T>, Status> {
        let (services, encoding, progress) =
            (self.services.clone(), self.call.encoding, self.progress.clone());
        let is_long = keys > SHORT_KEYS_MAX || (encoding == Encoding::Gzip && !room.is_exempt());
        let work = move || {
            let (draft, extra) = read(&services, &view)?;
            drop(view);
            let bytes = draft.needed_bytes(encoding);
            let is_small = room.is_exempt() && bytes <= SHORT_BYTES_MAX;
            if !room.resize(bytes, if is_small { Growth::Always } else { growth }) {
                return Ok(Attempt::NeedsBytes(bytes));
            }
            Ok(Attempt::Built(draft.deliver(room, encoding, progress)?, extra))
        };
        match self.compare_thread.clone() {
            Some(thread) => thread.run(work).await?,
            None if is_long => lookup_pool::run(work).await?,
            None => spawn_blocking(work).await.map_err(join_error_status)?,
        }
    }
}

/// The keys that a lookup selects, and the memory that it needs.
struct Estimate {
    keys: usize,
    bytes: usize,
}

impl Estimate {
    /// Counts the keys. A historical query with a limit of up to `page_keys_max` is assumed to reach it.
    fn count(view: &View, queries: &[RangeQuery], page_keys_max: usize) -> Estimate {
        let mut estimate = Estimate { keys: 0, bytes: BUFFERED_BYTES };
        for query in queries {
            let keys = query.selects_at_most().min(match past_revision(view, query) {
                _ if matches!(query.keys, KeyRange::One(_)) => 1,
                None => view.count(&query.keys),
                Some(_) if query.selects_at_most() <= page_keys_max => usize::MAX,
                Some(at) => view.count_at(&query.keys, at),
            });
            estimate.keys += keys;
            estimate.bytes += keys * query.working_bytes_per_key();
        }
        estimate
    }
}

/// Returns the revision of a historical read. The index keeps counts only for the current revision, so such a
/// read may visit every key in its range.
pub(crate) fn past_revision(view: &View, query: &RangeQuery) -> Option<Revision> {
    match query.at {
        ReadAt::Revision(at) if at < view.revision() => Some(at),
        _ => None,
    }
}
