//! Reads or creates the data directory, and assembles a member from it ([`member`]).
//!
//! "Unborn" means that a crash interrupted the creation of the WAL or the database file.
//!
//! | WAL | database file | action |
//! |---|---|---|
//! | absent or unborn | absent, unborn or empty | a new member, of a new cluster ([`new_cluster`]) or of a running one ([`join`]); leftovers of an interrupted first start are discarded |
//! | absent or unborn | holds applied entries | refused: the log of this member is missing |
//! | present, from its first entry | absent or unborn | the file is rebuilt from the log |
//! | present, from a snapshot on | older than the snapshot | `<index>.snap.db` replaces the database file; refused if there is no such snapshot file |
//! | present | as new as the snapshot or newer | the log's entries are replayed ([`restart`]) |
//! | present, too short | ahead of the WAL | the file is treated as a snapshot if etcd wrote it last and the cluster has another voter, or with `--force-new-cluster`; else refused ([`file_ahead`]) |
//! | present, with a torn write or a hole | any | the log is cut there once all other checks have passed; refused if the hole was once synced ([`hole`]) |
//! | present | any, with `--force-new-cluster` | as above, then all other members are removed ([`restart`]) |
//!
//! A directory that is marked as having lost data is refused ([`lost_data`]). If a start fails on damage, or the
//! other members remember a member whose directory is empty, the member is repaired where that is safe ([`repair`]).

mod database;
mod file_ahead;
#[cfg(test)]
mod follower_tests;
mod hole;
#[cfg(test)]
mod hole_tests;
mod join;
mod lost_data;
pub mod member;
mod new_cluster;
mod old_members;
mod refill;
mod remains;
mod repair;
mod restart;
mod salvage;
#[cfg(test)]
mod scrubber_tests;
mod unreadable_page;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use apply::State;
use bolt::Db;
use bytes::Bytes;
use disk::{Disk, OpenMode};
use lease::Lessor;
use membership::{Cluster, ClusterId, ConfChangeError, Member, MemberId, Version};
use mvcc::CompactionPlan;
use prost::Message;
use proto::walpb;
use raft::{
    ConfState, Entry, EntryId, EntryKind, HardState, Index, MemoryStorage, RawNode, SnapshotMetadata, Term,
};
use storage::Applied;
use tokio::runtime::Handle;
use wal::{Presence, SnapshotRecord, Wal};

use crate::config::{ClusterState, Config};
use crate::network::Network;
use crate::stages::apply::Start;
use crate::stages::backend::{self, restore};
use crate::state::clock::Clock;
use crate::state::environment::Environment;
use crate::state::inputs::Restored;
use crate::state::lost_data::Origin;
use crate::state::repair::{Obstacle, Resumed};

/// Limit on the bytes of uncommitted proposals, so that a stalled disk cannot fill the memory. Further
/// proposals get "too many requests".
const UNCOMMITTED_BYTES_MAX: u64 = 256 << 20;

/// Limit on the bytes in flight to one follower; etcd limits only the number of messages. Without a limit on
/// bytes, a follower would get all entries since its snapshot at once, and traffic to the other followers
/// would wait for the sending thread.
const INFLIGHT_BYTES_MAX: u64 = 2 << 20;

/// Limit on the committed entries that are applied before this member's log has synced them. They stay in memory until then.
const APPLY_AHEAD_ENTRIES_MAX: u64 = 10_000;

/// Everything a member starts with.
pub struct Booted {
    pub member_id: MemberId,
    pub cluster_id: ClusterId,
    pub origin: Origin,
    /// The disk that holds `db` and `wal`. It is in memory if the member is hollow.
    pub disk: Arc<dyn Disk>,
    pub repair: Option<Resumed>,
    pub db: Db,
    pub db_path: PathBuf,
    pub wal: Wal,
    pub node: RawNode<MemoryStorage>,
    pub state: State,
    /// Moved into the shared state during assembly.
    pub lessor: Option<Lessor>,
    pub unfinished_compaction: Option<CompactionPlan>,
    pub storage_version: Option<Version>,
    pub start: Start,
    pub hard_state: HardState,
}

