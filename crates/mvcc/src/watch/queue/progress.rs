//! The progress notifications of one stream. There are three kinds:
//!
//! | kind | goes to | cause |
//! |---|---|---|
//! | requested | the whole stream | the client's progress request |
//! | periodic | an idle `progress_notify` watcher | the stream's timer |
//! | prompt | one `progress_notify` watcher | `api` expects that the client waits for a revision |
//!
//! Go's client resumes a watch after the revision of its last response. So a notification that precedes one of its
//! events loses that event, and a notification that follows a later event repeats it.

use super::{Item, Queue, WatcherRef};
use crate::Revision;
use crate::watch::stream::Output;
use crate::watch::watcher::WatchId;

/// Maximum number of requested notifications queued per stream. Further requests are ignored, which is safe
/// because the response is optional and a later one supersedes it.
const REQUESTED_LEN_MAX: usize = 8;

impl Queue {
    /// Notes a progress request. Call [`Queue::offer_progress`] next.
    pub(in crate::watch) fn request_progress(&mut self) {
        self.is_progress_requested = true;
    }

    /// Notes that a watcher's client waits for `revision`. Call [`Queue::offer_progress`] next.
    pub(in crate::watch) fn prompt_progress(&mut self, id: WatchId, revision: Revision) {
        let Some(slot) = self.slot_of(id) else { return };
        let watcher = self.watchers[slot as usize].as_mut().expect("an id has its watcher");
        if watcher.progress_notify && revision >= watcher.start {
            watcher.prompt.wanted = watcher.prompt.wanted.max(revision);
            self.await_prompt(slot);
        }
    }

    /// Lists a synced watcher that is owed a prompt notification. One that catches up is listed once it is synced.
    pub(super) fn await_prompt(&mut self, slot: u32) {
        if let Some(watcher) = &mut self.watchers[slot as usize]
            && watcher.prompt.wanted > watcher.reached
            && !watcher.is_slow()
            && !std::mem::replace(&mut watcher.prompt.is_awaiting, true)
        {
            self.awaiting_prompt.push(watcher.reference(slot));
        }
    }

    /// Queues the requested and prompt notifications that can be given now that the hub has published `revision`.
    /// Returns whether others wait for a later publish.
    pub(in crate::watch) fn offer_progress(&mut self, revision: Revision) -> bool {
        if self.is_progress_requested {
            self.offer_requested(revision);
        }
        let mut awaiting = std::mem::take(&mut self.awaiting_prompt);
        awaiting.retain(|&of| {
            let Some(watcher) = self.watcher_of(of.slot, of.generation) else { return false };
            if revision < watcher.prompt.wanted.max(watcher.progress_min) {
                return true;
            }
            watcher.prompt.is_awaiting = false;
            if watcher.prompt.queued.replace(revision).is_none() {
                self.ready.push_back(Item::PromptProgress(of));
            }
            false
        });
        self.awaiting_prompt = awaiting;
        self.is_progress_requested || !self.awaiting_prompt.is_empty()
    }

    /// Answers, defers or ignores the progress request. Does not iterate over the watchers, because a client may
    /// send such requests constantly.
    fn offer_requested(&mut self, revision: Revision) {
        let starts_later = self.future.last_key_value().is_some_and(|(start, _)| *start > revision);
        let is_full = self.requested.len() >= REQUESTED_LEN_MAX;
        if self.ids.is_empty() || is_full || self.slow_len > 0 || starts_later {
            self.is_progress_requested = false;
        } else if revision >= self.viewed_last {
            self.is_progress_requested = false;
            self.requested.push_back(revision);
            self.ready.push_back(Item::RequestedProgress);
        }
    }

    /// Queues a periodic notification for each `progress_notify` watcher that got no events since the last tick.
    pub(in crate::watch) fn tick_progress(&mut self, revision: Revision) {
        for (watcher, slot) in self.watchers.iter_mut().zip(0..) {
            let Some(watcher) = watcher else { continue };
            let idle = !watcher.sent_since_tick && !watcher.progress_queued && !watcher.is_slow();
            watcher.sent_since_tick = false;
            if watcher.progress_notify && idle && watcher.progress_min <= revision {
                watcher.progress_queued = true;
                self.ready.push_back(Item::PeriodicProgress { of: watcher.reference(slot), revision });
            }
        }
    }

    pub(super) fn next_requested(&mut self) -> Option<Output> {
        let revision = self.requested.pop_front().expect("each such item has its revision");
        for of in self.held.drain(..).rev() {
            self.ready.push_front(Item::Events(of));
        }
        // Since this item was queued, the ring may have evicted a watcher's earlier events. They would then be
        // sent from history after this item, so the progress would be false and must be dropped.
        let true_still = (self.slow_len == 0 && self.history_bytes == 0)
            || self.watchers().all(|(_, watcher)| watcher.has_sent_all_until(revision));
        true_still.then(|| {
            self.requested_last = revision;
            Output::Progress { watch_id: None, revision }
        })
    }

    pub(super) fn next_periodic(&mut self, of: WatcherRef, revision: Revision) -> Option<Output> {
        let watcher = self.watcher_of(of.slot, of.generation)?;
        watcher.progress_queued = false;
        let is_news = revision >= watcher.reached.max(watcher.progress_min);
        (is_news && !watcher.sent_since_tick && watcher.has_sent_all_until(revision)).then(|| {
            watcher.reached = revision;
            Output::Progress { watch_id: Some(watcher.id), revision }
        })
    }

    pub(super) fn next_prompt(&mut self, of: WatcherRef) -> Option<Output> {
        let (requested_last, requested_next) = (self.requested_last, self.requested.front().copied());
        let watcher = self.watcher_of(of.slot, of.generation)?;
        let revision = watcher.prompt.queued.take().expect("each such item has its revision");
        let is_served = watcher.reached >= watcher.prompt.wanted || watcher.reached >= revision;
        if is_served || revision < requested_last || revision < watcher.progress_min || watcher.is_slow() {
            return None;
        }
        // Later reads may have raised the revision past events or a requested notification behind this item.
        if !watcher.has_sent_all_until(revision) || requested_next.is_some_and(|next| next < revision) {
            watcher.prompt.queued = Some(revision);
            self.ready.push_back(Item::PromptProgress(of));
            return None;
        }
        watcher.reached = revision;
        Some(Output::Progress { watch_id: Some(watcher.id), revision })
    }
}
