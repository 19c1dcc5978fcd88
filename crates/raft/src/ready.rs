//! Raft's outputs. The types enforce that a write precedes the messages that depend on it.

use crate::entry::Entry;
use crate::hard_state::{HardState, SoftState};
use crate::message::{Message, MessageType};
use crate::position::{EntryId, Index, NodeId, Term};
use crate::read_only::ReadState;
use crate::snapshot::Snapshot;

/// The work for the driver that has accumulated since the previous `Ready`.
#[derive(Debug, Default)]
#[must_use = "a dropped Ready loses entries and votes"]
pub struct Ready {
    /// The new role and leader, if either changed.
    pub soft_state: Option<SoftState>,
    /// Confirmed reads.
    pub read_states: Vec<ReadState>,
    /// Messages that depend on no pending write and may be sent at once.
    pub send_now: Vec<Message>,
    /// State to make durable, in the order of the `Ready`s.
    pub persist: Option<Persist>,
    /// Entries to apply, in order: committed, and durable here unless [`crate::Config::apply_ahead_entries`] is set.
    /// Report them with [`crate::RawNode::applied`].
    pub committed: Vec<Entry>,
}

/// A write to the WAL, and the messages that depend on it. Several may be in flight, and a driver may merge
/// them into one append and one sync.
#[derive(Debug)]
#[must_use = "a dropped Persist loses entries and votes"]
pub struct Persist {
    /// The new hard state, if it changed.
    pub hard_state: Option<HardState>,
    /// Entries that overwrite the log from the index of the first one. Write them before `hard_state`.
    pub entries: Vec<Entry>,
    /// A snapshot from the leader. It replaces the log and the application's state; `entries` follow it.
    pub snapshot: Option<Snapshot>,
    /// False if only the commit index changed, or if messages merely wait for earlier writes. Such a
    /// `Persist` counts as durable once all earlier ones are, and its hard state may be written with the next
    /// one.
    pub must_sync: bool,
    pub(crate) synced: Synced,
}

/// The outputs that are released once a [`Persist`] and all earlier ones are durable.
#[derive(Debug)]
#[must_use = "votes and acknowledgements must be sent"]
pub struct Synced {
    /// Votes and acknowledgements for other members.
    pub messages: Vec<Message>,
    /// Pass this to [`crate::RawNode::persisted`].
    pub ack: PersistAck,
}

/// A follower's confirmation that it holds the leader's log up to an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    leader: NodeId,
    term: Term,
    index: Index,
}

impl Acknowledgement {
    /// Returns `None` unless `message` is a successful `AppResp`.
    pub fn of(message: &Message) -> Option<Acknowledgement> {
        let Message { kind, to, term, index, reject, .. } = *message;
        (kind == MessageType::AppResp && !reject).then_some(Acknowledgement { leader: to, term, index })
    }
}

/// The receipt for a durable [`Persist`]. Receipts must be returned in order.
#[derive(Debug)]
#[must_use = "the core waits for it"]
pub struct PersistAck {
    /// Numbers the `Persist`s from 0, to detect a driver that drops or reorders them.
    pub(crate) sequence: u64,
    /// Messages of this member to itself: its own vote and its own append acknowledgement.
    pub(crate) to_self: Vec<Message>,
    /// The log's end when the `Persist` was made, if any of the log was unstable then.
    pub(crate) stable: Option<StableAt>,
    pub(crate) snapshot: Option<Index>,
}

/// Marks the log as stable up to `last`, but only if the member is still in `term`. This avoids an ABA
/// problem: in later terms, pending writes may replace that entry and then restore it, while the storage
/// holds the replacement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StableAt {
    pub term: Term,
    pub last: EntryId,
}

impl Persist {
    /// Returns the latest acknowledgement that this write will release once it is durable.
    pub fn acknowledgement(&self) -> Option<Acknowledgement> {
        self.synced.messages.iter().rev().find_map(Acknowledgement::of)
    }

    /// Releases the dependent messages, which are not accessible otherwise. Call this only when this write
    /// and all earlier ones are durable.
    pub fn synced(self) -> Synced {
        self.synced
    }
}
