//! Stops the member when its directories disappear. Writes to deleted files still succeed, so it would otherwise go on
//! acknowledging writes that no restart can find.
//!
//! The check is periodic, which costs the write path nothing. etcd notices a removal within 30 s, when it looks for
//! files to purge.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use server::{FailureKind, Server};
use wal::SegmentName;

const INTERVAL: Duration = Duration::from_millis(500);

/// The directories of the database file and the log, in that order.
struct Directories([Directory; 2]);

struct Directory {
    path: PathBuf,
    /// Keeps the inode number from being reused. `None` if the directory could not be opened.
    handle: Option<File>,
}

/// Opens the directories at once, and returns the task that checks them.
pub fn watch(server: Server) -> impl Future<Output = ()> {
    let directories = Arc::new(Directories::open(server.config().snap_dir(), server.config().wal_dir()));
    async move {
        loop {
            server.next_beat(INTERVAL).await;
            let checked = directories.clone();
            if let Ok(Some(error)) = tokio::task::spawn_blocking(move || checked.loss()).await {
                return server.fail(FailureKind::DirectoryGone, error);
            }
        }
    }
}

impl Directories {
    fn open(snap_dir: PathBuf, wal_dir: PathBuf) -> Directories {
        Directories([snap_dir, wal_dir].map(|path| Directory { handle: File::open(&path).ok(), path }))
    }

    /// Describes the loss, if there is one. Other errors, such as a lack of descriptors, prove none.
    fn loss(&self) -> Option<String> {
        let [_, log] = &self.0;
        self.0.iter().find_map(Directory::loss).or_else(|| {
            matches!(has_segment(&log.path), Ok(false)).then(|| {
                format!("the write-ahead log in {} was removed while the member ran", log.path.display())
            })
        })
    }
}

impl Directory {
    fn loss(&self) -> Option<String> {
        let change = match fs::metadata(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => "removed or moved",
            Err(_) => return None,
            Ok(now) => {
                let opened = self.handle.as_ref()?.metadata().ok()?;
                ((now.dev(), now.ino()) != (opened.dev(), opened.ino())).then_some("replaced")?
            }
        };
        Some(format!("{} was {change} while the member ran", self.path.display()))
    }
}

fn has_segment(dir: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(dir)? {
        if SegmentName::parse(Path::new(&entry?.file_name())).is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_or_replaced_directory_and_a_removed_log_are_noticed() {
        let root = tempfile::tempdir().unwrap();
        let (snap, wal) = (root.path().join("snap"), root.path().join("wal"));
        fs::create_dir(&snap).unwrap();
        fs::create_dir(&wal).unwrap();
        let segment = wal.join("0000000000000000-0000000000000000.wal");
        fs::write(&segment, "").unwrap();
        let directories = Directories::open(snap.clone(), wal);
        assert_eq!(directories.loss(), None);
        fs::remove_file(segment).unwrap();
        assert!(directories.loss().unwrap().contains("the write-ahead log in"));
        fs::remove_dir(&snap).unwrap();
        assert!(directories.loss().unwrap().contains("snap was removed or moved"));
        fs::create_dir(&snap).unwrap();
        assert!(directories.loss().unwrap().contains("snap was replaced"));
    }
}
