//! The input messages of all stages. A sender imports only these types, so it need not depend on the receiving stage.

use std::sync::Arc;

use apply::State;
use bytes::Bytes;
use crossbeam_channel::Sender;
use lease::Lessor;
use membership::{MemberId, Version};
use mvcc::{Chunk, CompactionPlan};
use raft::{
    ConfChange, ConfChangeV2, ConfState, Entry, HardState, Index, Message, Persist, PersistAck, Snapshot,
    SnapshotStatus, Term,
};
use storage::{Applied, Write};
use tokio::sync::{mpsc, oneshot};

use crate::error::Error;
use crate::network::{ConnectionLoss, Note};
use crate::state::answers::Matched;
use crate::state::file_hash::FileHasher;
use crate::state::shared::Files;
use crate::state::snapshot_reader::SnapshotReader;

// --- raft ---

/// Input of the raft stage.
pub enum RaftInput {
    /// A proposal of this member, with the request id that its proposer waits for.
    Propose {
        id: u64,
        proposal: Proposal,
    },
    /// A message from another member.
    Step(Box<Message>),
    Note {
        from: MemberId,
        note: Note,
    },
    /// A message to the given peer could not be sent.
    Unreachable(MemberId),
    SnapshotSent {
        id: MemberId,
        status: SnapshotStatus,
    },
    ConnectionLost {
        id: MemberId,
        loss: ConnectionLoss,
    },
    /// Reads wait in `InFlight::reads`.
    ReadsWait,
    /// Writes that are now durable, in the order in which raft issued them.
    Persisted(Vec<PersistAck>),
    /// Entries up to `index` are applied.
    Applied {
        index: Index,
        conf_state: ConfState,
    },
    /// Like `Applied`, and a snapshot is being taken at this index.
    Checkpoint {
        index: Index,
        conf_state: ConfState,
    },
    /// Drop the in-memory log up to `index`. A follower that needs those entries gets a snapshot instead.
    ForgetLog {
        index: Index,
        applied: Index,
        conf_state: ConfState,
    },
    /// Apply the committed configuration change at `index`. The result must equal `expected`.
    ConfChange {
        index: Index,
        change: ConfChangeV2,
        expected: ConfState,
    },
    /// Query a follower's match index. The reply is `None` if this member does not lead or the follower is
    /// unknown.
    AskMatched {
        id: MemberId,
        reply: oneshot::Sender<Option<Matched>>,
    },
    AskStatus(oneshot::Sender<raft::Status>),
    /// Query the peers that would make a poor leader now, because of their disk or their state.
    AskUnfit(oneshot::Sender<Vec<MemberId>>),
    /// Transfer leadership to the given member.
    TransferLeader(MemberId),
    /// Advance raft by this many ticks: see `--initial-election-tick-advance`.
    AdvanceTicks(u32),
    /// Accept this peer's messages: it does not remember this member (`tasks/newcomer.rs`).
    Trust(MemberId),
    /// Stop taking part in raft, and forward the messages for an inquiry. A member that is not a follower drops the sender.
    FallSilent(mpsc::Sender<Message>),
    /// End the silence or the abstention of a repair.
    VoteAgain,
    /// Make the log durable with a commit index of at least `index`. `done` is dropped if the log lacks that entry.
    SyncCommit {
        index: Index,
        done: oneshot::Sender<()>,
    },
    Stop,
}

/// The content of a proposed log entry.
#[derive(Debug)]
pub enum Proposal {
    Request(Bytes),
    /// A request that is only valid while this member leads in `term`.
    OfLeader {
        term: Term,
        data: Bytes,
    },
    ConfChange(ConfChange),
}

impl Proposal {
    pub fn len(&self) -> usize {
        match self {
            Proposal::Request(data) | Proposal::OfLeader { data, .. } => data.len(),
            Proposal::ConfChange(change) => change.context.len(),
        }
    }
}

// --- log ---

/// Input of the log stage.
pub enum LogInput {
    Persist(Persist),
    /// A commit index that no write has carried. It is sent when no earlier write is pending.
    Commit(HardState),
    /// See [`RaftInput::SyncCommit`]. The entry at `index` is durable and committed.
    SyncCommit {
        index: Index,
        done: oneshot::Sender<()>,
    },
    /// The database file is durable up to this entry, so older segments may be released.
    Snapshot {
        index: Index,
        term: Term,
        conf_state: ConfState,
    },
    Stop,
}

// --- apply ---

