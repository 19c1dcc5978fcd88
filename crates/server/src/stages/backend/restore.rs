//! Reads the replicated state from the database file, at start and after installing a snapshot.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use apply::{Alarms, State};
use bolt::ReadTx;
use lease::{CheckpointPolicy, Lessor};
use membership::{Cluster, Version};
use mvcc::{CompactionsOnFile, Store, Work};
use replay::tables::{self, STORAGE_VERSION_MAX};
use storage::{Applied, FileSource};

use crate::config::Config;
use crate::state::inputs::Restored;
use crate::state::version;

pub use tables::conf_state_of;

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
    /// Completes the state by reading all keys on all cores, which may take long. `path` is only for error
    /// messages.
    pub fn with_keys(self, tx: ReadTx, path: &Path) -> Result<Restored, String> {
        let workers = &|limit, work: &Work<'_>| disk::on_all_cores("index", limit, &|| work(&mut || ()));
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
        alarms: tables::alarms(tx).map_err(|error| with_path(path, &error))?,
        auth: tables::auth(tx).map_err(|error| with_path(path, &error))?,
        lessor: lessor(tx, path, config)?,
        compactions: storage::compactions(tx).map_err(|error| with_path(path, &error))?,
    })
}

/// Returns whether [`parts`] refuses the file because a newer release wrote it.
pub fn is_too_new(tx: &ReadTx, path: &Path) -> bool {
    storage::storage_version(tx).is_ok_and(|version| version > Some(STORAGE_VERSION_MAX))
        || cluster(tx, path).is_ok_and(|cluster| cluster.version().and_then(version::refusal).is_some())
}

/// Reads the members and the cluster version.
pub fn cluster(tx: &ReadTx, path: &Path) -> Result<Cluster, String> {
    tables::cluster(tx).map_err(|error| with_path(path, &error))
}

fn lessor(tx: &ReadTx, path: &Path, config: &Config) -> Result<Lessor, String> {
    let checkpoints = config.lease_checkpoint_interval.map_or(CheckpointPolicy::Off, CheckpointPolicy::Every);
    let lease_config =
        lease::Config::for_election(config.election_ticks(), config.heartbeat_interval, checkpoints);
    let records = tables::leases(tx).map_err(|error| with_path(path, &error))?;
    Ok(Lessor::restore(lease_config, records))
}

fn with_path(path: &Path, error: &dyn Display) -> String {
    format!("{}: {error}", path.display())
}
