//! Reads the database file as a snapshot. The backend opens the reader, and another thread uses it.

use std::sync::Arc;
use std::time::Instant;

use bolt::ReadTx;
use membership::Version;

use crate::error::Error;
use crate::state::shared::Local;

/// The bytes of the database file as of one commit. Reading blocks on the disk.
pub struct SnapshotReader {
    bytes: bolt::copy::Snapshot,
    /// The storage version of the snapshot.
    pub version: Option<Version>,
    tx: ReadTx,
    opened: Instant,
    local: Arc<Local>,
}

impl SnapshotReader {
    pub(crate) fn open(tx: &ReadTx, local: Arc<Local>) -> Result<SnapshotReader, Error> {
        let version = storage::storage_version(tx).map_err(|error| local.file_error(&error))?;
        Ok(SnapshotReader {
            bytes: bolt::copy::snapshot(tx),
            version,
            tx: tx.with_checks(bolt::Checks::Always),
            opened: Instant::now(),
            local,
        })
    }

    /// Returns the state that the snapshot holds.
    pub fn tx(&self) -> &ReadTx {
        &self.tx
    }

    /// Returns the size of the whole snapshot in bytes.
    pub fn size(&self) -> u64 {
        self.bytes.size_bytes()
    }

    /// Reads the next bytes of the snapshot. Returns 0 at its end. Fails at a damaged or unreadable page, and
    /// reports that page.
    pub fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
        std::io::Read::read(&mut self.bytes, buf)
            .inspect_err(|error| self.local.suspect_damage(error.to_string()))
    }
}

impl Drop for SnapshotReader {
    fn drop(&mut self) {
        self.local.metrics.disk.backend_snapshot.observe(self.opened.elapsed().as_secs_f64());
    }
}
