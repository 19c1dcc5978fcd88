//! The database file as the scrubber reads it.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bolt::Db;
use disk::{Disk, File, OpenMode};

/// The database, and a handle of the same file that bypasses the page cache. The backend opens the handle, because
/// only the backend knows that no other file is taking the name meanwhile.
pub struct OpenDatabase {
    /// Declared first, and so closed first: only the database's writable handle can free a replaced file gradually.
    uncached: Option<Arc<dyn File>>,
    pub db: Db,
}

impl OpenDatabase {
    pub fn new(disk: &dyn Disk, path: &Path, db: &Db) -> Arc<OpenDatabase> {
        let uncached = disk.open(path, OpenMode::Uncached).inspect_err(|error| {
            tracing::warn!(%error, "failed to open the database file for the scrubber, which reads through the page cache");
        });
        Arc::new(OpenDatabase { uncached: uncached.ok(), db: db.clone() })
    }

    pub fn read_uncached(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        match &self.uncached {
            Some(file) => file.read_at(buf, offset),
            None => self.db.read_cached(buf, offset),
        }
    }
}
