//! The hub, which distributes changes from the apply stage to all watch streams.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::Waker;

use parking_lot::{Mutex, RwLock};

use super::event::{EncodedEvent, previous_of};
use super::queue::{Hit, Queue};
use super::range_index::RangeIndex;
use super::ring::Ring;
use super::store_view::StoreView;
use super::stream::{CancelReason, Stream, StreamShared};
use super::watcher::{
    CreateError, Created, Demand, EventRef, Filters, Prompt, WatchId, WatchSpec, WatchStart, Watcher,
    WatcherState,
};
use crate::{Change, MvccError, Revision};

/// Number of watchers that closing a stream removes per acquisition of the hub lock.
pub(super) const CLOSE_BATCH_LEN: usize = 256;

/// Limits on the hub's memory. Events that do not fit are later read from history, so none is lost and
/// publishing never waits.
#[derive(Clone, Copy, Debug)]
pub struct HubConfig {
    /// Maximum number of events in the ring, where they wait to be sent.
    pub ring_len_max: usize,
    /// Maximum total size of the events in the ring.
    pub ring_bytes_max: usize,
    /// Maximum number of event references (16 bytes each) queued for all watchers of one stream.
    pub queue_len_max: usize,
    /// Revisions are added to a response until it reaches this size. A revision is never split.
    pub response_bytes_max: usize,
    /// Size at which one watcher's chunk of history is complete. A revision is never split.
    pub chunk_bytes_max: usize,
    /// Limit on the unsent history of one stream. It can be exceeded by one chunk.
    pub stream_history_bytes_max: usize,
    /// Watchers served by one step of catch-up. Source: etcd `server/storage/mvcc/watchable_store.go`.
    pub catch_up_watchers_max: usize,
    /// Maximum number of revisions with wanted events per catch-up step. Source: as above.
    pub catch_up_revisions_max: usize,
    /// Maximum size of the wanted records per catch-up step.
    pub catch_up_bytes_max: usize,
}

impl Default for HubConfig {
    fn default() -> HubConfig {
        HubConfig {
            ring_len_max: 64 * 1024,
            ring_bytes_max: 64 << 20,
            queue_len_max: 4096,
            response_bytes_max: 256 << 10,
            chunk_bytes_max: 512 << 10,
            stream_history_bytes_max: 4 << 20,
            catch_up_watchers_max: 512,
            catch_up_revisions_max: 1000,
            catch_up_bytes_max: 8 << 20,
        }
    }
}

/// An atomic counter for metrics.
#[derive(Debug, Default)]
pub(super) struct Count(AtomicU64);

impl Count {
    pub(super) fn add(&self, by: u64) {
        if by > 0 {
            self.0.fetch_add(by, Ordering::Relaxed);
        }
    }

    pub(super) fn sub(&self, by: u64) {
        if by > 0 {
            self.0.fetch_sub(by, Ordering::Relaxed);
        }
    }

    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) streams: Count,
    pub(super) watchers: Count,
    pub(super) slow_watchers: Count,
    pub(super) events: Count,
    pub(super) pending_events: Count,
    /// Total size of the chunks in all queues.
    pub(super) history_bytes: Count,
}

/// For the metrics `etcd_debugging_mvcc_*`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Open streams (`watch_stream_total`).
    pub streams: u64,
    /// Live watchers (`watcher_total`).
    pub watchers: u64,
    /// Watchers that are catching up (`slow_watcher_total`).
    pub slow_watchers: u64,
    /// Events handed to streams since the start (`events_total`).
    pub events: u64,
    /// Events waiting in streams' queues (`pending_events_total`).
    pub pending_events: u64,
}

/// A watcher's entry in the range index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Target {
    stream: u32,
    slot: u32,
    prev_kv: bool,
    filters: Filters,
}

struct StreamEntry {
    shared: Arc<StreamShared>,
    /// Matches found by the running publish. Empty between publishes.
    hits: Vec<Hit>,
}

