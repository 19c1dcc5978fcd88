//! Turns a restored state into an ordinary snapshot, from which a new cluster can start.

use std::path::Path;
use std::{fs, io};

use bolt::Db;
use disk::{Disk, RealDisk};
use membership::{Cluster, DowngradeRecord, Version};
use mvcc::Revision;
use replay::Replay;
use sha2::{Digest, Sha256};
use storage::{Bucket, Buckets, STORAGE_VERSION, Write};

use crate::error::Error;
use crate::run::{Run, Scratch};

/// The first release that notes its version in the database file.
const FIRST_STORAGE_VERSION: Version = Version::new(3, 6);
const CHUNK_BYTES: u64 = 1 << 20;

/// How the snapshot differs from the restored state. Alarms and a pending downgrade are always left out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Finishing {
    /// Raises the revision to this one, and marks all earlier ones as compacted.
    pub revision: Option<Revision>,
    /// Sets the version of the cluster and of the file.
    pub version: Option<Version>,
}

/// Finishes the file of `replay`, and gives it the name `target`, which must not exist. Returns its size.
pub fn export(
    replay: Replay,
    scratch: Scratch,
    finishing: Finishing,
    target: &Path,
    run: &mut Run<'_>,
) -> Result<u64, Error> {
    assert!(finishing.revision.is_none_or(|raised| raised > replay.revision()), "the revision must rise");
    let cluster = replay.cluster().clone();
    let db = replay.finish().map_err(|error| scratch.failed(error))?;
    let database_bytes = rewrite(db, cluster, finishing).map_err(|error| scratch.failed(error))?;
    let size_bytes = append_checksum(&scratch, database_bytes, run)?;
    scratch.file.sync_data().map_err(Error::io("sync", &scratch.path))?;
    rename_new(&scratch.path, target).map_err(Error::io("create", target))?;
    drop(scratch);
    let dir = disk::parent_of(target);
    RealDisk.sync_dir(dir).map_err(Error::io("sync", dir))?;
    Ok(size_bytes)
}

/// Makes the last commits. Returns the size of the database's pages.
fn rewrite(db: Db, mut cluster: Cluster, finishing: Finishing) -> bolt::Result<u64> {
    let mut writes: Vec<Write> = Vec::new();
    if cluster.downgrade().is_some_and(|downgrade| downgrade.enabled) {
        let none = DowngradeRecord { target_version: String::new(), enabled: false };
        writes.extend(cluster.set_downgrade(none).into_iter().map(Write::from));
    }
    // A member keeps the file's version in step with the cluster's, but not through the log.
    if let Some(version) = finishing.version.or(cluster.version()).map(Version::without_patch) {
        writes.extend(cluster.set_version(version).into_iter().map(Write::from));
        writes.push(match version < FIRST_STORAGE_VERSION {
            true => Write::remove_meta(STORAGE_VERSION),
            false => Write::meta(STORAGE_VERSION, version.to_string()),
        });
    }
    for (alarm, _) in storage::pairs(&db.begin_read(), Bucket::Alarm)? {
        writes.push(Write { bucket: Bucket::Alarm, key: alarm.to_vec().into(), value: None });
    }
    let mut tx = db.begin_write()?;
    let buckets = Buckets::open(&mut tx)?;
    writes.iter().try_for_each(|write| buckets.apply(&mut tx, write))?;
    if let Some(revision) = finishing.revision {
        buckets.raise_revision(&mut tx, revision)?;
    }
    tx.commit()?;
    storage::seal(&db)?;
    db.forget_previous_commit()?;
    db.clone().close()?;
    Ok(db.stats().size_bytes())
}

/// Cuts the file after its pages, and appends their SHA-256. Returns the new size.
fn append_checksum(scratch: &Scratch, database_bytes: u64, run: &mut Run<'_>) -> Result<u64, Error> {
    let Scratch { path, file } = scratch;
    file.set_len(database_bytes).map_err(Error::io("truncate", path))?;
    run.begin("computing the SHA-256", database_bytes)?;
    let (mut sha, mut buffer) = (Sha256::new(), vec![0; CHUNK_BYTES as usize]);
    for at in (0..database_bytes).step_by(CHUNK_BYTES as usize) {
        let count = file.read_at(&mut buffer, at).map_err(Error::io("read", path))?;
        sha.update(&buffer[..count]);
        run.advance(count as u64)?;
    }
    file.write_at(&sha.finalize(), database_bytes).map_err(Error::io("write", path))?;
    Ok(database_bytes + storage::snapshot::CHECKSUM_BYTES)
}

/// Gives a file the name `to`, unless that is taken. The old name may remain.
fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    match fs::hard_link(from, to) {
        // Some file systems have no links.
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists && to.symlink_metadata().is_err() => {
            fs::rename(from, to)
        }
        linked => linked,
    }
}
