//! Copies the database out of a snapshot, and verifies and strips the trailing checksum.

use std::io::{self, Read};
use std::path::Path;

use disk::{Disk, OpenMode};
use sha2::{Digest, Sha256};

use super::{Hash, Restore, RestoreError};
use crate::progress::Progress;

/// The size of the SHA-256 checksum that follows a snapshot's last page.
pub(crate) const HASH_BYTES: u64 = 32;
/// Page sizes are multiples of this, so a remainder of `HASH_BYTES` indicates a checksum. Source: etcd
/// `hasChecksum`.
pub(crate) const SECTOR_BYTES: u64 = 512;
const CHUNK_BYTES: usize = 1 << 20;

/// Copies the database of a snapshot file to `target`.
pub(super) fn from_file(disk: &dyn Disk, restore: &Restore, target: &Path) -> Result<(), RestoreError> {
    let source = disk.open(&restore.snapshot, OpenMode::ReadOnly).map_err(failed("open", restore))?;
    let size = source.len().map_err(failed("stat", restore))?;
    // Read one byte first, so that a directory gives a read error regardless of its size.
    source.read_at(&mut [0], 0).map_err(failed("read", restore))?;
    if !has_hash(size) && restore.hash == Hash::Required {
        return Err(RestoreError::HashMissing);
    }
    copy(disk, target, restore.hash, size, |buffer, at| {
        let wanted = (size - at).min(buffer.len() as u64) as usize;
        match source.read_at(&mut buffer[..wanted], at).map_err(failed("read", restore))? {
            0 if wanted > 0 => Err(RestoreError::SnapshotShrank(restore.snapshot.clone())),
            read => Ok(read),
        }
    })
}

/// Copies the database of a snapshot of unknown size to `target`.
pub(super) fn from_pipe(
    disk: &dyn Disk,
    restore: &Restore,
    mut pipe: impl Read,
    target: &Path,
) -> Result<(), RestoreError> {
    copy(disk, target, restore.hash, 0, |buffer, at| {
        loop {
            match pipe.read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(0) if at == 0 => return Err(RestoreError::EmptyPipe(restore.snapshot.clone())),
                outcome => return outcome.map_err(failed("read", restore)),
            }
        }
    })
}

/// Copies in one pass, checks the hash and syncs. `read` receives the offset, and returns 0 at the end.
/// `total_bytes` is for progress lines only, and 0 if unknown.
fn copy(
    disk: &dyn Disk,
    target: &Path,
    hash: Hash,
    total_bytes: u64,
    mut read: impl FnMut(&mut [u8], u64) -> Result<usize, RestoreError>,
) -> Result<(), RestoreError> {
    let copy = disk.open(target, OpenMode::CreateNew).map_err(RestoreError::io("open", target))?;
    let progress = Progress::of("copying the snapshot", total_bytes);
    let mut sha = Sha256::new();
    let mut buffer = vec![0; CHUNK_BYTES];
    // An incomplete sector is held at the start of the buffer, because it may be the hash.
    let (mut written, mut held) = (0, 0);
    while let count @ 1.. = read(&mut buffer[held..], written + held as u64)? {
        let filled = held + count;
        held = filled % SECTOR_BYTES as usize;
        let sectors = &buffer[..filled - held];
        sha.update(sectors);
        copy.write_at(sectors, written).map_err(RestoreError::io("write", target))?;
        written += sectors.len() as u64;
        buffer.copy_within(filled - held..filled, 0);
        progress.set(written);
    }
    let (rest, got) = (buffer[..held].to_vec(), sha.finalize().to_vec());
    match (has_hash(written + held as u64), hash) {
        (true, Hash::Required) if rest != got => {
            return Err(RestoreError::HashMismatch { expected: rest, got });
        }
        (true, Hash::Required | Hash::Ignored) => {}
        (false, Hash::Required) => return Err(RestoreError::HashMissing),
        (false, Hash::Ignored) => copy.write_at(&rest, written).map_err(RestoreError::io("write", target))?,
    }
    copy.sync_data().map_err(RestoreError::io("fsync", target))
}

fn has_hash(size_bytes: u64) -> bool {
    size_bytes % SECTOR_BYTES == HASH_BYTES
}

fn failed(call: &'static str, restore: &Restore) -> impl FnOnce(io::Error) -> RestoreError {
    move |error| RestoreError::Snapshot { call, path: restore.snapshot.clone(), error }
}
