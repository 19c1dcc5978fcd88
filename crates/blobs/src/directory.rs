//! Blobs as files below a directory, which several machines may share.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use disk::{Disk, RealDisk};

use crate::{Blob, Blobs, Children, Error, ErrorKind, Progress, join};

/// Ends the name of a file that is still being written.
const UNFINISHED: &str = ".unfinished";
/// An unfinished file that nobody wrote to for this long was left by a crash. Other machines may be writing newer ones.
const UNFINISHED_AGE_MAX: Duration = Duration::from_secs(24 * 3600);
const COPY_BYTES: u64 = 8 << 20;

pub struct Directory {
    root: PathBuf,
    has_written: AtomicBool,
}

impl Directory {
    /// Touches no file. The first write creates `root`.
    pub fn new(root: impl Into<PathBuf>) -> Directory {
        Directory { root: root.into(), has_written: AtomicBool::new(false) }
    }

    /// Fills a file of its own, and then gives it the blob's name.
    fn write(&self, name: &str, fill: impl FnOnce(&mut File) -> io::Result<()>) -> Result<(), Error> {
        self.check_mounted()?;
        let path = self.root.join(name);
        let dir = disk::parent_of(&path);
        let unfinished =
            self.root.join(format!("{name}.{:016x}{UNFINISHED}", RandomState::new().hash_one(name)));
        let written = disk::make_dirs(&RealDisk, dir).and_then(|()| {
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(&unfinished)?;
            fill(&mut file)?;
            file.sync_data()?;
            fs::rename(&unfinished, &path)?;
            self.has_written.store(true, Ordering::Relaxed);
            RealDisk.sync_dir(dir)
        });
        written.map_err(|error| {
            fs::remove_file(&unfinished).ok();
            error.downcast().unwrap_or_else(|error| Error {
                kind: ErrorKind::Failed,
                ..Error::of_file("write", &path, &error)
            })
        })
    }

