//! Moves the files of one folder out of the page cache, or into it.

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::fs::{Advice, fadvise};
use support::failure::{During, Outcome};
use support::wait::Wait;

/// Evicts all files. Fails if a page stays cached, as it does on tmpfs.
pub fn evict(folder: &Path) -> Outcome {
    for path in files(folder)? {
        let file = File::open(&path)?;
        file.sync_all()?;
        let goal = format!("evict {} from the page cache (--dir must be on a disk)", path.display());
        // The kernel skips pages that are locked for I/O, so retry.
        Wait::up_to(Duration::from_secs(10)).until(&goal, || {
            fadvise(&file, 0, None, Advice::DontNeed)?;
            cached_pages(&path).map(|pages| (pages == 0).then_some(()))
        })?;
    }
    Ok(())
}

/// Reads all files.
pub fn warm(folder: &Path) -> Outcome {
    for path in files(folder)? {
        io::copy(&mut BufReader::with_capacity(1 << 20, File::open(path)?), &mut io::sink())?;
    }
    Ok(())
}

fn cached_pages(path: &Path) -> Outcome<u64> {
    let pages =
        support::process::output(Command::new("fincore").args(["--noheadings", "--output=PAGES"]).arg(path))?;
    pages.trim().parse().during("parse the output of fincore")
}

pub fn files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        all.extend(if path.is_dir() { files(&path)? } else { vec![path] });
    }
    Ok(all)
}
