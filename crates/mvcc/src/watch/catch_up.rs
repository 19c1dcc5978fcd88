//! Reads history for watchers that start in the past or are too slow for live events.
//!
//! Each step takes a batch of such watchers, reads once from the lowest revision that any of them needs, and
//! distributes the changes. Only the final decision, whether a watcher has read everything published and is
//! synced, is made under the hub lock. No publish can run at that moment, so no event is missed or
//! duplicated.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::event::{EncodedEvent, previous_of};
use super::hub::{Hub, Shared, Wakers};
use super::queue::Queue;
use super::range_index::RangeIndex;
use super::store_view::StoreView;
use super::stream::{CancelReason, StreamShared};
use super::watcher::{Chunk, Filters, WatcherState};
use crate::{Change, HistoryLimit, KeyRange, MvccError, Revision};

/// The work for one watcher in one catch-up step.
pub(super) struct Job {
    stream: Arc<StreamShared>,
    slot: u32,
    generation: u64,
    range: KeyRange,
    prev_kv: bool,
    filters: Filters,
    /// The revision at which this step begins.
    from: Revision,
    /// The first revision not yet read.
    next: Revision,
    events: Vec<Bytes>,
    len_bytes: usize,
    /// The chunk has reached its size limit, so later revisions wait for another step.
    full: bool,
    /// The history that the watcher needs cannot be read.
    is_unreadable: bool,
}

impl Job {
    fn discard_events(&mut self) {
        (self.next, self.events, self.len_bytes, self.full) = (self.from, Vec::new(), 0, false);
    }
}

impl Hub {
    /// Runs one catch-up step and returns whether more work is waiting. May block on the disk. The watch
    /// history stage calls it with the current view until it returns `false`, then waits for the callback
    /// given to [`Hub::new`].
    ///
    /// # Errors
    /// When the view cannot be read. The watchers that need the unreadable records are canceled, and the step is
    /// complete for all others. More work may be waiting.
    pub fn catch_up<V: StoreView + ?Sized>(&self, view: &V) -> Result<bool, MvccError> {
        let mut jobs = self.shared.take_jobs();
        let read = self.shared.read(view, &mut jobs);
        if read.is_err() {
            // The shared read does not tell which watchers need the unreadable records.
            for job in &mut jobs {
                job.discard_events();
                job.is_unreadable = self.shared.read(view, std::slice::from_mut(job)).is_err();
            }
        }
        self.shared.finish(view, jobs);
        read.map(|()| !self.shared.wanting.lock().is_empty())
    }

    /// Limits the unsent history of all streams. At the limit, each stream gets only one chunk at a time.
    pub fn limit_history(&self, bytes: usize) {
        self.shared.history_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// Returns the size of the unsent history of all streams.
    pub fn history_bytes(&self) -> usize {
        self.shared.counts.history_bytes.get() as usize
    }

    /// Discards the history that was unsent at the previous call, in streams that have not been polled since.
    /// It is read again when they resume.
    pub fn discard_stalled_history(&self) {
        if self.history_bytes() == 0 {
            return;
        }
        let streams = self.shared.core.lock().streams();
        for stream in streams {
            let chunks = stream.queue.lock().take_stalled_history(&self.shared.counts);
            // Free the events outside the lock, which a publish may need.
            drop(chunks);
        }
    }
}

impl Shared {
    /// Returns whether another chunk may be read for `queue`, in a step that already reads `chunks` others.
    fn has_room(&self, queue: &Queue, chunks: usize) -> bool {
        let total = self.counts.history_bytes.get() as usize + (chunks + 1) * self.config.chunk_bytes_max;
        !queue.has_history() || total <= self.history_bytes_max.load(Ordering::Relaxed)
    }

    pub(super) fn take_jobs(&self) -> Vec<Job> {
        let mut jobs: Vec<Job> = Vec::new();
        let mut streams = std::mem::take(&mut *self.wanting.lock()).into_iter();
        let mut again = None;
        for stream in streams.by_ref() {
            let mut queue = stream.queue.lock();
            queue.listed = false;
            while jobs.len() < self.config.catch_up_watchers_max && self.has_room(&queue, jobs.len()) {
                let Some((slot, watcher)) = queue.reserve_for_next(&self.config) else { break };
                let WatcherState::CatchingUp { next } = watcher.state else {
                    panic!("watcher {} wants history and is synced", watcher.id)
                };
                jobs.push(Job {
                    stream: Arc::clone(&stream),
                    slot,
                    generation: watcher.generation,
                    range: watcher.range.clone(),
                    prev_kv: watcher.prev_kv,
                    filters: watcher.filters,
                    from: next,
                    next,
                    events: Vec::new(),
                    len_bytes: 0,
                    full: false,
                    is_unreadable: false,
                });
            }
            // A stream without room lists itself again when it has sent its chunk.
            let left = queue.wants_listing(&self.config) && self.has_room(&queue, jobs.len());
            queue.listed = left;
            drop(queue);
            if left {
                again = Some(stream); // requeue after the other streams
                break;
            }
        }
        self.wanting.lock().extend(streams.chain(again));
        jobs
    }

