//! Hashes the whole database file. The backend opens the read transaction, and another thread hashes it.

use std::time::Instant;

use bolt::ReadTx;
use mvcc::Revision;
use storage::{Bucket, Item, NOT_HASHED};

use crate::error::Error;
use crate::state::shared::Local;

/// The hash over every bucket, and the store's revision when it was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileHash {
    pub hash: u32,
    pub revision: Revision,
}

/// A read transaction to be hashed.
pub struct FileHasher {
    tx: ReadTx,
    revision: Revision,
}

impl FileHasher {
    pub fn new(tx: ReadTx, revision: Revision) -> FileHasher {
        FileHasher { tx, revision }
    }

    /// Hashes the whole database file. Blocks on the disk.
    pub fn hash(self, local: &Local) -> Result<FileHash, Error> {
        let started = Instant::now();
        let hash = hash(&self.tx).map_err(|error| local.file_error(&error))?;
        local.metrics.mvcc.hash_duration.observe(started.elapsed().as_secs_f64());
        Ok(FileHash { hash, revision: self.revision })
    }
}

/// Computes a CRC-32C over all buckets in name order: each name, then its keys and values. Skips the meta
/// keys that may differ between healthy members.
fn hash(tx: &ReadTx) -> bolt::Result<u32> {
    let mut crc = 0;
    storage::for_each_item(tx, |item| {
        match item {
            Item::Bucket { name } => crc = crc32c::crc32c_append(crc, name),
            Item::Pair { bucket, key, .. } if bucket == Bucket::Meta.name() && NOT_HASHED.contains(&key) => {}
            Item::Pair { key, value, .. } => {
                crc = crc32c::crc32c_append(crc, key);
                crc = crc32c::crc32c_append(crc, value);
            }
        }
        Ok::<(), bolt::Error>(())
    })?;
    Ok(crc)
}