/// Why a member cannot start. The message is meant for the operator.
#[derive(Debug)]
pub enum BootError {
    Io {
        action: String,
        error: std::io::Error,
    },
    Wal(wal::Error),
    File {
        path: PathBuf,
        error: bolt::Error,
    },
    /// The configuration is inconsistent, or does not match the existing cluster.
    Config(String),
    /// The data directory is empty, but the cluster has seen this member run before.
    AlreadyBootstrapped(MemberId),
    /// An earlier start has marked the data directory as having lost data. The cluster lists the member as `listed_as`.
    LostData {
        listed_as: Option<MemberId>,
        evidence: String,
    },
    /// The data directory is damaged, or incompatible with this release.
    Data(String),
    /// The keys are unreadable, or differ from those of the other members.
    Corrupt(String),
    /// The data of a member that has other voters is damaged, and `obstacle` prevents its repair.
    Unrepaired {
        error: Box<BootError>,
        member_id: MemberId,
        obstacle: Obstacle,
    },
    /// The log is lost, and with it the cluster's id. A repair can begin once another member answers.
    NoPeerAnswers(Box<BootError>),
    /// `--force-new-cluster` is set, but the directory is in a repair, and lacks the cluster's data.
    ForcedWithoutData,
    /// `etcdutl recover` was interrupted while it exchanged the files.
    UnfinishedRecovery,
}

impl fmt::Display for BootError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BootError::Io { action, error } => write!(f, "{action}: {error}"),
            BootError::AlreadyBootstrapped(id) => write!(f, "member {id} has already been bootstrapped"),
            BootError::LostData { evidence, .. } => {
                write!(f, "an earlier start found that data is lost: {evidence}")
            }
            BootError::Unrepaired { error, .. } | BootError::NoPeerAnswers(error) => error.fmt(f),
            BootError::UnfinishedRecovery => f.write_str("a recovery of this member is unfinished"),
            BootError::ForcedWithoutData => f.write_str(
                "--force-new-cluster is set, but this member is being repaired, and its data is incomplete",
            ),
            BootError::Wal(error) => write!(f, "write-ahead log: {error}"),
            BootError::File { path, error } => write!(f, "database file {}: {error}", path.display()),
            BootError::Config(text) | BootError::Data(text) | BootError::Corrupt(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for BootError {}

impl From<wal::Error> for BootError {
    fn from(error: wal::Error) -> BootError {
        BootError::Wal(error)
    }
}

type Result<T> = std::result::Result<T, BootError>;

fn io(action: impl Into<String>) -> impl FnOnce(std::io::Error) -> BootError {
    let action = action.into();
    move |error| BootError::Io { action, error }
}

/// The member's data directory during a start.
#[derive(Clone)]
struct Dir<'a> {
    clock: Clock,
    config: &'a Config,
    log: wal::Options,
    disk: Arc<dyn Disk>,
    network: Arc<dyn Network>,
    runtime: &'a Handle,
    wal_dir: PathBuf,
    snap_dir: PathBuf,
    db_path: PathBuf,
}

/// Opens or creates the member's data. Blocks on the disk and, at a first start, on requests to other
/// members.
pub fn boot(config: &Config, environment: &Environment, runtime: &Handle) -> Result<Booted> {
    let snap_dir = config.snap_dir();
    let dir = Dir {
        clock: environment.clock.clone(),
        config,
        log: environment.log,
        disk: environment.disk.clone(),
        network: environment.network.clone(),
        runtime,
        wal_dir: config.wal_dir(),
        db_path: snap_dir.join("db"),
        snap_dir,
    };
    dir.refuse_interrupted_recovery()?;
    dir.prepare()?;
    dir.start_or_repair()
}

