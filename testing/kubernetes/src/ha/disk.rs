//! A disk that can hang: a loop-mounted file system that `fsfreeze` freezes.
//!
//! Writes and syncs block until it is thawed, as on an unresponsive disk. No call fails, and other file
//! systems are unaffected.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use support::failure::{During, Outcome};

use crate::process::must;

/// Room for one member's data; the file is sparse.
const SIZE_BYTES: u64 = 1 << 30;

/// A mounted disk, thawed and unmounted on drop. Drop it before the processes that use it: a process blocked
/// on a frozen disk cannot be killed.
pub struct Disk {
    pub folder: PathBuf,
}

impl Disk {
    /// Creates an image next to `folder` and mounts it there, in our mount namespace.
    pub fn create(folder: &Path) -> Outcome<Disk> {
        let image = folder.with_extension("image");
        File::create(&image)?.set_len(SIZE_BYTES).during(image.display())?;
        fs::create_dir_all(folder).during(folder.display())?;
        let (image_text, folder_text) = (image.display().to_string(), folder.display().to_string());
        must("mkfs.ext4", &["-q", "-F", &image_text])?;
        must("mount", &["-o", "loop", &image_text, &folder_text])?;
        Ok(Disk { folder: folder.to_owned() })
    }

    pub fn freeze(&self) -> Outcome {
        must("fsfreeze", &["--freeze", &self.folder.display().to_string()])
    }

    pub fn thaw(&self) -> Outcome {
        must("fsfreeze", &["--unfreeze", &self.folder.display().to_string()])
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Fails harmlessly if the disk is not frozen.
        let _ = self.thaw();
        // Unmount lazily, because the member may still be running.
        let _ = must("umount", &["--lazy", &self.folder.display().to_string()]);
    }
}
