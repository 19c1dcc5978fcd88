//! Readers of the whole database file, for hashes and snapshots. The backend opens them; other threads read.

use std::time::Instant;

use bolt::ReadTx;
use membership::Version;
use mvcc::Revision;
use prometheus::Histogram;
use storage::{Bucket, Item, NOT_HASHED};

use crate::error::Error;
use crate::state::shared::Shared;

/// The hash over every bucket, and the store's revision when it was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashAnswer {
    pub hash: u32,
    pub revision: Revision,
}

/// A read transaction to be hashed.
pub struct HashSource {
    tx: ReadTx,
    revision: Revision,
}

impl HashSource {
    pub fn new(tx: ReadTx, revision: Revision) -> HashSource {
        HashSource { tx, revision }
    }

    /// Hashes the whole database file. Blocks on the disk. A read error stops the member.
    pub fn hash(self, shared: &Shared) -> Result<HashAnswer, Error> {
        let started = Instant::now();
        let hash = hash(&self.tx).map_err(|error| shared.file_error(&error))?;
        shared.metrics.mvcc.hash_duration.observe(started.elapsed().as_secs_f64());
        Ok(HashAnswer { hash, revision: self.revision })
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

/// A consistent image of the database file. Reading blocks on the disk.
pub struct SnapshotReader {
    image: bolt::copy::Snapshot,
    /// The storage version of the image.
    pub version: Option<Version>,
    opened: Instant,
    duration: Histogram,
}

impl SnapshotReader {
    /// Opens an image of `tx`. `duration` records how long it stays open.
    pub(crate) fn new(tx: ReadTx, version: Option<Version>, duration: Histogram) -> SnapshotReader {
        SnapshotReader { image: bolt::copy::snapshot(&tx), version, opened: Instant::now(), duration }
    }

    /// Returns the size of the whole image in bytes.
    pub fn size(&self) -> u64 {
        self.image.size_bytes()
    }

    /// Reads the next bytes of the image. Returns 0 at its end.
    pub fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
        std::io::Read::read(&mut self.image, buf)
    }
}

impl Drop for SnapshotReader {
    fn drop(&mut self) {
        self.duration.observe(self.opened.elapsed().as_secs_f64());
    }
}
