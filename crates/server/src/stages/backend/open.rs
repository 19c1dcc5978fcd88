//! Opening the database file: at a start, after a defragmentation, and for a received snapshot.

use std::sync::Arc;
use std::time::Instant;

use bolt::{Db, Layout, Options};
use disk::Disk;
use mvcc::{RevisionPair, Store};
use storage::FileSource;

use crate::config::Config;

/// Sealing rewrites the branch pages, which take less than one part in this many of a file.
const SEALING_SHARE: u64 = 32;

/// Returns the options for opening the database file.
pub fn options(config: &Config) -> Options {
    Options {
        no_sync: config.unsafe_no_fsync,
        lock_memory: config.memory_mlock,
        layout: Layout::Flat,
        sign: true,
        quota_bytes: config.quota().map(i64::cast_unsigned),
        ..Options::default()
    }
}

/// Warns if the address space reserved for mapping the database file is smaller than the quota.
pub fn warn_of_small_mapping(db: &Db, config: &Config) {
    if let Some(quota) = config.quota().filter(|quota| quota.cast_unsigned() > db.reserved_bytes()) {
        tracing::warn!(
            reserved_bytes = db.reserved_bytes(),
            quota_size_bytes = quota,
            "the address space reserved for the database is smaller than the quota, and the member stops if \
             the file outgrows it; raise the limit (ulimit -v) or lower --quota-backend-bytes"
        );
    }
}

/// Gives every page of a file that has passed all checks a checksum, and makes `store` read the result. Without room
/// on the disk, the file stays as it is.
pub fn seal(db: &Db, store: &Store, disk: &dyn Disk, config: &Config) -> bolt::Result<()> {
    let (started, before) = (Instant::now(), db.stats());
    let was_sealed = db.begin_read().seal().is_some();
    let free_pages_bytes = before.size_bytes() - before.in_use_bytes();
    // Half of the disk's room is left for the writes that follow.
    let fits = disk.capacity(&config.snap_dir()).is_none_or(|capacity| {
        before.size_bytes() / SEALING_SHARE <= free_pages_bytes + capacity.writable_bytes() / 2
    });
    match (was_sealed || fits).then(|| storage::seal(db)) {
        Some(Err(error)) if !error.is_out_of_room() || db.poison().is_some() => return Err(error),
        _ if was_sealed => {}
        Some(Ok(())) => tracing::info!(took = ?started.elapsed(), "added checksums to the database file"),
        Some(Err(_)) | None => tracing::warn!(
            help = "free disk space; the next start or defragmentation adds them",
            "no room to add checksums to the database file; damage in its values may go unnoticed"
        ),
    }
    store.cell().rebase(Arc::new(FileSource::new(db.begin_read())?), RevisionPair::default());
    Ok(())
}
