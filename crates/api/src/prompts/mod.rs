//! Decides when a watcher gets a prompt progress notification, which its client has not requested.
//!
//! Kubernetes' apiserver serves consistent reads from a cache that a watch fills. It reads the key `/registry/pods`
//! to learn the store's revision, and waits until its watch of `/registry/pods/` has reached that revision. A quiet
//! watch gets there only by a progress notification, which the apiserver requests at most every 100 ms.
//!
//! - **After a read**, the `progress_notify` watchers of that prefix on the same connection are prompted.
//! - **After a conflict**, so are those of a prefix of the key. Since 1.38 an update that loses its comparison reads
//!   nothing. It waits until the cache has reached the revision of the response, and tries again from there.
//! - **While reads go to other members**, those watchers follow the store's revision. A client with several
//!   endpoints sends its calls to each in turn, but its watch stays on one. The sign of this is a progress request
//!   that no recent read explains.
//!
//! The API allows a notification at any time, so a wrong guess costs only a message. [`mvcc::watch`] orders each
//! notification among the events. Source: k8s.io/apiserver `pkg/storage/cacher/progress/watch_progress.go`.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use mvcc::watch::{Output, Stream, WatchId, WatchSpec};
use mvcc::{KeyRange, Revision};
use parking_lot::Mutex;
use proto::etcdserverpb::compare::TargetUnion;
use proto::etcdserverpb::{RangeRequest, TxnRequest};
use tokio::sync::Notify;

use crate::grpc::call::Connection;

/// Limits on the prompted watchers of one connection, in total and of one prefix. They bound the work that a read
/// causes. Further watchers get only requested and periodic notifications.
const WATCHERS_MAX: usize = 4096;
const WATCHERS_PER_PREFIX_MAX: usize = 32;
/// A conflict prompts only prefixes with up to this many slashes. A custom resource's has four.
const PREFIX_SLASHES_MAX: usize = 8;

/// A read explains the progress requests that arrive within this time after it.
const READ_EXPLAINS: Duration = Duration::from_millis(50);
/// Watchers follow the store for this long after the request or a later read. It is the time in which the apiserver
/// sends no further request.
const FOLLOW_DURATION: Duration = Duration::from_millis(100);
/// Minimum time between the notifications of a watcher that follows the store.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(4);

/// The `progress_notify` watchers of prefixes on one connection.
#[derive(Debug, Default)]
pub(crate) struct PrefixWatchers {
    /// The number of watchers in `by_stem`, which a read checks without the lock.
    len: AtomicUsize,
    by_stem: Mutex<HashMap<Bytes, Vec<PrefixWatcher>>>,
}

#[derive(Debug)]
struct PrefixWatcher {
    id: WatchId,
    prefix_len: usize,
    /// The highest revision of a read or a conflict.
    read_last: Revision,
    inbox: Arc<Inbox>,
}

impl PrefixWatcher {
    fn prompt(&mut self, revision: Revision) {
        if self.read_last < revision {
            self.read_last = revision;
            self.inbox.reads.lock().insert(self.id, revision);
            self.inbox.filled.notify_one();
        }
    }
}

/// Passes reads to the task of one watch stream.
#[derive(Debug, Default)]
struct Inbox {
    reads: Mutex<BTreeMap<WatchId, Revision>>,
    filled: Notify,
}

impl PrefixWatchers {
    /// Prompts the watchers whose prefix is the key of `request`, or that key and a slash. Call this for each
    /// authorised range, with the revision of its view.
    pub(crate) fn note_read(&self, request: &RangeRequest, revision: Revision) {
        let reads_revision = request.range_end.is_empty() && request.revision == 0 && !request.serializable;
        if self.len.load(Ordering::Relaxed) == 0 || !reads_revision {
            return;
        }
        let mut by_stem = self.by_stem.lock();
        for watcher in by_stem.get_mut(stem(&request.key)).into_iter().flatten() {
            if watcher.prefix_len >= request.key.len() {
                watcher.prompt(revision);
            }
        }
    }

    /// Returns the key to pass to [`PrefixWatchers::note_conflict`] if `request` fails. That is a txn that compares
    /// the mod revision of one existing key and has no failure branch.
    pub(crate) fn guarded_key(&self, request: &TxnRequest) -> Option<Bytes> {
        let ([compare], []) = (&request.compare[..], &request.failure[..]) else { return None };
        let is_guard = compare.range_end.is_empty()
            && matches!(compare.target_union, Some(TargetUnion::ModRevision(1..)));
        (is_guard && self.len.load(Ordering::Relaxed) > 0).then(|| compare.key.clone())
    }

    /// Prompts the watchers of each prefix of `key` that ends with a slash.
    pub(crate) fn note_conflict(&self, key: &[u8], revision: Revision) {
        let mut by_stem = self.by_stem.lock();
        for slash in (0..key.len()).filter(|at| key[*at] == b'/').take(PREFIX_SLASHES_MAX) {
            for watcher in by_stem.get_mut(&key[..slash]).into_iter().flatten() {
                if watcher.prefix_len > slash {
                    watcher.prompt(revision);
                }
            }
        }
    }