/// The state under the hub lock. A publish holds the lock throughout, so it is atomic with respect to create,
/// cancel and progress requests.
pub(super) struct Core {
    /// All changes up to this revision have been queued for the matching synced watchers.
    pub(super) revision: Revision,
    index: RangeIndex<Target>,
    streams: Vec<Option<StreamEntry>>,
    free: Vec<u32>,
    next_generation: u64,
    /// Streams with a match in the running publish.
    touched: Vec<u32>,
    /// Streams with a progress notification that waits for the next publish.
    progress_waiting: Vec<u32>,
}

/// The hub's state, shared with its streams.
pub(super) struct Shared {
    pub(super) config: HubConfig,
    pub(super) core: Mutex<Core>,
    pub(super) ring: RwLock<Ring>,
    pub(super) counts: Counts,
    /// See [`Hub::limit_history`].
    pub(super) history_bytes_max: AtomicUsize,
    /// Streams with watchers that need past events from the store.
    pub(super) wanting: Mutex<Vec<Arc<StreamShared>>>,
    /// Wakes the watch history stage when a stream is added to `wanting`.
    notify: Box<dyn Fn() + Send + Sync>,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("counts", &self.counts).finish_non_exhaustive()
    }
}

/// A handle to the store's single watch hub. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Hub {
    pub(super) shared: Arc<Shared>,
}

impl Hub {
    /// Creates a hub for a store at `revision`. `wake_catch_up` is called when [`Hub::catch_up`] has work,
    /// from any thread and with no lock held. It must only wake the thread that runs `catch_up`.
    pub fn new(
        config: HubConfig,
        revision: Revision,
        wake_catch_up: impl Fn() + Send + Sync + 'static,
    ) -> Hub {
        let core = Core {
            revision,
            index: RangeIndex::new(),
            streams: Vec::new(),
            free: Vec::new(),
            next_generation: 0,
            touched: Vec::new(),
            progress_waiting: Vec::new(),
        };
        let shared = Shared {
            config,
            core: Mutex::new(core),
            ring: RwLock::new(Ring::new(config.ring_len_max, config.ring_bytes_max)),
            counts: Counts::default(),
            history_bytes_max: AtomicUsize::new(usize::MAX),
            wanting: Mutex::new(Vec::new()),
            notify: Box::new(wake_catch_up),
        };
        Hub { shared: Arc::new(shared) }
    }

    /// Queues a batch's changes for the matching watchers. Each change must be passed once, in revision
    /// order.
    ///
    /// The apply stage calls this after publishing `view`, which includes the changes, and before responding
    /// to the batch's writers. A compaction in the same batch must reach the backend only afterwards, so that
    /// `view` still has the previous values.
    ///
    /// Never waits for a stream. Reads a previous value from the view only if a matching watcher wants it.
    ///
    /// # Errors
    /// When a previous value cannot be read. The changes are published all the same: the watchers that want
    /// `prev_kv` are left to [`Hub::catch_up`], which cancels those that need the unreadable value.
    ///
    /// # Panics
    /// When a revision is published twice or out of order.
    pub fn publish<V: StoreView + ?Sized>(&self, view: &V, changes: &[Change]) -> Result<(), MvccError> {
        let mut core = self.shared.core.lock();
        let (wakers, read) = core.publish(&self.shared, view, changes);
        drop(core);
        wakers.wake(&self.shared);
        read
    }

    /// Advances the hub after a leader's snapshot replaced the store. The skipped revisions were never
    /// published, so watchers read them from the new store's history, or are canceled if they are compacted.
    pub fn restore(&self, revision: Revision) {
        let mut wakers = Wakers::default();
        let mut core = self.shared.core.lock();
        let published = core.revision;
        for entry in core.streams.iter().flatten() {
            let mut queue = entry.shared.queue.lock();
            queue.fall_back_all(published, revision, &self.shared.counts);
            wakers.collect(&mut queue, &entry.shared, &self.shared.config);
        }
        core.revision = core.revision.max(revision);
        drop(core);
        wakers.wake(&self.shared);
    }

