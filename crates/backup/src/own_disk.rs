//! Keeps an `--archive-dir` that lies on the member's own disk from filling it.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use blobs::{Blob, Blobs, Children, Error, ErrorKind, Progress};
use bytes::Bytes;
use parking_lot::Mutex;
use server::Server;

use crate::room::{self, Space};

pub struct OnOwnDisk {
    blobs: Arc<dyn Blobs>,
    dir: PathBuf,
    server: Server,
    /// The bytes written since the disk last had spare room. Together they must stay a small share of it.
    borrowed_bytes: Mutex<u64>,
}

/// Returns `blobs` itself if its directory is on another disk.
pub fn guard(server: &Server, blobs: Arc<dyn Blobs>, dir: PathBuf) -> Arc<dyn Blobs> {
    if !room::is_on_own_disk(server, &dir) {
        return blobs;
    }
    tracing::warn!(
        dir = %dir.display(),
        help = "outside a trial, name a bucket, or a volume that outlives this machine; check that it is mounted",
        "the backups are on the same disk as the data"
    );
    Arc::new(OnOwnDisk { blobs, dir, server: server.clone(), borrowed_bytes: Mutex::new(0) })
}

impl OnOwnDisk {
    fn within_room(&self, size_bytes: u64, write: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
        let space = Space::of(&self.server, &self.dir).filter(|space| space.spare_bytes() < size_bytes);
        let Some(space) = space else {
            *self.borrowed_bytes.lock() = 0;
            return write();
        };
        if self.borrowed_bytes.lock().saturating_add(size_bytes) > space.allowed_bytes(0) {
            let text = format!(
                "no room in {self}, which shares its disk with the member's data: 15 % must stay free"
            );
            return Err(Error { kind: ErrorKind::Failed, text });
        }
        write().inspect(|()| *self.borrowed_bytes.lock() += size_bytes)
    }
}

impl fmt::Display for OnOwnDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.blobs.fmt(f)
    }
}

impl Blobs for OnOwnDisk {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        self.within_room(bytes.len() as u64, || self.blobs.put(name, bytes))
    }

    fn upload(&self, name: &str, file: &Path, progress: &mut Progress<'_>) -> Result<(), Error> {
        self.within_room(file.metadata().map_or(0, |file| file.len()), || {
            self.blobs.upload(name, file, progress)
        })
    }

    fn abandon(&self, name: &str, file: &Path) -> Result<(), Error> {
        self.blobs.abandon(name, file)
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        self.blobs.read(name, range)
    }

    fn list(&self, folder: &str, after: Option<&str>) -> Result<Vec<Blob>, Error> {
        self.blobs.list(folder, after)
    }

    fn children(&self, folder: &str) -> Result<Children, Error> {
        self.blobs.children(folder)
    }

    fn delete(&self, names: &[String]) -> Result<(), Error> {
        self.blobs.delete(names)
    }
}
