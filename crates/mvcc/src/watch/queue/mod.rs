//! The output queue of one stream, and the state of its watchers.
//!
//! All output passes through the ready list, which fixes its order. A watcher is listed once however many
//! events it has, so several revisions can share a response. The stream's lock guards the queue. Publish and
//! catch-up add to it, and [`Queue::next_output`] drains it.

mod progress;

use std::collections::{BTreeMap, VecDeque};
use std::task::Waker;

use parking_lot::RwLock;

use super::event::EventBatch;
use super::hub::{Counts, HubConfig};
use super::ring::Ring;
use super::stream::{CancelReason, Output};
use super::watcher::{Chunk, Created, Demand, EventRef, WatchId, Watcher, WatcherState};
use crate::Revision;

/// A match between a published event and a watcher.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hit {
    pub(super) slot: u32,
    pub(super) event: EventRef,
}

/// A weak reference to a watcher. Skipping stale references is cheaper than searching the lists on removal.
#[derive(Clone, Copy, Debug)]
struct WatcherRef {
    slot: u32,
    generation: u64,
}

#[derive(Debug)]
enum Item {
    Created(Created),
    /// This watcher has a chunk or pending events.
    Events(WatcherRef),
    /// The notification with the first revision in [`Queue::requested`].
    RequestedProgress,
    PeriodicProgress {
        of: WatcherRef,
        revision: Revision,
    },
    /// The notification with the revision in this watcher's `prompt.queued`.
    PromptProgress(WatcherRef),
    Canceled {
        id: WatchId,
        reason: CancelReason,
    },
}

impl Watcher {
    fn reference(&self, slot: u32) -> WatcherRef {
        WatcherRef { slot, generation: self.generation }
    }
}

/// One stream's watchers and their unsent output.
#[derive(Debug, Default)]
pub(super) struct Queue {
    watchers: Vec<Option<Watcher>>,
    free: Vec<u32>,
    ids: BTreeMap<WatchId, u32>,
    /// Candidate for the next assigned id.
    next_id: i64,
    ready: VecDeque<Item>,
    /// Number of `Created` and `Canceled` items in `ready`.
    control_len: usize,
    /// The revisions of the `RequestedProgress` items in `ready`.
    requested: VecDeque<Revision>,
    /// The revision of the last requested notification that was sent.
    requested_last: Revision,
    /// Watchers whose next events must follow the first `RequestedProgress`. They count as listed in `ready`.
    held: Vec<WatcherRef>,
    /// A progress request waits for the hub to reach `viewed_last`.
    is_progress_requested: bool,
    /// Watchers whose prompt notification waits for the hub to reach a revision.
    awaiting_prompt: Vec<WatcherRef>,
    /// Total length of all watchers' `pending` queues.
    pending_len: usize,
    /// Number of watchers that are catching up.
    slow_len: usize,
    /// Number of watchers per start revision, for those that were created with a start in the future.
    future: BTreeMap<Revision, usize>,
    /// The highest revision of a `Created` or a chunk. Both come from views, which may be ahead of the hub.
    viewed_last: Revision,
    /// Total size of all watchers' chunks, plus the space reserved for chunks that are being read.
    history_bytes: usize,
    /// Set by [`Queue::take_stalled_history`], and cleared by a poll or a new chunk.
    is_stalled: bool,
    /// Watchers to read history for.
    wanting: VecDeque<WatcherRef>,
    /// Whether the stream is in the hub's `wanting` list.
    pub(super) listed: bool,
    /// Whether the stream is in the hub's `progress_waiting` list.
    pub(super) progress_waiting: bool,
    /// Set while the stream's task waits for output.
    pub(super) waker: Option<Waker>,
}

impl Queue {
    pub(super) fn control_len(&self) -> usize {
        self.control_len
    }

    pub(super) fn has_id(&self, id: WatchId) -> bool {
        self.ids.contains_key(&id)
    }

    /// Returns the next unused id, for a watcher created without a client-chosen id.
    pub(super) fn assign_id(&mut self) -> WatchId {
        while self.ids.contains_key(&WatchId(self.next_id)) {
            self.next_id += 1;
        }
        self.next_id += 1;
        WatchId(self.next_id - 1)
    }

    pub(super) fn insert(&mut self, watcher: Watcher, counts: &Counts) -> u32 {
        assert!(!self.ids.contains_key(&watcher.id), "watch id {} is in use", watcher.id);
        let created = Created { watch_id: watcher.id, revision: watcher.created_at };
        let slow = watcher.is_slow();
        let id = watcher.id;
        self.viewed_last = self.viewed_last.max(watcher.created_at);
        if watcher.start > watcher.created_at {
            *self.future.entry(watcher.start).or_default() += 1;
        }
        let slot = match self.free.pop() {
            Some(slot) => {
                self.watchers[slot as usize] = Some(watcher);
                slot
            }
            None => {
                self.watchers.push(Some(watcher));
                u32::try_from(self.watchers.len() - 1).expect("fewer watchers than 2^32 fit in memory")
            }
        };
        self.ids.insert(id, slot);
        self.ready.push_back(Item::Created(created));
        self.control_len += 1;
        counts.watchers.add(1);
        if slow {
            self.count_slow(counts);
            self.want_history(slot);
        }
        slot
    }

