//! The state shared by a member's stages, requests and tasks, in six groups.
//!
//! | group | holds | stages that get it |
//! |---|---|---|
//! | [`Local`] | this member's ids, configuration, environment and stop signal | all |
//! | [`Consensus`] | the members, the leader and raft's progress | raft, log, apply |
//! | [`InFlight`] | proposals and reads that wait for an answer | raft, apply |
//! | [`Store`] | keys, watches, leases and alarms | raft, apply, backend, watch history |
//! | [`Accounts`] | users, tokens and passwords | apply |
//! | [`Files`] | measurements of the database file and the log, and the backend's queues | log, apply, backend |
//!
//! A stage or task gets only the groups that it uses. Requests and the apply stage use all of them.

mod consensus;
mod local;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use apply::{Alarms, Outcome};
use arc_swap::{ArcSwap, ArcSwapOption};
use crossbeam_channel::Sender;
use membership::Version;
use mvcc::{CompactionHashes, ViewCell};
use parking_lot::Mutex;
use proto::etcdserverpb::ArchiveStatus;
use tokio::sync::watch;

use crate::error::Error;
use crate::state::inputs::{BackendInput, Batch};
use crate::state::kept_log::KeptLog;
use crate::state::lessor::SharedLessor;
use crate::state::log_health::LogHealth;
use crate::state::open_database::OpenDatabase;
use crate::state::passwords::Passwords;
use crate::state::progress::FileProgress;
use crate::state::read_waiters::{ApplyWaiters, ReadQueue};
use crate::state::request_id::RequestIds;
use crate::state::slow_syncs::SlowSyncs;
use crate::state::space::Space;
use crate::state::tokens::Tokens;
use crate::state::usage::Usage;
use crate::state::waiters::Waiters;

pub use consensus::{ClusterHistory, Consensus};
pub use local::{Local, StopReason};

/// All groups of one member. Any thread may read them.
pub struct Shared {
    pub local: Arc<Local>,
    pub consensus: Arc<Consensus>,
    pub in_flight: Arc<InFlight>,
    pub store: Arc<Store>,
    pub accounts: Accounts,
    pub files: Arc<Files>,
}

/// The proposals and reads of this member that wait for an answer.
pub struct InFlight {
    pub request_ids: RequestIds,
    pub waiters: Waiters<Result<Outcome, Error>>,
    /// A request id drawn when the latest snapshot began to arrive. Requests with lower ids were made before
    /// that snapshot began to arrive.
    pub snapshot_begun: AtomicU64,
    pub reads: ReadQueue,
    pub apply_waiters: ApplyWaiters,
}

/// The applied keys, leases and alarms, and the figures computed from the keys.
pub struct Store {
    /// The latest view of the keys. Written by the apply and backend stages.
    pub views: Arc<ViewCell>,
    /// The apply stage publishes events here, and watch streams subscribe.
    pub hub: mvcc::watch::Hub,
    /// The apply stage changes the leases. Keep-alives and the lease tasks handle their deadlines.
    pub lessor: SharedLessor,
    /// A copy of the active alarms, which the apply stage publishes after each change.
    pub alarms: ArcSwap<Alarms>,
    /// Hashes computed by compactions. A HashKV request for the revision of such a compaction is answered from here.
    pub compaction_hashes: Mutex<CompactionHashes>,
    pub usage: Usage,
}

/// The state that identifies and authorises callers.
pub struct Accounts {
    /// Users and roles, never older than [`Store::views`]. A reader loads the view first and checks the
    /// caller's permissions afterwards.
    pub auth: ArcSwap<auth::Store>,
    pub tokens: Tokens,
    pub passwords: Passwords,
}

/// Measurements of the database file and the write-ahead log, and the queues of the backend stage.
pub struct Files {
    pub database: FileProgress,
    /// Written by the backend, and `None` once it has stopped. Holding on to it keeps a replaced file on the disk.
    pub open_database: ArcSwapOption<OpenDatabase>,
    pub storage_version: ArcSwapOption<Version>,
    pub space: Space,
    /// Set by the apply stage to request the NOSPACE alarm; cleared by the task that proposes it.
    pub no_space_alarm_wanted: watch::Sender<bool>,
    pub log_syncs: SlowSyncs,
    pub log_health: LogHealth,
    pub kept_log: KeptLog,
    /// Written by the member's backups, for `Status`. `None` without an archive.
    pub archive: ArcSwapOption<ArchiveStatus>,
    pub database_syncs: SlowSyncs,
    pub batches_to_backend: Sender<Box<Batch>>,
    pub to_backend: Sender<BackendInput>,
}