    /// Fails if all that was written has vanished. Further files would land below the mount point of a missing volume.
    fn check_mounted(&self) -> Result<(), Error> {
        let is_empty = || match fs::read_dir(&self.root) {
            Ok(mut entries) => entries.next().is_none(),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        if self.has_written.load(Ordering::Relaxed) && is_empty() {
            let text = format!(
                "{self} has lost all its files: mount its volume again, or restart the member to begin anew there"
            );
            return Err(Error { kind: ErrorKind::Failed, text });
        }
        Ok(())
    }

    fn collect(&self, folder: &str, after: &str, found: &mut Vec<Blob>) -> Result<(), Error> {
        let Children { folders, blobs } = self.children(folder)?;
        found.extend(blobs.into_iter().filter(|blob| blob.name.as_str() > after));
        for inner in folders.iter().map(|inner| join(folder, inner)) {
            let prefix = format!("{inner}/");
            if prefix.as_str() > after || after.starts_with(&prefix) {
                self.collect(&inner, after, found)?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root.display().fmt(f)
    }
}

impl Blobs for Directory {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        self.write(name, |file| file.write_all(&bytes))
    }

    fn upload(&self, name: &str, file: &Path, progress: &mut Progress<'_>) -> Result<(), Error> {
        let source = File::open(file).map_err(|error| Error::of_file("open", file, &error))?;
        self.write(name, |target| {
            let mut done = 0;
            while let count @ 1.. = io::copy(&mut (&source).take(COPY_BYTES), target)? {
                // One large sync at the end would stall other writers on this disk.
                target.sync_data()?;
                done += count;
                if progress(done).is_break() {
                    return Err(io::Error::other(Error::stopped()));
                }
            }
            Ok(())
        })
    }

    fn abandon(&self, _: &str, _: &Path) -> Result<(), Error> {
        Ok(())
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let path = self.root.join(name);
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let read = File::open(&path).and_then(|file| file.read_exact_at(&mut bytes, range.start));
        read.map(|()| bytes.into()).map_err(|error| Error::of_file("read", &path, &error))
    }

    fn list(&self, folder: &str, after: Option<&str>) -> Result<Vec<Blob>, Error> {
        let mut found = Vec::new();
        self.collect(folder, after.unwrap_or_default(), &mut found)?;
        found.sort();
        Ok(found)
    }

    fn children(&self, folder: &str) -> Result<Children, Error> {
        let dir = self.root.join(folder);
        let failed = |error| Error::of_file("list", &dir, &error);
        let mut children = Children::default();
        for entry in if_found(fs::read_dir(&dir)).map_err(failed)?.into_iter().flatten() {
            let entry = entry.map_err(failed)?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            match if_found(fs::metadata(entry.path())).map_err(failed)? {
                Some(found) if found.is_dir() => children.folders.push(name),
                Some(found) if !name.ends_with(UNFINISHED) => {
                    children.blobs.push(Blob { name: join(folder, &name), size_bytes: found.len() });
                }
                _ => {}
            }
        }
        children.folders.sort();
        children.blobs.sort();
        Ok(children)
    }

    fn delete(&self, names: &[String]) -> Result<(), Error> {
        let folders: BTreeSet<&str> =
            names.iter().map(|name| name.rsplit_once('/').map_or("", |it| it.0)).collect();
        folders.into_iter().for_each(|folder| remove_leftovers(&self.root.join(folder)));
        for name in names {
            let path = self.root.join(name);
            if_found(fs::remove_file(&path)).map_err(|error| Error::of_file("delete", &path, &error))?;
            // As in a bucket, a folder exists only while it holds something.
            for dir in path.ancestors().skip(1).take(name.matches('/').count()) {
                if fs::remove_dir(dir).is_err() {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Removes the unfinished files that crashes left in `dir`. Retention deletes in every folder, and so gets here.
fn remove_leftovers(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if is_unfinished(&entry.file_name().to_string_lossy()) && age() > Some(UNFINISHED_AGE_MAX) {
            fs::remove_file(entry.path()).ok();
        }
    }
}

/// Returns whether [`Directory::write`] could have chosen `name`.
fn is_unfinished(name: &str) -> bool {
    let tag = name.strip_suffix(UNFINISHED).and_then(|stem| stem.rsplit_once('.'));
    tag.is_some_and(|(_, tag)| tag.len() == 16 && u64::from_str_radix(tag, 16).is_ok())
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn nothing_is_written_below_the_mount_point_of_a_missing_volume() {
        let parent = tempfile::tempdir().unwrap();
        let (root, away) = (parent.path().join("volume"), parent.path().join("away"));
        let blobs = Directory::new(&root);
        blobs.put("log/a", Bytes::new()).unwrap();
        fs::rename(&root, &away).unwrap();
        fs::create_dir(&root).unwrap();
        assert!(blobs.put("log/b", Bytes::new()).unwrap_err().text.contains("mount its volume again"));
        fs::rename(&away, &root).unwrap();
        assert_eq!(blobs.put("log/b", Bytes::new()), Ok(()));
    }

    #[test]
    fn deleting_removes_only_our_old_unfinished_files() {
        let root = tempfile::tempdir().unwrap();
        let blobs = Directory::new(root.path());
        blobs.put("log/a", Bytes::new()).unwrap();
        let names = ["b.00000000000000ab.unfinished", "c.00000000000000ab.unfinished", "foreign.unfinished"];
        for (name, days) in names.into_iter().zip([2, 0, 2]) {
            let file = File::create(root.path().join("log").join(name)).unwrap();
            file.set_modified(SystemTime::now() - UNFINISHED_AGE_MAX * days).unwrap();
        }
        blobs.delete(&["log/a".to_owned()]).unwrap();
        assert_eq!(names.map(|name| root.path().join("log").join(name).exists()), [false, true, true]);
        assert_eq!(blobs.list("", None), Ok(Vec::new()));
    }
}
