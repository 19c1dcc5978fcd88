//! Restores a snapshot as the data directory of a member of a new cluster.
//!
//! The files are built under temporary names, synced, and renamed into place: first `member`, then the WAL if
//! it is outside. A crash before the last rename leaves nothing that a member can start from. An error also
//! removes the partial result.
//!
//! Source: etcd `etcdutl/snapshot/v3_snapshot.go` (3.7.3).

mod building;
mod copy;
mod database;
mod error;
mod first_log;

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::Disk;
use golang::resolve::compare_urls;
use membership::{ClusterId, initial_members, own_member};
use raft::{Index, Term};
use storage::Applied;

pub use error::RestoreError;

use crate::log::{self, Level, Value};
use building::Building;

const CALLER: &str = "restore/mod.rs";

/// The parameters of a restore: source, target directories and the new cluster.
#[derive(Clone, Debug)]
pub struct Restore {
    pub snapshot: PathBuf,
    pub data_dir: PathBuf,
    pub wal_dir: PathBuf,
    pub name: String,
    /// Pairs of member name and peer URL.
    pub initial_cluster: Vec<(String, String)>,
    pub initial_cluster_token: String,
    pub initial_advertise_peer_urls: Vec<String>,
    pub hash: Hash,
    /// Address space for the mapping of the database file; 0 for the default.
    pub initial_memory_map_size_bytes: u64,
    pub bump: Option<RevisionBump>,
}

/// Whether the snapshot file must end in its own checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hash {
    Required,
    Ignored,
}

/// Advances the revision and marks all earlier ones as compacted, so that clients cannot confuse revisions of
/// the old cluster with those of the new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevisionBump {
    pub amount: u64,
}

/// The properties of a restored snapshot that may need the operator's attention.
#[derive(Clone, Copy, Debug)]
pub struct Contents {
    /// The size of the cluster that the snapshot was taken from.
    pub members: usize,
    pub has_alarm: bool,
    pub is_kubernetes: bool,
}

/// Restores from a snapshot file on `disk`.
pub fn restore(
    disk: &Arc<dyn Disk>,
    log_options: wal::Options,
    restore: &Restore,
) -> Result<Contents, RestoreError> {
    restore_with(disk, log_options, restore, |target| copy::from_file(&**disk, restore, target))
}

/// Restores from a stream that can be read only once. `restore.snapshot` names it in messages.
pub fn restore_from_pipe(
    disk: &Arc<dyn Disk>,
    log_options: wal::Options,
    restore: &Restore,
    pipe: impl Read,
) -> Result<Contents, RestoreError> {
    restore_with(disk, log_options, restore, |target| copy::from_pipe(&**disk, restore, pipe, target))
}

/// Runs a restore in which `copy_to` creates the database file at the given path.
fn restore_with(
    disk: &Arc<dyn Disk>,
    log_options: wal::Options,
    restore: &Restore,
    copy_to: impl FnOnce(&Path) -> Result<(), RestoreError>,
) -> Result<Contents, RestoreError> {
    let members = initial_members(&restore.initial_cluster, &restore.initial_cluster_token);
    let members = members.map_err(RestoreError::InitialCluster)?;
    let me = own_member(&members, &restore.name, &restore.initial_advertise_peer_urls, compare_urls)
        .map_err(RestoreError::InitialCluster)?;
    let cluster_id = ClusterId::of(members.iter().map(|member| member.id));
    building::check_targets(&**disk, &restore.data_dir, &restore.wal_dir)?;
    log_restore("restoring snapshot", restore);

    let building = Building::begin(disk.clone(), &restore.data_dir, &restore.wal_dir)?;
    let applied = Applied { index: Index(members.len() as u64), term: Term(1) };
    copy_to(&building.db_path())?;
    let contents =
        database::rewrite_for_cluster(&**disk, &building.db_path(), restore, &members, cluster_id, applied)?;
    first_log::write(disk, log_options, &building, me, cluster_id, &members, applied)?;
    building.finish()?;
    log_restore("restored snapshot", restore);
    Ok(contents)
}

fn log_restore(message: &str, restore: &Restore) {
    let path = |path: &PathBuf| Value::text(path.display());
    let snap_dir = restore.data_dir.join("member").join("snap");
    let fields = [
        ("path", path(&restore.snapshot)),
        ("wal-dir", path(&restore.wal_dir)),
        ("data-dir", path(&restore.data_dir)),
        ("snap-dir", path(&snap_dir)),
        ("initial-memory-map-size", Value::int(restore.initial_memory_map_size_bytes)),
    ];
    log::line(Level::Info, CALLER, message, &fields);
}

#[cfg(test)]
mod tests;
