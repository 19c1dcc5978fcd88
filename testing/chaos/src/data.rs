//! The members' data directories: on tmpfs, unless `--on-disk` is given.
//!
//! A killed process loses nothing that it passed to the kernel, so a real disk would only slow the runs down.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::failure::{During, Outcome};

/// Name of the data folder inside a cluster's output folder.
pub const DATA: &str = "data";
/// Name of the copy that is kept after a finding.
const KEPT: &str = "data-kept";

pub struct Data {
    folder: PathBuf,
    on_disk: bool,
}

impl Data {
    /// Creates and mounts the folder. Call only inside the sandbox, which discards the mount on exit.
    pub fn prepare(folder: &Path, on_disk: bool) -> Outcome<Data> {
        let data = folder.join(DATA);
        fs::create_dir_all(&data).during(data.display())?;
        if !on_disk {
            run("mount", [OsStr::new("-t"), "tmpfs".as_ref(), "none".as_ref(), data.as_ref()])?;
        }
        Ok(Data { folder: folder.to_owned(), on_disk })
    }

    /// Removes the data, leaving a copy if `keep` is set.
    pub fn leave(self, keep: bool) -> Outcome {
        let (data, kept) = (self.folder.join(DATA), self.folder.join(KEPT));
        if keep {
            // Copy sparsely, because WAL segments are preallocated.
            run("cp", [OsStr::new("-r"), "--sparse=always".as_ref(), data.as_ref(), kept.as_ref()])?;
        }
        if !self.on_disk {
            // Unmount lazily: exiting members may still have files open.
            run("umount", [OsStr::new("-l"), data.as_ref()])?;
        }
        fs::remove_dir_all(&data).during(data.display())
    }
}

fn run<const N: usize>(program: &str, arguments: [&OsStr; N]) -> Outcome {
    support::process::output(Command::new(program).args(arguments)).during(program).map(drop)
}