    /// Opens a stream without watchers.
    #[must_use]
    pub fn open_stream(&self) -> Stream {
        let mut core = self.shared.core.lock();
        let index = core.free.pop().unwrap_or_else(|| {
            core.streams.push(None);
            u32::try_from(core.streams.len() - 1).expect("fewer streams than 2^32 fit in memory")
        });
        let shared = Arc::new(StreamShared { index, queue: Mutex::default() });
        core.streams[index as usize] = Some(StreamEntry { shared: Arc::clone(&shared), hits: Vec::new() });
        self.shared.counts.streams.add(1);
        Stream::new(Arc::clone(&self.shared), shared)
    }

    /// Returns whether opening, changing or closing a stream would block now, usually because of a publish.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.shared.core.is_locked()
    }

    /// Returns the last published revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.shared.core.lock().revision
    }

    #[must_use]
    pub fn counters(&self) -> Counters {
        let counts = &self.shared.counts;
        Counters {
            streams: counts.streams.get(),
            watchers: counts.watchers.get(),
            slow_watchers: counts.slow_watchers.get(),
            events: counts.events.get(),
            pending_events: counts.pending_events.get(),
        }
    }
}

/// Wake-ups that are deferred until all locks are released.
#[derive(Default)]
pub(super) struct Wakers {
    wakers: Vec<Waker>,
    wanting: Vec<Arc<StreamShared>>,
}

impl Wakers {
    /// Schedules a wake-up for the stream's task if output is ready, and for the watch history stage if a
    /// watcher needs history.
    pub(super) fn collect(&mut self, queue: &mut Queue, shared: &Arc<StreamShared>, config: &HubConfig) {
        if queue.has_ready()
            && let Some(waker) = queue.waker.take()
        {
            self.wakers.push(waker);
        }
        if queue.wants_listing(config) {
            queue.listed = true;
            self.wanting.push(Arc::clone(shared));
        }
    }

    pub(super) fn wake(mut self, hub: &Shared) {
        if !self.wanting.is_empty() {
            hub.wanting.lock().append(&mut self.wanting);
            (hub.notify)();
        }
        for waker in self.wakers {
            waker.wake();
        }
    }
}

impl Core {
    pub(super) fn streams(&self) -> Vec<Arc<StreamShared>> {
        self.streams.iter().flatten().map(|entry| Arc::clone(&entry.shared)).collect()
    }

    fn publish<V: StoreView + ?Sized>(
        &mut self,
        hub: &Shared,
        view: &V,
        changes: &[Change],
    ) -> (Wakers, Result<(), MvccError>) {
        // The first revision with an unreadable previous value.
        let mut unreadable = None;
        let mut sequence = hub.ring.read().next();
        let mut matched = Vec::new();
        let mut last = self.revision;
        for change in changes {
            let revision = change.revision.main;
            assert!(
                revision > self.revision && revision >= last,
                "revision {revision} was published after {last}"
            );
            last = revision;
            let event = EventRef { revision, sequence };
            let Some(wanted) = self.match_watchers(change, event) else { continue };
            matched.push((change, wanted.prev_kv));
            sequence += 1;
        }
        view.read_ahead(
            matched.iter().filter_map(|(change, prev_kv)| change.previous.filter(|_| *prev_kv)).collect(),
        );
        let encode = |(change, prev_kv): (&Change, bool)| {
            // Read the previous value now, because a compaction could delete it before the event is sent.
            let previous = previous_of(view, change, prev_kv).unwrap_or_else(|error| {
                unreadable.get_or_insert((change.revision.main, error));
                None
            });
            EncodedEvent::encode(change, previous.as_deref())
        };
        let mut events: Vec<_> = matched.into_iter().map(encode).collect();
        assert!(last <= view.revision(), "change {last} is not in the view of {}", view.revision());
        if !events.is_empty() {
            let mut ring = hub.ring.write();
            if hub.counts.pending_events.get() == 0 {
                // All queued events have been sent, so free their memory.
                ring.clear();
            }
            ring.append(&mut events);
        }
        self.revision = self.revision.max(view.revision());

        let mut wakers = Wakers::default();
        for stream in self.touched.drain(..) {
            let entry = self.streams[stream as usize].as_mut().expect("an indexed watcher has its stream");
            let mut queue = entry.shared.queue.lock();
            let mut hits = &entry.hits[..];
            if let Some((revision, _)) = &unreadable {
                let (whole, rest) = hits.split_at(hits.partition_point(|hit| hit.event.revision < *revision));
                queue.push_live(whole, hub.config.queue_len_max, &hub.counts);
                queue.fall_back_for_prev_kv(rest, &hub.counts);
                hits = rest;
            }
            queue.push_live(hits, hub.config.queue_len_max, &hub.counts);
            entry.hits.clear();
            entry.hits.shrink_to(hub.config.queue_len_max); // one lease revoke can cause 100,000 hits
            wakers.collect(&mut queue, &entry.shared, &hub.config);
        }
        for stream in std::mem::take(&mut self.progress_waiting) {
            let Some(entry) = &self.streams[stream as usize] else { continue };
            let mut queue = entry.shared.queue.lock();
            if std::mem::take(&mut queue.progress_waiting) {
                queue.progress_waiting = queue.offer_progress(self.revision);
                if queue.progress_waiting {
                    self.progress_waiting.push(stream);
                }
                wakers.collect(&mut queue, &entry.shared, &hub.config);
            }
        }
        (wakers, unreadable.map_or(Ok(()), |(_, error)| Err(error)))
    }

