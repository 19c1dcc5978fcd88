//! Which segments of the write-ahead log stay on the disk: `--max-wals`, and those that the archive still needs.

use parking_lot::Mutex;
use raft::Index;

use crate::state::shared::Local;

#[derive(Default)]
pub struct KeptLog {
    /// The oldest entry that the archive needs. It is 0 until the archive's end is known.
    needed: Mutex<Index>,
    /// Held during a purge. Another purge is skipped meanwhile, so that the log stage never waits.
    purging: Mutex<()>,
}

impl KeptLog {
    pub fn set_needed(&self, index: Index) {
        *self.needed.lock() = index;
    }

    /// Removes the segments that neither a restart nor the archive needs.
    pub fn purge(&self, local: &Local) {
        let Some(_purging) = self.purging.try_lock() else { return };
        let config = &local.config;
        let needed = if config.archives_log { *self.needed.lock() } else { Index::MAX };
        if let Err(error) = wal::purge_before(local.disk.as_ref(), &config.wal_dir(), config.max_wals, needed)
        {
            // Old segments are harmless, and the next checkpoint tries again to remove them.
            tracing::warn!(%error, "failed to remove old segments of the write-ahead log");
        }
    }
}