    fn count_slow(&mut self, counts: &Counts) {
        self.slow_len += 1;
        counts.slow_watchers.add(1);
    }

    fn count_synced(&mut self, counts: &Counts) {
        self.slow_len -= 1;
        counts.slow_watchers.sub(1);
    }

    pub(super) fn slot_of(&self, id: WatchId) -> Option<u32> {
        self.ids.get(&id).copied()
    }

    /// Returns the watcher in `slot`, or `None` if it has been removed or the slot reused.
    pub(super) fn watcher_of(&mut self, slot: u32, generation: u64) -> Option<&mut Watcher> {
        self.watchers.get_mut(slot as usize)?.as_mut().filter(|watcher| watcher.generation == generation)
    }

    /// Removes a watcher and discards its unsent events.
    pub(super) fn remove(&mut self, slot: u32, counts: &Counts) -> Watcher {
        let watcher = self.watchers[slot as usize].take().expect("an indexed watcher exists");
        self.free.push(slot);
        self.ids.remove(&watcher.id);
        self.pending_len -= watcher.pending.len();
        counts.pending_events.sub(watcher.pending.len() as u64);
        if let Some(chunk) = &watcher.chunk {
            self.history_bytes -= chunk.len_bytes;
            counts.history_bytes.sub(chunk.len_bytes as u64);
        }
        if watcher.start > watcher.created_at
            && let Some(others) = self.future.get_mut(&watcher.start)
        {
            *others -= 1;
            if *others == 0 {
                self.future.remove(&watcher.start);
            }
        }
        counts.watchers.sub(1);
        if watcher.is_slow() {
            self.count_synced(counts);
        }
        watcher
    }

    pub(super) fn push_canceled(&mut self, id: WatchId, reason: CancelReason) {
        match reason {
            // A queued progress response may claim events that the watcher will now never get.
            CancelReason::Unreadable => self.ready.push_front(Item::Canceled { id, reason }),
            CancelReason::Requested { .. } | CancelReason::Compacted { .. } => {
                self.ready.push_back(Item::Canceled { id, reason });
            }
        }
        self.control_len += 1;
    }

    /// Iterates over the watchers and their slots.
    pub(super) fn watchers(&self) -> impl Iterator<Item = (u32, &Watcher)> {
        self.watchers.iter().zip(0..).filter_map(|(watcher, slot)| watcher.as_ref().map(|w| (slot, w)))
    }

