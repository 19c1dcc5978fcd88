//! The places of a member's files, and durable ways to write and move them.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use disk::{Disk, OpenMode, parent_of};

use crate::error::{Error, Result};

const COPY_BYTES: usize = 1 << 20;

/// A member's directories.
#[derive(Clone, Debug)]
pub struct Paths {
    pub data_dir: PathBuf,
    pub wal_dir: PathBuf,
}

impl Paths {
    /// Returns the paths of a member without `--wal-dir`.
    pub fn of(data_dir: &Path) -> Paths {
        Paths { data_dir: data_dir.to_owned(), wal_dir: data_dir.join("member/wal") }
    }

    pub fn member_dir(&self) -> PathBuf {
        self.data_dir.join("member")
    }

    pub fn snap_dir(&self) -> PathBuf {
        self.member_dir().join("snap")
    }

    pub fn database(&self) -> PathBuf {
        self.snap_dir().join("db")
    }

    /// Returns `path` relative to the data directory, if it lies inside.
    pub(crate) fn short(&self, path: &Path) -> String {
        path.strip_prefix(&self.data_dir).unwrap_or(path).display().to_string()
    }
}

pub(crate) fn exists(disk: &dyn Disk, path: &Path) -> Result<bool> {
    disk.exists(path).map_err(Error::io("stat", path))
}

/// Lists a directory. A missing one is empty.
pub(crate) fn names(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>> {
    if exists(disk, dir)? { disk.list(dir).map_err(Error::io("list", dir)) } else { Ok(Vec::new()) }
}

pub(crate) fn make_dirs(disk: &dyn Disk, dir: &Path) -> Result<()> {
    disk::make_dirs(disk, dir).map_err(Error::io("mkdir", dir))
}

pub(crate) fn sync_dir(disk: &dyn Disk, dir: &Path) -> Result<()> {
    disk.sync_dir(dir).map_err(Error::io("sync", dir))
}

pub(crate) fn read(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>> {
    let read = disk.open(path, OpenMode::ReadOnly).and_then(|file| {
        let mut bytes = vec![0; file.len()? as usize];
        file.read_at(&mut bytes, 0).map(|_| bytes)
    });
    read.map_err(Error::io("read", path))
}

/// Durably writes a small file, and creates its directory.
pub(crate) fn write(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<()> {
    make_dirs(disk, parent_of(path))?;
    let written = disk.open(path, OpenMode::Create).and_then(|file| {
        file.set_len(0)?;
        file.write_at(bytes, 0)?;
        file.sync_data()
    });
    written.map_err(Error::io("write", path))?;
    sync_dir(disk, parent_of(path))
}

/// Durably moves a file or directory, also to another file system. If it is interrupted, `from` still exists or `to`
/// is complete. A file appears at `to` only once it is complete.
pub(crate) fn relocate(disk: &dyn Disk, from: &Path, to: &Path) -> Result<()> {
    make_dirs(disk, parent_of(to))?;
    match disk.rename(from, to) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => match disk.list(from) {
            Ok(names) => {
                make_dirs(disk, to)?;
                names.iter().try_for_each(|name| relocate(disk, &from.join(name), &to.join(name)))?;
                disk.remove_dir(from).map_err(Error::io("remove", from))?;
            }
            Err(_) => {
                let unfinished = parent_of(to).join("copy.tmp");
                copy(disk, from, &unfinished).map_err(Error::io("copy", from))?;
                disk.rename(&unfinished, to).map_err(Error::io("rename", &unfinished))?;
                sync_dir(disk, parent_of(to))?;
                disk.remove_file(from).map_err(Error::io("remove", from))?;
            }
        },
        renamed => {
            renamed.map_err(Error::io("rename", from))?;
            sync_dir(disk, parent_of(to))?;
        }
    }
    sync_dir(disk, parent_of(from))
}

/// Copies and syncs a file. Unreadable sectors become zeros.
fn copy(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let (source, target) = (disk.open(from, OpenMode::ReadOnly)?, disk.open(to, OpenMode::Create)?);
    let len = source.len()?;
    target.set_len(0)?;
    let (mut chunk, zeros) = (vec![0; COPY_BYTES], vec![0; COPY_BYTES]);
    for offset in (0..len).step_by(COPY_BYTES) {
        let chunk = &mut chunk[..(len - offset).min(COPY_BYTES as u64) as usize];
        if source.read_at(chunk, offset).is_err() {
            for (sector, at) in chunk.chunks_mut(512).zip((offset..).step_by(512)) {
                if source.read_at(sector, at).is_err() {
                    sector.fill(0);
                }
            }
        }
        if chunk != &zeros[..chunk.len()] {
            target.write_at(chunk, offset)?;
        }
    }
    target.set_len(len)?;
    target.sync_data()
}
