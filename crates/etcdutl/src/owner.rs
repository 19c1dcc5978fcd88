//! Gives new files the owner of a member's old ones. The administrator may not be the user that runs the member.

use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use disk::{Capacity, Disk, File, OpenMode, RealDisk};
use golang::system_error;
use salvage::Paths;

/// The real disk, on which every new file and directory gets one owner.
pub struct OwnedDisk {
    user: u32,
    group: u32,
}

impl OwnedDisk {
    /// Takes the owner of the database file or, if that is lost, of the innermost directory that is left.
    pub fn like(paths: &Paths) -> Result<OwnedDisk, String> {
        let inner = [paths.database(), paths.snap_dir(), paths.wal_dir.clone(), paths.member_dir()];
        let found = inner
            .iter()
            .find_map(|path| fs::metadata(path).ok())
            .map_or_else(|| fs::metadata(&paths.data_dir), Ok);
        let metadata = found.map_err(|error| system_error::on_path("stat", &paths.data_dir, &error))?;
        Ok(OwnedDisk { user: metadata.uid(), group: metadata.gid() })
    }

    fn adopt(&self, path: &Path) -> io::Result<()> {
        let metadata = fs::symlink_metadata(path)?;
        if (metadata.uid(), metadata.gid()) == (self.user, self.group) {
            return Ok(());
        }
        // The owner needs no group, and may not belong to that of the old files.
        lchown(path, Some(self.user), Some(self.group)).or_else(|error| match metadata.uid() == self.user {
            true => Ok(()),
            false => Err(error),
        })
    }
}

impl Disk for OwnedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let file = RealDisk.open(path, mode)?;
        if matches!(mode, OpenMode::Create | OpenMode::CreateNew) {
            self.adopt(path)?;
        }
        Ok(file)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let missing = disk::missing_dirs(&RealDisk, path)?;
        RealDisk.create_dir_all(path)?;
        missing.iter().try_for_each(|dir| self.adopt(dir))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        RealDisk.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        RealDisk.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_dir(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.sync_dir(path)
    }

    fn capacity(&self, path: &Path) -> Option<Capacity> {
        RealDisk.capacity(path)
    }
}