    /// Queues a stream's progress notifications, and lists the stream if some must wait for a publish.
    pub(super) fn offer_progress(&mut self, stream: u32, queue: &mut Queue) {
        if queue.offer_progress(self.revision) && !std::mem::replace(&mut queue.progress_waiting, true) {
            self.progress_waiting.push(stream);
        }
    }

    /// Records a hit for every watcher that matches the change. Returns `None` if none matches.
    fn match_watchers(&mut self, change: &Change, event: EventRef) -> Option<Wanted> {
        let mut wanted = None;
        let (streams, touched) = (&mut self.streams, &mut self.touched);
        self.index.each(&change.key, &mut |target: Target| {
            if target.filters.pass(change.kind) {
                let entry =
                    streams[target.stream as usize].as_mut().expect("an indexed watcher has its stream");
                if entry.hits.is_empty() {
                    touched.push(target.stream);
                }
                entry.hits.push(Hit { slot: target.slot, event });
                wanted.get_or_insert(Wanted { prev_kv: false }).prev_kv |= target.prev_kv;
            }
            true
        });
        wanted
    }

    /// Removes the watchers in `slots`, skipping any that a compaction has canceled in the meantime.
    fn remove_all(&mut self, stream: &StreamShared, slots: &[u32], counts: &Counts) {
        let mut queue = stream.queue.lock();
        for &slot in slots.iter().rev() {
            if queue.holds(slot) {
                self.remove(stream.index, &mut queue, slot, counts);
            }
        }
    }

    /// Removes a watcher from the range index and its stream's queue.
    pub(super) fn remove(&mut self, stream: u32, queue: &mut Queue, slot: u32, counts: &Counts) -> Watcher {
        let watcher = queue.remove(slot, counts);
        let Watcher { prev_kv, filters, .. } = watcher;
        self.index.remove(&watcher.range, Target { stream, slot, prev_kv, filters });
        watcher
    }
}

/// Whether any watcher that matches an event wants its `prev_kv`.
struct Wanted {
    prev_kv: bool,
}

