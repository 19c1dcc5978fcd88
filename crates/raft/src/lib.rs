//! Raft, compatible with etcd-raft 3.7. The crate uses no IO, clock or OS randomness.
//!
//! A driver owns one [`RawNode`]. In a loop, it passes in messages ([`RawNode::step`]), ticks and proposals,
//! then takes a [`Ready`] and processes its fields:
//!
//! - `send_now`: send these messages at once, in parallel with the local write.
//! - `persist`: append to [`Storage`], then write and sync the WAL. Only then call [`Persist::synced`], which
//!   returns the votes and acknowledgements to send, and the [`PersistAck`] for [`RawNode::persisted`].
//! - `committed`: these entries are durable on a quorum and locally. Apply them in order, call
//!   [`RawNode::apply_conf_change`] for each configuration change, then call [`RawNode::applied`].
//! - `read_states`: wait until the index is applied, then serve the read.
//!
//! Several `Persist`s and batches of committed entries may be in flight. Each kind must be acknowledged in
//! the order in which it was handed out. Entries are opaque to raft, except for configuration changes.
//!
//! `cargo xtask lockstep` compares this crate step by step with Go's raft 3.7 (asynchronous storage writes).
//! The deliberate differences are:
//!
//! - A candidate asks for votes only when its term is durable, as etcd's loop does; Go's asynchronous mode asks
//!   at once.
//! - A sole voter answers reads without a heartbeat round, but only after committing an entry of its term. Go
//!   does not wait for that commit, and also skips the round on a removed leader with one remaining voter.
//!   Reads that waited for the commit skip the round here, but not in Go.
//! - Inputs that make Go panic return errors: inapplicable configuration changes, malformed messages, and
//!   commit indexes beyond the log (fatal, see [`StepError::is_fatal`]).
//! - A limit of 0 bytes for committed entries passes one entry at a time. Go blocks forever.
//! - An entry's size is that of our encoding. Go adds two bytes for each field that is set but empty, so it
//!   may reach a limit one entry earlier.
//! - [`Persist::must_sync`] is also true for a snapshot.
//! - A member that has lost data can rejoin under its id: see [`Standing`] and [`Inquiry`].

mod changer;
pub mod codec;
mod conf_change;
mod conf_state;
mod config;
mod consensus;
mod entry;
mod error;
mod hard_state;
mod inflights;
mod inquiry;
mod log;
mod memory_storage;
mod message;
mod position;
mod progress;
mod quorum;
mod raw_node;
mod read_only;
mod ready;
mod snapshot;
mod status;
mod storage;
mod timeouts;
mod tracker;
mod unstable;

pub use conf_change::{ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};
pub use conf_state::ConfState;
pub use config::{Config, ReadOnlyOption};
pub use entry::{Entry, EntryKind};
pub use error::{ConfChangeError, ConfigError, StartError, StepError};
pub use hard_state::{HardState, Role, SoftState, Standing};
pub use inflights::Inflights;
pub use inquiry::{Answer, Inquiry};
pub use memory_storage::MemoryStorage;
pub use message::{Message, MessageType};
pub use position::{EntryId, Index, NodeId, Term};
pub use progress::{Progress, ProgressState};
pub use quorum::{JointConfig, MajorityConfig, VoteResult};
pub use raw_node::RawNode;
pub use read_only::ReadState;
pub use ready::{Acknowledgement, Persist, PersistAck, Ready, Synced};
pub use snapshot::{Snapshot, SnapshotMetadata, SnapshotStatus};
pub use status::{BasicStatus, Status};
pub use storage::{InitialState, Storage, StorageError};
pub use timeouts::{ElectionTimeouts, SeededTimeouts};
pub use tracker::Configuration;