    /// Reads history for the jobs, skipping those that need compacted revisions.
    pub(super) fn read<V: StoreView + ?Sized>(&self, view: &V, jobs: &mut [Job]) -> Result<(), MvccError> {
        let readable = view.compact_revision().unwrap_or(Revision::ZERO);
        let mut index = RangeIndex::new();
        let mut from = None::<Revision>;
        for (i, job) in jobs.iter().enumerate() {
            if job.next >= readable && job.next <= view.revision() {
                index.insert(&job.range, i);
                from = Some(from.map_or(job.next, |from| from.min(job.next)));
            }
        }
        let Some(from) = from else { return Ok(()) };
        let limit = HistoryLimit {
            revisions: self.config.catch_up_revisions_max,
            bytes: self.config.catch_up_bytes_max,
        };
        let history = view.history(from, limit, &mut |key| index.any(key))?;
        assert!(history.next > from, "history from {from} did not get past {}", history.next);
        let mut matched = Vec::new();
        for group in &history.revisions {
            for change in &group.changes {
                distribute(view, &index, jobs, change, &mut matched)?;
            }
            for i in matched.drain(..) {
                if jobs[i].len_bytes >= self.config.chunk_bytes_max && !jobs[i].full {
                    jobs[i].full = true;
                    jobs[i].next = group.revision.next();
                }
            }
        }
        for job in jobs.iter_mut().filter(|job| !job.full && job.next >= readable) {
            job.next = job.next.max(history.next);
        }
        Ok(())
    }

    pub(super) fn finish<V: StoreView + ?Sized>(&self, view: &V, jobs: Vec<Job>) {
        let mut wakers = Wakers::default();
        let mut core = self.core.lock();
        for job in jobs {
            let mut queue = job.stream.queue.lock();
            queue.release_reservation(&self.config);
            if let Some(watcher) = queue.watcher_of(job.slot, job.generation) {
                let id = watcher.id;
                let chunk = (!job.events.is_empty()).then_some(Chunk {
                    from: job.from,
                    events: job.events,
                    len_bytes: job.len_bytes,
                    revision: view.revision(),
                });
                let state = if job.next > core.revision {
                    WatcherState::Synced { from: job.next }
                } else {
                    WatcherState::CatchingUp { next: job.next }
                };
                match view.compact_revision() {
                    _ if job.is_unreadable => {
                        core.remove(job.stream.index, &mut queue, job.slot, &self.counts);
                        queue.push_canceled(id, CancelReason::Unreadable);
                    }
                    Some(compact_revision) if job.next < compact_revision => {
                        core.remove(job.stream.index, &mut queue, job.slot, &self.counts);
                        queue.push_canceled(id, CancelReason::Compacted { compact_revision });
                    }
                    Some(_) | None => queue.push_history(job.slot, chunk, state, &self.counts),
                }
                core.offer_progress(job.stream.index, &mut queue);
            }
            wakers.collect(&mut queue, &job.stream, &self.config);
        }
        drop(core);
        wakers.wake(self);
    }
}

/// Encodes a change once, adds it to every matching job, and appends those jobs' indices to `matched`.
fn distribute<V: StoreView + ?Sized>(
    view: &V,
    index: &RangeIndex<usize>,
    jobs: &mut [Job],
    change: &Change,
    matched: &mut Vec<usize>,
) -> Result<(), MvccError> {
    let first = matched.len();
    let mut prev_kv = false;
    index.each(&change.key, &mut |i: usize| {
        let job = &jobs[i];
        if !job.full && change.revision.main >= job.next && job.filters.pass(change.kind) {
            prev_kv |= job.prev_kv;
            matched.push(i);
        }
        true
    });
    if matched.len() == first {
        return Ok(());
    }
    let previous = previous_of(view, change, prev_kv)?;
    let event = EncodedEvent::encode(change, previous.as_deref());
    for i in &matched[first..] {
        let job = &mut jobs[*i];
        job.len_bytes += event.form_len(job.prev_kv);
        job.events.push(event.form(job.prev_kv));
    }
    Ok(())
}
