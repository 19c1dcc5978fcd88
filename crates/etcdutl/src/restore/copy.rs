//! Copies the database out of a snapshot, and verifies and strips the trailing checksum.

use std::io::{self, Read};
use std::path::Path;

use disk::{Disk, OpenMode};
use storage::snapshot::{self, Checksum};

use super::{Hash, Restore, RestoreError};
use crate::progress::Progress;

/// Copies the database of a snapshot file to `target`.
pub(super) fn from_file(disk: &dyn Disk, restore: &Restore, target: &Path) -> Result<(), RestoreError> {
    let source = disk.open(&restore.snapshot, OpenMode::ReadOnly).map_err(failed("open", restore))?;
    let size = source.len().map_err(failed("stat", restore))?;
    // Read one byte first, so that a directory gives a read error regardless of its size.
    source.read_at(&mut [0], 0).map_err(failed("read", restore))?;
    if !snapshot::has_checksum(size) && restore.hash == Hash::Required {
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
    read: impl FnMut(&mut [u8], u64) -> Result<usize, RestoreError>,
) -> Result<(), RestoreError> {
    let copy = disk.open(target, OpenMode::CreateNew).map_err(RestoreError::io("open", target))?;
    let progress = Progress::of("copying the snapshot", total_bytes);
    let write = |bytes: &[u8], at| {
        copy.write_at(bytes, at).map_err(RestoreError::io("write", target))?;
        progress.set(at + bytes.len() as u64);
        Ok(())
    };
    match (snapshot::read_database(read, write)?, hash) {
        (Checksum::Matches, _) | (_, Hash::Ignored) => {}
        (Checksum::Differs { expected, got }, Hash::Required) => {
            return Err(RestoreError::HashMismatch { expected, got });
        }
        (Checksum::Missing, Hash::Required) => return Err(RestoreError::HashMissing),
    }
    copy.sync_data().map_err(RestoreError::io("fsync", target))
}

fn failed(call: &'static str, restore: &Restore) -> impl FnOnce(io::Error) -> RestoreError {
    move |error| RestoreError::Snapshot { call, path: restore.snapshot.clone(), error }
}
