//! Sectors whose content on the device differs from the page cache.
//!
//! A file of the in-memory disk has one content, which plays the page cache. Only reads with
//! [`OpenMode::Uncached`] see the differences that are kept here. A write to a sector ends its difference.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;

use super::tree::InodeId;
use super::{FaultError, MemDisk, SECTOR_BYTES, State};
use crate::OpenMode;

/// The differing sectors, by file and sector number.
pub(super) type Device = BTreeMap<(InodeId, u64), Sector>;

pub(super) enum Sector {
    Holds(Vec<u8>),
    /// Ordinary reads fail too, once the sector has left the page cache. Reads through a mapping never fail.
    Unreadable {
        is_cached: bool,
    },
}

impl MemDisk {
    /// Changes bytes on the device, and leaves the page cache as it is.
    pub fn damage_device(&self, path: &Path, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.lock();
        let inode = state.tree.get(path)?;
        for (at, byte) in (offset..).zip(bytes) {
            if let Sector::Holds(stored) = state.stored_sector(inode, at / SECTOR_BYTES)? {
                stored[(at % SECTOR_BYTES) as usize] = *byte;
            }
        }
        Ok(())
    }

    /// Changes bytes in the page cache, and leaves the device as it is.
    pub fn damage_cache(&self, path: &Path, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.lock();
        let inode = state.tree.get(path)?;
        for sector in sectors(offset..offset + bytes.len() as u64) {
            state.stored_sector(inode, sector)?;
        }
        state.tree.content_mut(inode).write_at(bytes, offset)
    }

    /// Makes the device fail every read of the sector that holds `offset`.
    pub fn make_unreadable(&self, path: &Path, offset: u64) -> io::Result<()> {
        let mut state = self.lock();
        let inode = state.tree.get(path)?;
        state.device.insert((inode, offset / SECTOR_BYTES), Sector::Unreadable { is_cached: true });
        Ok(())
    }
}

impl State {
    fn stored_sector(&mut self, inode: InodeId, sector: u64) -> io::Result<&mut Sector> {
        let mut cached = vec![0; SECTOR_BYTES as usize];
        self.tree.content(inode).read_at(&mut cached, sector * SECTOR_BYTES)?;
        Ok(self.device.entry((inode, sector)).or_insert(Sector::Holds(cached)))
    }

    /// Completes a read at `offset`: replaces the cached bytes in `buf` if `mode` bypasses the cache, and fails if
    /// the read needs an unreadable sector.
    pub(super) fn read_device(
        &self,
        inode: InodeId,
        mode: OpenMode,
        buf: &mut [u8],
        offset: u64,
    ) -> io::Result<()> {
        let Range { start, end } = sectors(offset..offset + buf.len() as u64);
        for ((_, sector), stored) in self.device.range((inode, start)..(inode, end)) {
            let stored = match stored {
                Sector::Holds(_) | Sector::Unreadable { is_cached: true } if mode != OpenMode::Uncached => {
                    continue;
                }
                Sector::Holds(stored) => stored,
                Sector::Unreadable { .. } => return Err(FaultError::Eio.to_io()),
            };
            for (at, byte) in (sector * SECTOR_BYTES..).zip(stored) {
                if let Some(place) = at.checked_sub(offset).and_then(|at| buf.get_mut(at as usize)) {
                    *place = *byte;
                }
            }
        }
        Ok(())
    }

    /// Notes that the device now holds the cached content of `bytes`.
    pub(super) fn write_back(&mut self, inode: InodeId, bytes: Range<u64>) {
        let written = sectors(bytes);
        self.device.retain(|(file, sector), _| *file != inode || !written.contains(sector));
    }

    /// Drops `bytes` from the page cache, and loads their readable sectors from the device.
    pub(super) fn reload(&mut self, inode: InodeId, bytes: Range<u64>) -> io::Result<()> {
        let Range { start, end } = sectors(bytes);
        let content = self.tree.content_mut(inode);
        for ((_, sector), stored) in self.device.range_mut((inode, start)..(inode, end)) {
            let offset = content.len().min(sector * SECTOR_BYTES);
            match stored {
                Sector::Holds(bytes) => {
                    content
                        .write_at(&bytes[..(content.len() - offset).min(SECTOR_BYTES) as usize], offset)?;
                }
                Sector::Unreadable { is_cached } => *is_cached = false,
            }
        }
        Ok(())
    }
}

fn sectors(bytes: Range<u64>) -> Range<u64> {
    if bytes.is_empty() { 0..0 } else { bytes.start / SECTOR_BYTES..bytes.end.div_ceil(SECTOR_BYTES) }
}