impl Dir<'_> {
    fn start(&self) -> Result<Booted> {
        match wal::probe(self.disk.as_ref(), &self.wal_dir)? {
            Presence::Absent => self.start_first(),
            Presence::Unborn if self.is_of_joined_member()? => self.restart(),
            Presence::Unborn => {
                // Check before discarding the WAL: if the start is refused, the operator needs the WAL to find the cause.
                self.refuse_file_without_log()?;
                tracing::warn!(
                    wal_dir = %self.wal_dir.display(),
                    "discarding a write-ahead log that was never completely made; it holds no acknowledged writes"
                );
                wal::discard_unborn(self.disk.as_ref(), &self.wal_dir)?;
                self.start_first()
            }
            Presence::Present => self.restart(),
        }
    }

    fn start_first(&self) -> Result<Booted> {
        match self.config.initial_cluster_state {
            ClusterState::New => self.start_new(),
            ClusterState::Existing => self.join(),
        }
    }

    /// Returns whether an empty WAL belongs to a member that joined a running cluster. Such a WAL stays empty
    /// until the leader makes contact, and must not be discarded as unborn.
    fn is_of_joined_member(&self) -> Result<bool> {
        let Ok(log) = wal::read(self.disk.as_ref(), &self.wal_dir, EntryId::default()) else {
            return Ok(false);
        };
        let Ok(metadata) = walpb::Metadata::decode(log.metadata) else { return Ok(false) };
        if self.config.initial_cluster_state == ClusterState::Existing {
            return Ok(true);
        }
        let members = self.initial_members()?;
        let cluster_id = ClusterId::of(members.iter().map(|member| member.id));
        Ok(metadata.cluster_id != cluster_id.0
            || members.iter().all(|member| member.id.0 != metadata.node_id))
    }

    /// Creates an empty WAL for this member and cluster.
    fn create_log(&self, member_id: MemberId, cluster_id: ClusterId) -> Result<Wal> {
        self.admit_new_log(member_id)?;
        let metadata = walpb::Metadata { node_id: member_id.0, cluster_id: cluster_id.0 };
        let metadata = Bytes::from(metadata.encode_to_vec());
        Ok(Wal::create(self.disk.clone(), &self.wal_dir, metadata, self.log)?)
    }

    /// Creates and syncs the directories, so that a power cut cannot remove them. Deletes leftover temporary
    /// files.
    fn prepare(&self) -> Result<()> {
        let disk = self.disk.as_ref();
        make_dir(disk, &self.snap_dir)?;
        if let Some(parent) = self.wal_dir.parent() {
            make_dir(disk, parent)?;
        }
        self.must_be_writable(&self.snap_dir, "member directory")?;
        if self.exists(&self.wal_dir)? {
            self.must_be_writable(&self.wal_dir, "WAL directory")?;
        }
        // An earlier process may have died before it synced these directories.
        let member_dir = disk::parent_of(&self.snap_dir);
        for dir in [member_dir, disk::parent_of(member_dir)] {
            disk.sync_dir(dir).map_err(io(format!("sync directory {}", dir.display())))?;
        }
        wal::sync_and_drop_cache(disk, &self.wal_dir)?;
        let names = disk.list(&self.snap_dir).map_err(io(format!("list {}", self.snap_dir.display())))?;
        for name in names {
            let text = name.to_string_lossy();
            if text.starts_with("tmp") || text.starts_with("db.tmp") || text.ends_with(".snap.tmp") {
                let path = self.snap_dir.join(&name);
                tracing::info!(path = %path.display(), "removing a file that was never finished");
                disk.remove_file(&path).map_err(io(format!("remove {}", path.display())))?;
            }
        }
        Ok(())
    }

    /// Checks that files can be created in `dir`. Otherwise the member would only fail at its next WAL
    /// segment.
    fn must_be_writable(&self, dir: &Path, what: &str) -> Result<()> {
        let path = dir.join(".touch");
        let made = self.disk.open(&path, OpenMode::Create).map(drop);
        made.and_then(|()| self.disk.remove_file(&path))
            .map_err(io(format!("cannot write to {what} {}", dir.display())))
    }

    fn exists(&self, path: &Path) -> Result<bool> {
        self.disk.exists(path).map_err(io(format!("look for {}", path.display())))
    }

    fn file_error(&self, error: bolt::Error) -> BootError {
        BootError::File { path: self.db_path.clone(), error }
    }

    fn assemble(
        &self,
        wal: Wal,
        db: Db,
        member_id: MemberId,
        cluster_id: ClusterId,
        log: LogState,
    ) -> Result<Booted> {
        let restored = self.read_state(&db, None)?;
        self.assemble_restored(wal, db, member_id, cluster_id, log, restored)
    }

    /// Reads and checks the whole database file. `corrected` replaces the members that the file lists.
    fn read_state(&self, db: &Db, corrected: Option<Cluster>) -> Result<Restored> {
        let tx = db.begin_read();
        let mut parts = restore::parts(&tx, &self.db_path, self.config).map_err(BootError::Data)?;
        if let Some(cluster) = corrected {
            parts.cluster = cluster;
        }
        self.refuse_too_many_learners(parts.cluster.members())?;
        parts.with_keys(tx, &self.db_path).map_err(BootError::Data)
    }

    fn assemble_restored(
        &self,
        wal: Wal,
        db: Db,
        member_id: MemberId,
        cluster_id: ClusterId,
        log: LogState,
        restored: Restored,
    ) -> Result<Booted> {
        let Restored { state, lessor, storage_version, applied, unfinished_compaction } = restored;
        backend::seal(&db, &state.store, self.disk.as_ref(), self.config)
            .map_err(|error| self.file_error(error))?;
        tracing::info!(current_rev = state.store.revision().get(), "kvstore restored");
        let conf_state = match state.cluster.members().next() {
            Some(_) => restore::conf_state_of(&state.cluster),
            // No entry has been folded into the database file yet.
            None => log.conf_state(),
        };
        let snapshot_index = log.snapshot.as_ref().map_or(Index::ZERO, |record| record.index);
        let hard_state = log.hard_state_covering(applied);
        let is_v2 = |entry: &&Entry| entry.kind == EntryKind::Normal && apply::is_v2(&entry.data);
        let last_v2_request = log.entries.iter().rev().find(is_v2).map(|entry| entry.index);
        let node = self.raft_node(member_id, log, conf_state.clone(), hard_state, applied)?;
        Ok(Booted {
            member_id,
            cluster_id,
            origin: Origin::EmptyDirectory,
            disk: self.disk.clone(),
            repair: None,
            db,
            db_path: self.db_path.clone(),
            wal,
            node,
            state,
            lessor: Some(lessor),
            unfinished_compaction,
            storage_version,
            start: Start { conf_state, applied, snapshot_index, last_v2_request },
            hard_state,
        })
    }

    /// Checks `--max-learners`. Compat: the limit also applies to the existing members at start (etcd
    /// `server/etcdserver/bootstrap.go`).
    fn refuse_too_many_learners<'m>(&self, members: impl Iterator<Item = &'m Member>) -> Result<()> {
        if members.filter(|member| member.is_learner).count() <= self.config.max_learners {
            return Ok(());
        }
        Err(BootError::Config(ConfChangeError::TooManyLearners.to_string()))
    }

    /// Creates the raft core at the applied index of the database file, which may be past the last snapshot.
    /// Earlier entries are not applied again, and `conf_state` is the configuration at that index.
    fn raft_node(
        &self,
        member_id: MemberId,
        log: LogState,
        conf_state: ConfState,
        hard_state: HardState,
        applied: Applied,
    ) -> Result<RawNode<MemoryStorage>> {
        let mut storage = MemoryStorage::with_conf_state(conf_state.clone());
        if let Some(record) = &log.snapshot {
            let metadata = SnapshotMetadata { conf_state, index: record.index, term: record.term };
            let snapshot = raft::Snapshot { data: Bytes::new(), metadata };
            storage.apply_snapshot(snapshot).map_err(|error| BootError::Data(error.to_string()))?;
        }
        storage.set_hard_state(hard_state);
        storage.append(&log.entries);
        let config = raft::Config {
            election_ticks: self.config.election_ticks(),
            pre_vote: self.config.pre_vote,
            prompt_elections: self.config.pre_vote,
            max_uncommitted_bytes: UNCOMMITTED_BYTES_MAX,
            max_inflight_bytes: INFLIGHT_BYTES_MAX,
            apply_ahead_entries: APPLY_AHEAD_ENTRIES_MAX,
            applied: applied.index,
            ..raft::Config::new(member_id.0)
        };
        RawNode::new(config, storage).map_err(|error| BootError::Data(format!("start raft: {error}")))
    }
}