    /// Adds a watcher. Returns `false` if a limit is reached.
    fn insert(&self, stem: Bytes, watcher: PrefixWatcher) -> bool {
        let mut by_stem = self.by_stem.lock();
        let has_room = self.len.load(Ordering::Relaxed) < WATCHERS_MAX
            && by_stem.get(&stem).is_none_or(|others| others.len() < WATCHERS_PER_PREFIX_MAX);
        if has_room {
            by_stem.entry(stem).or_default().push(watcher);
            self.len.fetch_add(1, Ordering::Relaxed);
        }
        has_room
    }

    fn remove(&self, stem: &[u8], id: WatchId, inbox: &Arc<Inbox>) {
        let mut by_stem = self.by_stem.lock();
        let watchers = by_stem.get_mut(stem).expect("only inserted watchers are removed");
        watchers.retain(|watcher| watcher.id != id || !Arc::ptr_eq(&watcher.inbox, inbox));
        if watchers.is_empty() {
            by_stem.remove(stem);
        }
        self.len.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Tells one watch stream which watchers to prompt, and keeps them listed in their connection.
pub(crate) struct Prompter {
    connection: Arc<Connection>,
    inbox: Arc<Inbox>,
    stems: BTreeMap<WatchId, Bytes>,
    /// The watchers whose prefix has been read. Only they follow the store.
    read: BTreeSet<WatchId>,
    last_read_at: Option<Instant>,
    following: Option<Following>,
}

struct Following {
    next_at: Instant,
    end_at: Instant,
}

impl Prompter {
    pub(crate) fn new(connection: &Arc<Connection>) -> Prompter {
        let (inbox, stems, read) = Default::default();
        Prompter {
            connection: Arc::clone(connection),
            inbox,
            stems,
            read,
            last_read_at: None,
            following: None,
        }
    }

    pub(crate) fn has_watchers(&self) -> bool {
        !self.stems.is_empty()
    }

    /// Lists a new watcher if it wants notifications and watches a prefix.
    pub(crate) fn note_created(&mut self, id: WatchId, spec: &WatchSpec) {
        // The id's previous watcher is still listed if its cancellation has not been sent yet.
        self.remove(id);
        let KeyRange::Span { start, end } = &spec.range else { return };
        if !spec.progress_notify || *end != client::prefix_end(start) {
            return;
        }
        let stem = start.slice_ref(stem(start));
        let inbox = Arc::clone(&self.inbox);
        let watcher = PrefixWatcher { id, prefix_len: start.len(), read_last: Revision::ZERO, inbox };
        if self.connection.prefix_watchers.insert(stem.clone(), watcher) {
            self.stems.insert(id, stem);
        }
    }

    /// Unlists a watcher if `output` is its cancellation and its id has not been reused.
    pub(crate) fn note_output(&mut self, output: &Output, stream: &Stream) {
        if let Output::Canceled { watch_id, .. } = output
            && !stream.has_watcher(*watch_id)
        {
            self.remove(*watch_id);
        }
    }

    /// Starts to follow the store, unless a recent read explains the request.
    pub(crate) fn note_progress_request(&mut self, now: Instant) {
        if self.last_read_at.is_some_and(|at| now > at + READ_EXPLAINS) {
            let end_at = now + FOLLOW_DURATION;
            self.following.get_or_insert(Following { next_at: now + FOLLOW_INTERVAL, end_at }).end_at =
                end_at;
        }
    }

    /// Resolves when [`Prompter::take_due`] may have a result. Cancelling the future loses nothing.
    pub(crate) async fn due(&self) {
        let read = self.inbox.filled.notified();
        match &self.following {
            Some(following) => drop(tokio::time::timeout_at(following.next_at.into(), read).await),
            None => read.await,
        }
    }

    /// Returns the watchers to prompt now, each with the revision that it must reach. `current` returns the store's.
    pub(crate) fn take_due(
        &mut self,
        now: Instant,
        current: impl FnOnce() -> Revision,
    ) -> BTreeMap<WatchId, Revision> {
        let mut due = std::mem::take(&mut *self.inbox.reads.lock());
        self.following.take_if(|following| now > following.end_at);
        if !due.is_empty() {
            self.read.extend(due.keys());
            self.last_read_at = Some(now);
            if let Some(following) = &mut self.following {
                following.end_at = now + FOLLOW_DURATION;
            }
        }
        if let Some(following) = self.following.as_mut().filter(|following| now >= following.next_at) {
            following.next_at = now + FOLLOW_INTERVAL;
            let revision = current();
            due.extend(self.read.iter().map(|id| (*id, revision)));
        }
        due
    }

    fn remove(&mut self, id: WatchId) {
        let Some(stem) = self.stems.remove(&id) else { return };
        self.connection.prefix_watchers.remove(&stem, id, &self.inbox);
        self.inbox.reads.lock().remove(&id);
        self.read.remove(&id);
    }
}

impl Drop for Prompter {
    fn drop(&mut self) {
        for (id, stem) in &self.stems {
            self.connection.prefix_watchers.remove(stem, *id, &self.inbox);
        }
    }
}

/// Returns a key or a prefix without its final slash.
fn stem(key: &[u8]) -> &[u8] {
    key.strip_suffix(b"/").unwrap_or(key)
}