impl Shared {
    pub(super) fn create(
        &self,
        stream: &Arc<StreamShared>,
        spec: WatchSpec,
        view_revision: Revision,
    ) -> Result<Created, CreateError> {
        if spec.range.is_empty() {
            return Err(CreateError::EmptyRange);
        }
        let mut core = self.core.lock();
        let mut queue = stream.queue.lock();
        let id = match spec.id {
            Some(id) if queue.has_id(id) => return Err(CreateError::DuplicateId),
            Some(id) => id,
            None => queue.assign_id(),
        };
        let created_at = core.revision.max(view_revision);
        let (start, state) = match spec.start {
            WatchStart::Now => (Revision::ZERO, WatcherState::Synced { from: created_at.next() }),
            WatchStart::From(start) if start > core.revision => (start, WatcherState::Synced { from: start }),
            WatchStart::From(start) => (start, WatcherState::CatchingUp { next: start }),
        };
        let generation = core.next_generation;
        core.next_generation += 1;
        let watcher = Watcher {
            id,
            generation,
            range: spec.range.clone(),
            prev_kv: spec.prev_kv,
            filters: spec.filters,
            progress_notify: spec.progress_notify,
            fragment: spec.fragment,
            start,
            created_at,
            progress_min: start.max(created_at),
            reached: if spec.start == WatchStart::Now { created_at } else { Revision::ZERO },
            prompt: Prompt::default(),
            state,
            pending: std::collections::VecDeque::new(),
            chunk: None,
            ready: false,
            demand: Demand::None,
            progress_queued: false,
            sent_since_tick: false,
        };
        let slot = queue.insert(watcher, &self.counts);
        let target = Target { stream: stream.index, slot, prev_kv: spec.prev_kv, filters: spec.filters };
        core.index.insert(&spec.range, target);
        Ok(Created { watch_id: id, revision: created_at })
    }

    pub(super) fn cancel(&self, stream: &Arc<StreamShared>, id: WatchId) {
        let mut core = self.core.lock();
        let mut queue = stream.queue.lock();
        let Some(slot) = queue.slot_of(id) else { return };
        core.remove(stream.index, &mut queue, slot, &self.counts);
        queue.push_canceled(id, CancelReason::Requested { revision: core.revision });
    }

    pub(super) fn request_progress(&self, stream: &Arc<StreamShared>) {
        let mut core = self.core.lock();
        let mut queue = stream.queue.lock();
        queue.request_progress();
        core.offer_progress(stream.index, &mut queue);
    }

    pub(super) fn prompt_progress(&self, stream: &Arc<StreamShared>, id: WatchId, revision: Revision) {
        let mut core = self.core.lock();
        let mut queue = stream.queue.lock();
        queue.prompt_progress(id, revision);
        core.offer_progress(stream.index, &mut queue);
    }

    pub(super) fn tick_progress(&self, stream: &Arc<StreamShared>) {
        let core = self.core.lock();
        stream.queue.lock().tick_progress(core.revision);
    }

    /// Lists the stream for the watch history stage if one of its watchers needs history.
    pub(super) fn list_if_wanted(&self, stream: &Arc<StreamShared>) {
        let mut queue = stream.queue.lock();
        if queue.wants_listing(&self.config) {
            queue.listed = true;
            drop(queue);
            self.wanting.lock().push(Arc::clone(stream));
            (self.notify)();
        }
    }

    /// Removes a stream. It may have 100,000 watchers, so they are removed in batches to let publishes take
    /// the lock in between. The newest go first, because the index finds them fastest.
    pub(super) fn close(&self, stream: &Arc<StreamShared>) {
        let mut slots: Vec<u32> = stream.queue.lock().watchers().map(|(slot, _)| slot).collect();
        while slots.len() > CLOSE_BATCH_LEN {
            let step = slots.split_off(slots.len() - CLOSE_BATCH_LEN);
            let mut core = self.core.lock();
            core.remove_all(stream, &step, &self.counts);
        }
        let mut core = self.core.lock();
        core.remove_all(stream, &slots, &self.counts);
        let mut queue = stream.queue.lock();
        assert!(queue.is_empty(), "a closed stream has no watchers");
        let waker = queue.waker.take();
        drop(queue);
        core.streams[stream.index as usize] = None;
        core.free.push(stream.index);
        self.counts.streams.sub(1);
        drop(core);
        drop(waker);
    }
}
