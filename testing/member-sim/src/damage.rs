//! Damage to a member's files, and the one kind of it that no member can notice.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::mem::SECTOR_BYTES;
use disk::{Disk, MemDisk, OpenMode};
use raft::{EntryId, HardState, Index};
use server::Config;
use support::random::Rng;

use crate::member::{LOG, Slot};

const SECTOR: usize = SECTOR_BYTES as usize;
/// The unit in which a disk drops writes.
const BLOCK: usize = 4096;
/// A dropped write is one of this many latest disk operations.
const DROPPED_OPS_MAX: usize = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    Database,
    Log,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    FlippedBit,
    ZeroedSector,
    DroppedWrite,
    Truncation,
    MissingFile,
}

impl Kind {
    pub const ALL: [Kind; 5] =
        [Kind::FlippedBit, Kind::ZeroedSector, Kind::DroppedWrite, Kind::Truncation, Kind::MissingFile];
}

/// One change to a member's files.
#[derive(Debug)]
pub enum Damage {
    Overwrite { path: PathBuf, offset: usize, bytes: Vec<u8> },
    Truncate { path: PathBuf, len: usize },
    Remove(Vec<PathBuf>),
}

impl Damage {
    /// Draws damage to the content of a file. `older` is an earlier state of the slot's disk ([`older_disk`]). Returns
    /// `None` if there is nothing to damage.
    pub fn draw(kind: Kind, target: Target, slot: &Slot, older: &MemDisk, rng: &mut Rng) -> Option<Damage> {
        let files = match target {
            Target::Database => vec![database(&slot.config)],
            Target::Log => segments(&slot.disk, &slot.config),
        };
        let path = rng.choose(&files)?.clone();
        let content = slot.disk.read(&path).ok()?;
        let used =
            content.chunks(SECTOR).enumerate().filter(|(_, sector)| sector.iter().any(|byte| *byte != 0));
        let (number, sector) = *rng.choose(&used.collect::<Vec<_>>())?;
        let (start, within) = (number * SECTOR, rng.index(sector.len()));
        Some(match kind {
            Kind::FlippedBit => Damage::Overwrite {
                path,
                offset: start + within,
                bytes: vec![sector[within] ^ 1 << rng.index(8)],
            },
            Kind::ZeroedSector => Damage::Overwrite { path, offset: start, bytes: vec![0; sector.len()] },
            Kind::DroppedWrite => {
                let mut before = older.read(&path).unwrap_or_default();
                before.resize(content.len(), 0);
                let blocks = before.chunks(BLOCK).zip(content.chunks(BLOCK)).enumerate();
                let changed: Vec<_> = blocks.filter(|(_, (old, new))| old != new).collect();
                let (number, (old, _)) = rng.choose(&changed)?;
                Damage::Overwrite { path, offset: number * BLOCK, bytes: old.to_vec() }
            }
            Kind::Truncation => Damage::Truncate { path, len: rng.pick(&[0, start, start + within]) },
            Kind::MissingFile => Damage::Remove(if rng.chance(500) { vec![path] } else { files }),
        })
    }

    /// Makes the change durably.
    pub fn apply(&self, disk: &MemDisk) {
        let open = |path| disk.open(path, OpenMode::ReadWrite);
        let applied = match self {
            Damage::Overwrite { path, offset, bytes } => open(path)
                .and_then(|file| file.write_at(bytes, *offset as u64).and_then(|()| file.sync_data())),
            Damage::Truncate { path, len } => {
                open(path).and_then(|file| file.set_len(*len as u64).and_then(|()| file.sync_data()))
            }
            Damage::Remove(paths) => paths.iter().try_for_each(|path| remove(disk, path)),
        };
        applied.expect("the file exists, and no disk fault is armed");
    }

    /// Returns whether this damage to the log would look like a write that a power cut has torn: the log still opens,
    /// and still reaches the database file. Its member would then vote with what it has forgotten, which is a known
    /// limit (`docs/damage.md`).
    pub fn passes_for_torn_write(&self, slot: &Slot) -> bool {
        let (copy, config) = (slot.image(|_| true), &slot.config);
        let last_segment = segments(&copy, config).pop();
        let is_at_end = |path: &PathBuf| Some(path) == last_segment.as_ref();
        let touches_end = match self {
            Damage::Overwrite { path, .. } | Damage::Truncate { path, .. } => is_at_end(path),
            Damage::Remove(paths) => paths.iter().any(is_at_end),
        };
        let before = end_of_log(&copy, config);
        self.apply(&copy);
        end_of_log(&copy, config).is_some_and(|after| {
            (touches_end || Some(after) != before) && after.1 >= applied(&slot.image(|_| false), config)
        })
    }
}

/// Returns the slot's disk as it was some operations ago.
pub fn older_disk(slot: &Slot, rng: &mut Rng) -> MemDisk {
    slot.image_at(slot.disk.op_count().saturating_sub(1 + rng.index(DROPPED_OPS_MAX)), |_| true)
}

pub fn database(config: &Config) -> PathBuf {
    config.snap_dir().join("db")
}

/// Returns the segments of the log, oldest first.
pub fn segments(disk: &MemDisk, config: &Config) -> Vec<PathBuf> {
    let names = disk.list(&config.wal_dir()).unwrap_or_default();
    let is_segment = |name: &&PathBuf| {
        name.extension().is_some_and(|end| end == "wal") && name.as_os_str() != wal::REPAIR_MARKER
    };
    names.iter().filter(is_segment).map(|name| config.wal_dir().join(name)).collect()
}

/// Removes a file durably.
pub fn remove(disk: &MemDisk, path: &Path) -> std::io::Result<()> {
    disk.remove_file(path)?;
    disk.sync_dir(disk::parent_of(path))
}

/// Returns the hard state and the last index of the log, or `None` if the log does not open.
fn end_of_log(disk: &MemDisk, config: &Config) -> Option<(HardState, Index)> {
    let snapshots = wal::valid_snapshots(disk, &config.wal_dir()).ok()?;
    let newest = snapshots.iter().max_by_key(|record| record.index);
    let from = newest.map_or(EntryId::default(), |record| EntryId::new(record.term, record.index));
    let (_, log) = wal::Recovery::begin(Arc::new(disk.clone()), &config.wal_dir(), from, LOG).ok()?;
    Some((log.hard_state, log.entries.last().map_or(from.index, |entry| entry.index)))
}

/// Returns the applied index of the database file, or zero if the file does not open.
fn applied(disk: &MemDisk, config: &Config) -> Index {
    let read = || {
        let file = disk.open(&database(config), OpenMode::ReadOnly).ok()?;
        let db = bolt::Db::open(file, bolt::Options { read_only: true, ..bolt::Options::default() }).ok()?;
        storage::applied(&db.begin_read()).ok()
    };
    read().map_or(Index::ZERO, |applied| applied.index)
}
