//! Reads the database file as a snapshot. The backend opens the reader, and another thread uses it.

use std::time::Instant;

use bolt::ReadTx;
use membership::Version;
use prometheus::Histogram;

/// The bytes of the database file as of one commit. Reading blocks on the disk.
pub struct SnapshotReader {
    bytes: bolt::copy::Snapshot,
    /// The storage version of the snapshot.
    pub version: Option<Version>,
    opened: Instant,
    duration: Histogram,
}

impl SnapshotReader {
    /// Opens a snapshot of `tx`. `duration` records how long it stays open.
    pub(crate) fn new(tx: ReadTx, version: Option<Version>, duration: Histogram) -> SnapshotReader {
        SnapshotReader { bytes: bolt::copy::snapshot(&tx), version, opened: Instant::now(), duration }
    }

    /// Returns the size of the whole snapshot in bytes.
    pub fn size(&self) -> u64 {
        self.bytes.size_bytes()
    }

    /// Reads the next bytes of the snapshot. Returns 0 at its end.
    pub fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
        std::io::Read::read(&mut self.bytes, buf)
    }
}

impl Drop for SnapshotReader {
    fn drop(&mut self) {
        self.duration.observe(self.opened.elapsed().as_secs_f64());
    }
}
