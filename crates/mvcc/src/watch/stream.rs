//! The handle through which an `api` task serves one client's watch stream.

use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;

use super::event::EventBatch;
use super::hub::{CLOSE_BATCH_LEN, Shared};
use super::queue::Queue;
use super::watcher::{CreateError, Created, WatchId, WatchSpec};
use crate::Revision;

/// Number of unsent `Created` and `Canceled` responses at which a stream stops accepting requests.
/// Source: the control channel of etcd `server/etcdserver/api/v3rpc/watch.go` 3.7.
const CONTROL_LEN_MAX: usize = 16;

/// A response to send to the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Always the first output of a watcher.
    Created(Created),
    Events(EventBatch),
    /// All events up to `revision` have been sent to this watcher, or to all watchers of the stream if
    /// `watch_id` is `None` (-1 on the wire).
    Progress {
        watch_id: Option<WatchId>,
        revision: Revision,
    },
    /// Always the last output of a watcher.
    Canceled {
        watch_id: WatchId,
        reason: CancelReason,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CancelReason {
    /// The client canceled the watcher. `revision` is for the response header.
    Requested { revision: Revision },
    /// The watcher needs compacted revisions. The response has `compact_revision` set, no reason, and header
    /// revision 0.
    Compacted { compact_revision: Revision },
    /// The watcher needs a damaged page. This output overtakes all others, and the caller must end the whole stream at
    /// it: only then do clients resume their watches, at another member.
    Unreadable,
}

/// The state that a stream shares with the hub.
#[derive(Debug)]
pub(super) struct StreamShared {
    /// The stream's slot in the hub. It is reused after the stream closes.
    pub(super) index: u32,
    pub(super) queue: Mutex<Queue>,
}

/// A watch stream. Dropping it cancels its watchers.
///
/// Poll again after each request, because it may have made output ready. No method waits for the client or
/// for IO, but those that change watchers wait for a running publish.
#[derive(Debug)]
pub struct Stream {
    hub: Arc<Shared>,
    shared: Arc<StreamShared>,
}

impl Stream {
    pub(super) fn new(hub: Arc<Shared>, shared: Arc<StreamShared>) -> Stream {
        Stream { hub, shared }
    }

    /// Creates a watcher. `view_revision` is the revision of a freshly loaded view. Readers see a revision
    /// shortly before it is published to the hub, and a watch from "now" must not report that revision.
    ///
    /// # Errors
    /// See [`CreateError`]. The stream is unchanged, and the caller must send the error to the client.
    pub fn create(&mut self, spec: WatchSpec, view_revision: Revision) -> Result<Created, CreateError> {
        let created = self.hub.create(&self.shared, spec, view_revision);
        self.hub.list_if_wanted(&self.shared);
        created
    }

    /// Cancels a watcher and discards its unsent events. Ignores an unknown id.
    pub fn cancel(&mut self, id: WatchId) {
        self.hub.cancel(&self.shared, id);
        // Dropping its chunk may have freed space for another watcher's history.
        self.hub.list_if_wanted(&self.shared);
    }

    /// Queues a stream-wide progress response after all queued events. As in etcd, the request is ignored if
    /// a watcher is catching up or starts in the future; clients retry.
    pub fn request_progress(&mut self) {
        self.hub.request_progress(&self.shared);
    }

    /// Sends one watcher a progress notification as soon as it has all its events up to `revision`, which must be
    /// a view's. Sends none if the watcher lacks `progress_notify`, starts later, or reaches `revision` otherwise.
    pub fn prompt_progress(&mut self, id: WatchId, revision: Revision) {
        self.hub.prompt_progress(&self.shared, id, revision);
    }

    /// Returns whether the stream has a watcher with this id.
    #[must_use]
    pub fn has_watcher(&self, id: WatchId) -> bool {
        self.shared.queue.lock().has_id(id)
    }

    /// Queues a progress notification for each synced `progress_notify` watcher that got no events since the
    /// last call. The progress timer in `api` calls this.
    pub fn tick_progress(&mut self) {
        self.hub.tick_progress(&self.shared);
    }

    /// Returns `false` while too many responses are unsent. The caller must then stop reading requests.
    #[must_use]
    pub fn accepts_requests(&self) -> bool {
        self.shared.queue.lock().control_len() < CONTROL_LEN_MAX
    }

    /// Returns whether a `Created` or `Canceled` response is waiting to be sent.
    #[must_use]
    pub fn has_answers(&self) -> bool {
        self.shared.queue.lock().control_len() > 0
    }

    /// Returns whether dropping the stream now may take long, because the hub is busy or the stream has many
    /// watchers.
    #[must_use]
    pub fn is_slow_to_close(&self) -> bool {
        self.hub.core.is_locked() || self.shared.queue.lock().watchers().nth(CLOSE_BATCH_LEN).is_some()
    }

    /// Polls for the next output. The waker is woken when output becomes ready, at most once per publish.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Output> {
        let mut queue = self.shared.queue.lock();
        let output = queue.next_output(&self.hub.ring, &self.hub.config, &self.hub.counts);
        let wants_listing = queue.wants_listing(&self.hub.config);
        let mut old_waker = None;
        if output.is_none() && !queue.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            old_waker = queue.waker.replace(cx.waker().clone());
        }
        drop(queue);
        // Drop the waker outside the lock, because that can run arbitrary code.
        drop(old_waker);
        if wants_listing {
            self.hub.list_if_wanted(&self.shared);
        }
        match output {
            Some(output) => Poll::Ready(output),
            None => Poll::Pending,
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.hub.close(&self.shared);
    }
}
