//! Reads the replicated state from the database file, at start and after installing a snapshot.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use apply::{Alarms, State};
use bolt::ReadTx;
use lease::{CheckpointPolicy, Lessor};
use membership::{Cluster, Version};
use mvcc::{CompactionsOnFile, Store, Workers};
use raft::ConfState;
use storage::{Applied, Bucket, FileSource};

use crate::config::Config;
use crate::state::inputs::Restored;
use crate::state::version;

/// The newest storage version that this release reads.
const STORAGE_VERSION_MAX: Version = Version::new(3, 7);

/// The replicated state without the keys.
pub struct Parts {
    pub storage_version: Option<Version>,
    pub cluster: Cluster,
    pub applied: Applied,
    alarms: Alarms,
    auth: auth::Store,
    lessor: Lessor,
    compactions: CompactionsOnFile,
}

impl Parts {
    /// Completes the state by reading all keys on `workers`, which may take long. `path` is only for error
    /// messages.
    pub fn with_keys(self, tx: ReadTx, path: &Path, workers: &Workers<'_>) -> Result<Restored, String> {
        let Parts { storage_version, cluster, applied, alarms, auth, mut lessor, compactions } = self;
        let source = Arc::new(FileSource::new(tx).map_err(|error| with_path(path, &error))?);
        let mut lost = 0_u64;
        let mut attach = |key: &[u8], id| {
            if lessor.attach(id, key).is_err() {
                lost += 1;
            }
        };
        let mvcc::Restored { store, resumed } = Store::restore_on(source, compactions, &mut attach, workers)
            .map_err(|error| with_path(path, &error))?;
        if lost > 0 {
            tracing::warn!(keys = lost, "keys are attached to leases that do not exist");
        }
        let state = State::new(store, alarms, cluster, auth);
        Ok(Restored { state, lessor, storage_version, applied, unfinished_compaction: resumed })
    }
}

/// Reads everything except the keys. Fails if the file is unreadable or too new for this release.
pub fn parts(tx: &ReadTx, path: &Path, config: &Config) -> Result<Parts, String> {
    let storage_version = storage::storage_version(tx).map_err(|error| with_path(path, &error))?;
    if let Some(version) = storage_version.filter(|version| *version > STORAGE_VERSION_MAX) {
        return Err(format!(
            "{} is of storage version {version}; this release reads up to {STORAGE_VERSION_MAX}: \
             downgrade it with the release that wrote it",
            path.display()
        ));
    }
    let cluster = cluster(tx, path)?;
    if let Some(refusal) = cluster.version().and_then(version::refusal) {
        return Err(refusal);
    }
    Ok(Parts {
        storage_version,
        cluster,
        applied: storage::applied(tx).map_err(|error| with_path(path, &error))?,
        alarms: alarms(tx, path)?,
        auth: auth(tx, path)?,
        lessor: lessor(tx, path, config)?,
        compactions: storage::compactions(tx).map_err(|error| with_path(path, &error))?,
    })
}

/// Returns whether [`parts`] refuses the file because a newer release wrote it.
pub fn is_too_new(tx: &ReadTx, path: &Path) -> bool {
    storage::storage_version(tx).is_ok_and(|version| version > Some(STORAGE_VERSION_MAX))
        || cluster(tx, path).is_ok_and(|cluster| cluster.version().and_then(version::refusal).is_some())
}

/// Returns the raft configuration for a member list. The list is saved in the same transaction as the applied
/// index, so it is the configuration at that index. The configuration in a snapshot record may be older.
/// Source: etcd 3.7 `server/etcdserver/bootstrap.go`.
pub fn conf_state_of(cluster: &Cluster) -> ConfState {
    let ids = |are_learners: bool| {
        cluster.members().filter(move |member| member.is_learner == are_learners).map(|member| member.id.0)
    };
    ConfState { learners: ids(true).collect(), ..ConfState::of_voters(ids(false)) }
}

/// Reads the members and the cluster version.
pub fn cluster(tx: &ReadTx, path: &Path) -> Result<Cluster, String> {
    let mut records = Vec::new();
    let buckets = [
        (Bucket::Members, membership::Bucket::Members),
        (Bucket::MembersRemoved, membership::Bucket::MembersRemoved),
        (Bucket::Cluster, membership::Bucket::Cluster),
    ];
    for (bucket, kind) in buckets {
        let pairs = storage::pairs(tx, bucket).map_err(|error| with_path(path, &error))?;
        records.extend(pairs.into_iter().map(|(key, value)| (kind, key, value)));
    }
    Cluster::restore(records).map_err(|error| with_path(path, &error))
}

fn auth(tx: &ReadTx, path: &Path) -> Result<auth::Store, String> {
    let mut records = Vec::new();
    for kind in [auth::Bucket::Auth, auth::Bucket::AuthUsers, auth::Bucket::AuthRoles] {
        let pairs = storage::pairs(tx, kind.into()).map_err(|error| with_path(path, &error))?;
        records.extend(pairs.into_iter().map(|(key, value)| (kind, key, value)));
    }
    auth::Store::restore(records).map_err(|error| with_path(path, &error))
}

fn alarms(tx: &ReadTx, path: &Path) -> Result<Alarms, String> {
    let pairs = storage::pairs(tx, Bucket::Alarm).map_err(|error| with_path(path, &error))?;
    Alarms::restore(pairs.into_iter().map(|(key, _)| key))
        .map_err(|error| with_path(path, &format!("read alarm: {error}")))
}

fn lessor(tx: &ReadTx, path: &Path, config: &Config) -> Result<Lessor, String> {
    let checkpoints = config.lease_checkpoint_interval.map_or(CheckpointPolicy::Off, CheckpointPolicy::Every);
    let lease_config =
        lease::Config::for_election(config.election_ticks(), config.heartbeat_interval, checkpoints);
    let pairs = storage::pairs(tx, Bucket::Lease).map_err(|error| with_path(path, &error))?;
    let records: Result<Vec<_>, _> =
        pairs.into_iter().map(|(key, value)| lease::Record::decode(key, value)).collect();
    let records = records.map_err(|error| with_path(path, &format!("read lease: {error}")))?;
    Ok(Lessor::restore(lease_config, records))
}

fn with_path(path: &Path, error: &dyn Display) -> String {
    format!("{}: {error}", path.display())
}
