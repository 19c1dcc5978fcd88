//! The options and delivery state of one watcher.

use std::collections::VecDeque;
use std::fmt;

use bytes::Bytes;

use crate::{ChangeKind, KeyRange, Revision};

/// The id of a watcher within its stream. A client may choose any id but zero. That includes -1, which is
/// never assigned because in responses it means "no particular watcher".
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId(pub i64);

impl fmt::Display for WatchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The first revision that a watcher receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchStart {
    /// The revision after the current one (0 on the wire).
    Now,
    /// A given past or future revision. [`WatchStart::from_wire`] rejects negative numbers.
    From(Revision),
}

impl WatchStart {
    /// # Errors
    /// [`CreateError::NegativeStart`] if `start_revision` is negative.
    pub fn from_wire(start_revision: i64) -> Result<WatchStart, CreateError> {
        match Revision::from_wire(start_revision) {
            None => Err(CreateError::NegativeStart),
            Some(Revision::ZERO) => Ok(WatchStart::Now),
            Some(revision) => Ok(WatchStart::From(revision)),
        }
    }
}

/// Kinds of events a watcher does not want.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Filters {
    pub no_put: bool,
    pub no_delete: bool,
}

impl Filters {
    pub(super) fn pass(self, kind: ChangeKind) -> bool {
        match kind {
            ChangeKind::Put { .. } => !self.no_put,
            ChangeKind::Delete => !self.no_delete,
        }
    }
}

/// The options of a new watcher.
#[derive(Clone, Debug)]
pub struct WatchSpec {
    pub range: KeyRange,
    pub start: WatchStart,
    pub prev_kv: bool,
    pub filters: Filters,
    /// Whether to send a `Progress` when a tick passes without events, or when prompted.
    pub progress_notify: bool,
    /// Whether `api` may split large responses.
    pub fragment: bool,
    /// `None` (0 on the wire) assigns the next unused id, counting from 0.
    pub id: Option<WatchId>,
}

/// The response to a successful create. It precedes all other output of the watcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Created {
    pub watch_id: WatchId,
    /// The store's revision at creation.
    pub revision: Revision,
}

/// Why a watcher was not created. `api` responds with `created` and `canceled` set, watch id -1, and this
/// error's text. Only the text for a negative start has the `etcdserver:` prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateError {
    /// No key can be in the range.
    EmptyRange,
    /// The id is in use on this stream.
    DuplicateId,
    NegativeStart,
}

impl fmt::Display for CreateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CreateError::EmptyRange => "mvcc: watcher range is empty",
            CreateError::DuplicateId => "mvcc: duplicate watch ID provided on the WatchStream",
            CreateError::NegativeStart => "etcdserver: mvcc: required revision has been compacted",
        })
    }
}

impl std::error::Error for CreateError {}

/// How a watcher gets its next event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatcherState {
    /// Receives events as they are published, ignoring revisions before `from`.
    Synced { from: Revision },
    /// Reads history and ignores published events. All events before `next` are queued or sent.
    CatchingUp { next: Revision },
}

/// An event waiting in a stream's queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct EventRef {
    pub(super) revision: Revision,
    /// Position in the ring.
    pub(super) sequence: u64,
}

/// Events read from history for one watcher. It always holds whole revisions.
#[derive(Debug)]
pub(super) struct Chunk {
    /// The revision at which reading began.
    pub(super) from: Revision,
    pub(super) events: Vec<Bytes>,
    /// Total size of the events, counted against the stream's limit.
    pub(super) len_bytes: usize,
    /// For the header: the revision of the view that was read.
    pub(super) revision: Revision,
}

/// The state of a watcher's request for history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Demand {
    None,
    /// Waiting in the stream's `wanting` list.
    Listed,
    /// The watch history stage is reading its chunk.
    Reading,
}

/// The state of a watcher's prompt progress notification.
#[derive(Debug, Default)]
pub(super) struct Prompt {
    /// The highest revision that the client waits for.
    pub(super) wanted: Revision,
    /// Whether the watcher is in its stream's `awaiting_prompt` list.
    pub(super) is_awaiting: bool,
    /// The revision of the notification in the ready list, if there is one.
    pub(super) queued: Option<Revision>,
}

/// A watcher's state in its stream's queue.
///
/// `chunk` is delivered before `pending`. Invariant: their events are in ascending order and, if the watcher
/// is catching up, all before its `next` revision.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) id: WatchId,
    /// Distinguishes this watcher from a later one in the same slot.
    pub(super) generation: u64,
    pub(super) range: KeyRange,
    pub(super) prev_kv: bool,
    pub(super) filters: Filters,
    pub(super) progress_notify: bool,
    pub(super) fragment: bool,
    /// The requested start revision, or zero for "now".
    pub(super) start: Revision,
    /// The revision in its `Created`.
    pub(super) created_at: Revision,
    /// No progress below this revision is sent: the highest of `start`, `created_at` and the chunks' revisions.
    pub(super) progress_min: Revision,
    /// The revision of the last live event or own notification sent. For a start at "now" it begins as `created_at`.
    pub(super) reached: Revision,
    pub(super) prompt: Prompt,
    pub(super) state: WatcherState,
    pub(super) pending: VecDeque<EventRef>,
    pub(super) chunk: Option<Chunk>,
    /// Whether the watcher is in the stream's ready list. Invariant: true if `chunk` or `pending` has events.
    pub(super) ready: bool,
    pub(super) demand: Demand,
    /// Whether a periodic progress notification for this watcher is in the ready list.
    pub(super) progress_queued: bool,
    /// Whether events were sent since the last progress tick.
    pub(super) sent_since_tick: bool,
}

impl Watcher {
    pub(super) fn is_slow(&self) -> bool {
        matches!(self.state, WatcherState::CatchingUp { .. })
    }

    /// Returns whether the watcher needs a chunk of history and is ready to request one.
    pub(super) fn wants_history(&self) -> bool {
        self.is_slow() && self.chunk.is_none() && self.pending.is_empty() && self.demand == Demand::None
    }

    /// Returns whether all of the watcher's events up to `revision` have been sent.
    pub(super) fn has_sent_all_until(&self, revision: Revision) -> bool {
        let read = match self.state {
            WatcherState::Synced { .. } => true,
            WatcherState::CatchingUp { next } => next > revision,
        };
        let sent = self.chunk.is_none() && self.pending.front().is_none_or(|event| event.revision > revision);
        read && sent
    }
}