/// Input of the apply stage.
pub enum ApplyInput {
    /// Committed entries, in order and without a gap.
    Entries {
        entries: Vec<Entry>,
        /// Commit notices to send to followers after the proposers of these entries are answered.
        notices: Vec<Message>,
    },
    /// A snapshot from the leader. Its file has been received, and the log continues after its index.
    Snapshot(Box<Snapshot>),
    Stop,
}

/// The state read from an installed snapshot, or the reason why the installation failed.
pub type Installed = Result<Restored, String>;

/// The complete replicated state, read from a database file.
pub struct Restored {
    pub state: State,
    pub lessor: Lessor,
    pub storage_version: Option<Version>,
    /// The last entry that the database file includes.
    pub applied: Applied,
    pub unfinished_compaction: Option<CompactionPlan>,
}

// --- backend ---

/// The changes that one applied batch makes to the database file.
pub struct Batch {
    /// The batch's records; readers see them in the view until the database file holds them.
    pub chunk: Option<Arc<Chunk>>,
    pub writes: Vec<Write>,
    pub applied: Applied,
    /// The new configuration, if the batch changed it.
    pub conf_state: Option<ConfState>,
    /// A compaction to start once this batch is folded.
    pub compaction: Option<mvcc::CompactionPlan>,
    /// `None` for a batch that the backend created itself.
    pub unfolded: Option<Unfolded>,
}

impl Batch {
    /// Returns the number of puts and deletes.
    pub fn operations(&self) -> usize {
        self.chunk.as_ref().map_or(0, |chunk| chunk.records().len()) + self.writes.len()
    }
}

/// A guard that counts the bytes of a batch as applied, but not yet in the database file, until the guard is dropped.
pub struct Unfolded {
    /// The size of the batch's log entries, which counts against the limit on memory.
    entry_bytes: u64,
    /// The size of the batch's records in the database file, which counts against the quota.
    record_bytes: u64,
    files: Arc<Files>,
}

impl Unfolded {
    pub fn new(files: &Arc<Files>, entry_bytes: u64, chunk: Option<&Chunk>) -> Unfolded {
        let record_bytes = chunk.map_or(0, |chunk| files.space.add_records(chunk.records()));
        files.database.add_unfolded(entry_bytes);
        Unfolded { entry_bytes, record_bytes, files: files.clone() }
    }
}

impl Drop for Unfolded {
    fn drop(&mut self) {
        self.files.database.subtract_unfolded(self.entry_bytes);
        self.files.space.update(|counts| counts.room.unfolded_bytes -= self.record_bytes);
    }
}

/// Input of the backend stage, apart from batches. A batch that was sent before an input is also received
/// before that input, and the input waits until the log has synced that batch's entries.
pub enum BackendInput {
    /// Write the storage version to the database file, and then publish the version. `None` marks a file of etcd 3.5.
    SetStorageVersion {
        version: Option<Version>,
        done: oneshot::Sender<()>,
    },
    /// Fold all earlier batches, then let the log stage release the entries up to `applied`.
    Checkpoint {
        applied: Applied,
        conf_state: ConfState,
        v2_store: Vec<u8>,
    },
    AwaitCompaction(oneshot::Sender<()>),
    Defragment(DefragReply),
    /// Defragment, unless other maintenance is under way. Dropping the channel's sender cancels the copy.
    DefragmentAutomatically(oneshot::Receiver<()>),
    /// Fold all earlier batches, so that the sizes of the file include them.
    Fold(oneshot::Sender<()>),
    Hash(oneshot::Sender<FileHasher>),
    /// A `Snap` message to send together with the database file.
    SendSnapshot(Box<Message>),
    /// Replace the database file with the snapshot received for this index.
    Install {
        index: Index,
        done: Sender<Installed>,
    },
    /// The apply stage has switched to the database file that `Install` put in place.
    Installed {
        unfinished_compaction: Option<mvcc::CompactionPlan>,
    },
    Snapshot(oneshot::Sender<Result<SnapshotReader, Error>>),
    Stop,
}

impl BackendInput {
    /// Returns whether the input only serves a caller that no longer waits.
    pub fn is_abandoned(&self) -> bool {
        match self {
            BackendInput::AwaitCompaction(done) | BackendInput::Fold(done) => done.is_closed(),
            BackendInput::Hash(done) => done.is_closed(),
            BackendInput::Snapshot(done) => done.is_closed(),
            _ => false,
        }
    }
}

/// Carries the result of a defragmentation to its caller.
pub type DefragReply = oneshot::Sender<Result<(), Error>>;

// --- watch history ---

/// Input of the watch history stage.
pub enum WatchHistoryInput {
    /// At least one watcher needs events from the store.
    CatchUp,
    Stop,
}
