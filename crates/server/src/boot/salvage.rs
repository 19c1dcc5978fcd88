//! Corrects damage at the start, if that loses nothing. It needs no other member; `salvage::correct` lists the cases.

use salvage::Paths;

use super::{BootError, Dir, Result};

impl Dir<'_> {
    /// Returns whether a file was changed, so that the start is worth another try.
    pub(super) fn salvage(&self) -> Result<bool> {
        // The salvage may map the database file, and an unreadable page would then end the process again.
        if self.has_unreadable_page() {
            return Ok(false);
        }
        let copies = self.config.damaged_dir();
        let mut log_change = |change: String| {
            tracing::warn!(
                change,
                copies = %copies.display(),
                help = "no data is lost; check this machine's disk and memory",
                "corrected damaged data"
            );
        };
        match salvage::correct(self.disk.as_ref(), &self.paths(), &mut log_change) {
            Ok(has_changed) => Ok(has_changed),
            Err(salvage::Error::InUse(path)) => {
                Err(BootError::Config(format!("{} is in use by another process", path.display())))
            }
            // A full or failing disk must not hide the damage, or prevent a repair from the other members.
            Err(error) => {
                tracing::warn!(%error, "failed to correct the damaged data");
                Ok(false)
            }
        }
    }

    /// Fails if `etcdutl recover` has exchanged only some of the files.
    pub(super) fn refuse_interrupted_recovery(&self) -> Result<()> {
        // A directory that cannot be read fails the next step of the start.
        if !salvage::is_interrupted(self.disk.as_ref(), &self.paths()).unwrap_or(false) {
            return Ok(());
        }
        Err(BootError::UnfinishedRecovery)
    }

    fn paths(&self) -> Paths {
        Paths { data_dir: self.config.data_dir.clone(), wal_dir: self.wal_dir.clone() }
    }
}