fn make_dir(disk: &dyn Disk, path: &Path) -> Result<()> {
    disk::make_dirs(disk, path).map_err(io(format!("make directory {}", path.display())))
}

/// The contents of the WAL from its newest usable snapshot on.
struct LogState {
    hard_state: HardState,
    snapshot: Option<SnapshotRecord>,
    entries: Vec<Entry>,
}

impl LogState {
    fn last_index(&self) -> Index {
        let snapshot = self.snapshot.as_ref().map_or(Index::ZERO, |record| record.index);
        self.entries.last().map_or(snapshot, |entry| entry.index)
    }

    /// Returns whether the log reaches the applied entry, and does not hold an entry of an earlier term at
    /// that index.
    fn reaches(&self, applied: Applied) -> bool {
        // Not `!=`, because a file last written by etcd 3.4 may carry a stale term.
        let is_overruled = self.term_at(applied.index).is_some_and(|term| term < applied.term);
        applied.index <= self.last_index() && !is_overruled
    }

    /// Returns the term of the entry or snapshot at `index`, if the log has it.
    fn term_at(&self, index: Index) -> Option<Term> {
        if let Some(record) = self.snapshot.as_ref().filter(|record| record.index == index) {
            return Some(record.term);
        }
        let first = self.entries.first()?.index;
        let at = index.0.checked_sub(first.0)?;
        self.entries.get(usize::try_from(at).ok()?).map(|entry| entry.term)
    }

    /// Returns the hard state with a commit index of at least `applied`. A change of only the commit index is
    /// not synced, so after a crash the WAL's commit index may be below `applied`.
    fn hard_state_covering(&self, applied: Applied) -> HardState {
        HardState { commit: self.hard_state.commit.max(applied.index), ..self.hard_state }
    }

    fn conf_state(&self) -> ConfState {
        self.snapshot.as_ref().and_then(|record| record.conf_state.clone()).unwrap_or_default()
    }
}

impl Booted {
    pub fn applied(&self) -> Applied {
        self.start.applied
    }
}
