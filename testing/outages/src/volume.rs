//! A small file system as a member's data directory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use support::failure::Outcome;
use support::needs;
use support::process::output;

/// Dropping it unmounts the file system.
pub struct Volume {
    dir: PathBuf,
}

impl Volume {
    /// Reports the scenario as skipped if this user may not mount.
    pub fn is_possible() -> bool {
        let attempt = || {
            let dir = tempfile::tempdir()?;
            Volume::in_memory(dir.path(), 1 << 20).map(drop)
        };
        needs::or_skip("the right to mount", attempt()).is_some()
    }

    pub fn in_memory(dir: &Path, bytes: u64) -> Outcome<Volume> {
        Volume::mount(
            dir,
            Command::new("mount").args(["-t", "tmpfs", "-o", &format!("size={bytes}"), "none"]),
        )
    }

    /// Mounts an ext4 file system that keeps `reserved_percent` of its blocks for root.
    pub fn ext4(dir: &Path, bytes: u64, reserved_percent: u8) -> Outcome<Volume> {
        let image = dir.with_extension("image");
        File::create(&image)?.set_len(bytes)?;
        let options = ["-q", "-b", "4096", "-O", "^has_journal", "-m", &reserved_percent.to_string()];
        output(Command::new("mkfs.ext4").args(options).arg(&image))?;
        Volume::mount(dir, Command::new("mount").args(["-o", "loop"]).arg(image))
    }

    fn mount(dir: &Path, mount: &mut Command) -> Outcome<Volume> {
        fs::create_dir_all(dir)?;
        output(mount.arg(dir))?;
        Ok(Volume { dir: dir.to_owned() })
    }

    /// Creates a file that takes all but `free_bytes` of the space that `df` shows.
    pub fn leave_free(&self, free_bytes: u64) -> Outcome {
        let file = File::create(self.dir.join("ballast"))?;
        let disk = fstatvfs(&file)?;
        Ok(fallocate(&file, FallocateFlags::empty(), 0, disk.f_bavail * disk.f_frsize - free_bytes)?)
    }

    pub fn free(&self) -> Outcome {
        Ok(fs::remove_file(self.dir.join("ballast"))?)
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Lazily, because the member may still run.
        let _ = output(Command::new("umount").arg("--lazy").arg(&self.dir));
    }
}