    pub(super) fn holds(&self, slot: u32) -> bool {
        self.watchers.get(slot as usize).is_some_and(Option::is_some)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    // ---- from publish ----

    /// Queues live events in revision order. If a whole revision does not fit, its watchers switch to reading
    /// history from that revision.
    pub(super) fn push_live(&mut self, hits: &[Hit], queue_len_max: usize, counts: &Counts) {
        let before = self.pending_len;
        if before + hits.len() <= queue_len_max {
            for hit in hits {
                self.push_hit(hit);
            }
        } else {
            for revision in hits.chunk_by(|a, b| a.event.revision == b.event.revision) {
                if self.pending_len + revision.len() <= queue_len_max {
                    for hit in revision {
                        self.push_hit(hit);
                    }
                } else {
                    for hit in revision {
                        self.fall_back(hit, counts);
                    }
                }
            }
        }
        counts.pending_events.add((self.pending_len - before) as u64);
    }

    /// Makes the watchers of `hits` that want `prev_kv` read these events from history instead.
    pub(super) fn fall_back_for_prev_kv(&mut self, hits: &[Hit], counts: &Counts) {
        for hit in hits {
            if self.watchers[hit.slot as usize].as_ref().is_some_and(|watcher| watcher.prev_kv) {
                self.fall_back(hit, counts);
            }
        }
    }

    fn push_hit(&mut self, hit: &Hit) {
        let watcher = self.watchers[hit.slot as usize].as_mut().expect("an indexed watcher exists");
        match watcher.state {
            WatcherState::Synced { from } if hit.event.revision >= from => {
                watcher.pending.push_back(hit.event);
                self.pending_len += 1;
                if !watcher.ready {
                    watcher.ready = true;
                    self.ready.push_back(Item::Events(watcher.reference(hit.slot)));
                }
            }
            WatcherState::Synced { .. } | WatcherState::CatchingUp { .. } => {}
        }
    }

    fn fall_back(&mut self, hit: &Hit, counts: &Counts) {
        let watcher = self.watchers[hit.slot as usize].as_mut().expect("an indexed watcher exists");
        match watcher.state {
            WatcherState::Synced { from } if hit.event.revision >= from => {
                watcher.state = WatcherState::CatchingUp { next: hit.event.revision };
                self.count_slow(counts);
                self.want_history(hit.slot);
            }
            WatcherState::Synced { .. } | WatcherState::CatchingUp { .. } => {}
        }
    }

    /// Switches synced watchers to reading history after a snapshot replaced the store, because the revisions
    /// after `published` up to `restored` were never published.
    pub(super) fn fall_back_all(&mut self, published: Revision, restored: Revision, counts: &Counts) {
        for slot in 0..self.watchers.len() {
            let Some(watcher) = &mut self.watchers[slot] else { continue };
            if let WatcherState::Synced { from } = watcher.state
                && from <= restored
            {
                watcher.state = WatcherState::CatchingUp { next: from.max(published.next()) };
                self.count_slow(counts);
                self.want_history(slot as u32);
            }
        }
    }

    // ---- history ----

    fn want_history(&mut self, slot: u32) {
        if let Some(watcher) = &mut self.watchers[slot as usize]
            && watcher.wants_history()
        {
            watcher.demand = Demand::Listed;
            self.wanting.push_back(watcher.reference(slot));
        }
    }

    /// Returns whether to add the stream to the hub's `wanting` list: a watcher needs history, and there is
    /// space for it.
    pub(super) fn wants_listing(&self, config: &HubConfig) -> bool {
        !self.listed && !self.wanting.is_empty() && self.history_bytes < config.stream_history_bytes_max
    }

    /// Returns the next watcher that needs history and reserves space for its chunk.
    pub(super) fn reserve_for_next(&mut self, config: &HubConfig) -> Option<(u32, &Watcher)> {
        loop {
            if self.history_bytes >= config.stream_history_bytes_max {
                return None;
            }
            let WatcherRef { slot, generation } = self.wanting.pop_front()?;
            if self.watcher_of(slot, generation).is_none() {
                continue;
            }
            self.history_bytes += config.chunk_bytes_max;
            let watcher = self.watchers[slot as usize].as_mut()?;
            assert!(watcher.demand == Demand::Listed, "a listed watcher is {:?}", watcher.demand);
            watcher.demand = Demand::Reading;
            return Some((slot, watcher));
        }
    }

    /// Releases the space reserved for a chunk. Call this after each read, even if the watcher has been
    /// removed.
    pub(super) fn release_reservation(&mut self, config: &HubConfig) {
        assert!(
            self.history_bytes >= config.chunk_bytes_max,
            "{} bytes of history reserved, less than a chunk",
            self.history_bytes
        );
        self.history_bytes -= config.chunk_bytes_max;
    }

    /// Queues the history read for a watcher and sets its new state.
    pub(super) fn push_history(
        &mut self,
        slot: u32,
        chunk: Option<Chunk>,
        state: WatcherState,
        counts: &Counts,
    ) {
        let watcher = self.watchers[slot as usize].as_mut().expect("the caller has looked it up");
        assert!(watcher.chunk.is_none(), "watcher {} already has a chunk", watcher.id);
        assert!(watcher.pending.is_empty(), "watcher {} has live events before history", watcher.id);
        watcher.demand = Demand::None;
        let was_slow = watcher.is_slow();
        watcher.state = state;
        let is_synced = was_slow && !watcher.is_slow();
        if let Some(chunk) = chunk {
            self.history_bytes += chunk.len_bytes;
            counts.history_bytes.add(chunk.len_bytes as u64);
            self.is_stalled = false;
            self.viewed_last = self.viewed_last.max(chunk.revision);
            watcher.progress_min = watcher.progress_min.max(chunk.revision);
            watcher.chunk = Some(chunk);
            assert!(!watcher.ready, "watcher {} is ready with nothing to send", watcher.id);
            watcher.ready = true;
            self.ready.push_back(Item::Events(watcher.reference(slot)));
        }
        if is_synced {
            self.count_synced(counts);
            self.await_prompt(slot);
        }
        self.want_history(slot);
    }

    pub(super) fn has_history(&self) -> bool {
        self.history_bytes > 0
    }

    /// Removes all chunks and rewinds their watchers, if the stream has stalled since the previous call. The
    /// watchers stay in the ready list, and request the history again when the client reaches them.
    pub(super) fn take_stalled_history(&mut self, counts: &Counts) -> Vec<Chunk> {
        let mut chunks = Vec::new();
        if !std::mem::replace(&mut self.is_stalled, true) || !self.has_history() {
            return chunks;
        }
        for slot in 0..self.watchers.len() {
            let Some(watcher) = &mut self.watchers[slot] else { continue };
            let Some(chunk) = watcher.chunk.take() else { continue };
            self.history_bytes -= chunk.len_bytes;
            counts.history_bytes.sub(chunk.len_bytes as u64);
            self.pending_len -= watcher.pending.len();
            counts.pending_events.sub(watcher.pending.len() as u64);
            watcher.pending.clear();
            let was_slow = watcher.is_slow();
            watcher.state = WatcherState::CatchingUp { next: chunk.from };
            if !was_slow {
                self.count_slow(counts);
            }
            chunks.push(chunk);
        }
        chunks
    }

    // ---- to the client ----

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(super) fn next_output(
        &mut self,
        ring: &RwLock<Ring>,
        config: &HubConfig,
        counts: &Counts,
    ) -> Option<Output> {
        self.is_stalled = false;
        while let Some(item) = self.ready.pop_front() {
            let output = match item {
                Item::Created(created) => {
                    self.control_len -= 1;
                    Some(Output::Created(created))
                }
                Item::Canceled { id, reason } => {
                    self.control_len -= 1;
                    Some(Output::Canceled { watch_id: id, reason })
                }
                Item::Events(of) => self.next_batch(of, ring, config, counts).map(Output::Events),
                Item::RequestedProgress => self.next_requested(),
                Item::PeriodicProgress { of, revision } => self.next_periodic(of, revision),
                Item::PromptProgress(of) => self.next_prompt(of),
            };
            if output.is_some() {
                return output;
            }
        }
        None
    }

    /// Builds a watcher's next response from its chunk, or else from as many pending revisions as fit.
    fn next_batch(
        &mut self,
        of: WatcherRef,
        ring: &RwLock<Ring>,
        config: &HubConfig,
        counts: &Counts,
    ) -> Option<EventBatch> {
        let watcher = self.watchers.get_mut(of.slot as usize)?.as_mut();
        let watcher = watcher.filter(|watcher| watcher.generation == of.generation)?;
        watcher.ready = false;
        let mut has_fallen_back = false;
        let requested = self.requested.front().copied();
        let (events, revision) = match watcher.chunk.take() {
            Some(chunk) => {
                self.history_bytes -= chunk.len_bytes;
                counts.history_bytes.sub(chunk.len_bytes as u64);
                (chunk.events, chunk.revision)
            }
            None => {
                let before = watcher.pending.len();
                let was_slow = watcher.is_slow();
                let taken = drain_pending(watcher, &ring.read(), config.response_bytes_max, requested);
                self.pending_len -= before - watcher.pending.len();
                counts.pending_events.sub((before - watcher.pending.len()) as u64);
                has_fallen_back = watcher.is_slow() && !was_slow;
                taken
            }
        };
        let batch = (!events.is_empty()).then(|| {
            watcher.sent_since_tick = true;
            counts.events.add(events.len() as u64);
            EventBatch { watch_id: watcher.id, revision, events, fragment: watcher.fragment }
        });
        if let Some(next) = watcher.pending.front() {
            watcher.ready = true;
            if requested.is_some_and(|revision| next.revision > revision) {
                self.held.push(of);
            } else {
                // Requeue at the front, so that a queued progress cannot overtake the remaining events.
                self.ready.push_front(Item::Events(of));
            }
        }
        if has_fallen_back {
            self.count_slow(counts);
        }
        self.want_history(of.slot);
        batch
    }
}

/// Removes whole revisions from a watcher's pending events until they fill a response or pass `until`. If the
/// ring has evicted an event, drops the remaining references and switches the watcher to history from that revision.
fn drain_pending(
    watcher: &mut Watcher,
    ring: &Ring,
    bytes_max: usize,
    until: Option<Revision>,
) -> (Vec<bytes::Bytes>, Revision) {
    let mut events = Vec::with_capacity(watcher.pending.len().min(256));
    let (mut len_bytes, mut last) = (0, Revision::ZERO);
    while let Some(&EventRef { revision, sequence }) = watcher.pending.front() {
        if (revision != last && len_bytes >= bytes_max) || until.is_some_and(|until| revision > until) {
            break;
        }
        let Some(event) = ring.get(sequence) else {
            // The ring evicts in order, so the missing event must be the first of its revision.
            assert!(revision != last, "part of revision {revision} has left the ring during one read");
            watcher.pending.clear();
            watcher.state = WatcherState::CatchingUp { next: revision };
            break;
        };
        watcher.pending.pop_front();
        (last, watcher.reached) = (revision, revision);
        len_bytes += event.form_len(watcher.prev_kv);
        events.push(event.form(watcher.prev_kv));
    }
    if watcher.pending.is_empty() && watcher.pending.capacity() > 256 {
        watcher.pending.shrink_to(64); // thousands of watchers must not each keep their peak capacity
    }
    (events, last)
}
