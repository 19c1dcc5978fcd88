//! Detects whether a log exists and whether it can safely be discarded.
//!
//! A power cut during a member's first start may leave an *unborn* log: one from which nothing was ever
//! acknowledged. etcd then cannot start; we discard the log and bootstrap again. A log is unborn only if all
//! of these hold:
//!
//! 1. It has no complete state record. Every vote, acknowledgement and client response needs a term of at
//!    least 1, and the write that carries the first term ends with a state record. Entries alone do not
//!    count.
//! 2. It has no snapshot record above index 0, which would mean that a leader's snapshot was installed.
//! 3. It consists of the first segment alone, without copies from a repair (`.broken`).
//! 4. Damage cannot hide records that were once durable: the readable part ends cleanly or torn, not corrupt,
//!    and all non-zero bytes after it fit into one first write ([`FIRST_WRITE_BYTES_MAX`]).
//!
//! The caller must also check the database file. A consistent index above 0 contradicts an unborn log and
//! must stop the member.

use std::path::{Path, PathBuf};

use disk::{Disk, OpenMode};
use raft::Index;

use crate::directory::sync_names;
use crate::error::{Context, Error};
use crate::name::{SegmentName, segments};
use crate::read::{decode_snapshot, for_each_record, open_to_read};
use crate::record::RecordKind;
use crate::segment_reader::is_zero_from;

/// Upper bound on the first write. Bootstrap configuration changes take about 300 bytes per member.
const FIRST_WRITE_BYTES_MAX: u64 = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// No directory, or no segment in it.
    Absent,
    /// Nothing was ever acknowledged from this log. Call [`discard_unborn`] and create a new one.
    Unborn,
    /// The log must be kept: it is either usable, or damaged and in need of an operator.
    Present,
}

/// Syncs the last segment and the directory, and drops that segment from the page cache. Call this before
/// reading the log: the previous process may have exited before its last sync, or that sync may have failed.
pub fn sync_and_drop_cache(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    if !disk.exists(dir).context("look for", dir)? {
        return Ok(());
    }
    if let Some(last) = segments(disk, dir)?.last() {
        let path = last.path_in(dir);
        let file = disk.open(&path, OpenMode::ReadWrite).context("open", &path)?;
        file.len().and_then(|len| file.sync_and_drop_cache(len)).context("sync", &path)?;
    }
    sync_names(disk, dir)
}

/// Classifies the log without changing or locking it. No other process may have it open.
pub fn probe(disk: &dyn Disk, dir: &Path) -> Result<Presence, Error> {
    if !disk.exists(dir).context("look for", dir)? {
        return Ok(Presence::Absent);
    }
    let names = disk.list(dir).context("list", dir)?;
    let shows_earlier_use =
        |name: &PathBuf| SegmentName::parse(name).is_none() && name.to_string_lossy().contains(".wal");
    if names.iter().any(shows_earlier_use) {
        return Ok(Presence::Present);
    }
    match segments(disk, dir)?[..] {
        [] => Ok(Presence::Absent),
        [SegmentName::FIRST] => probe_first(disk, dir),
        _ => Ok(Presence::Present),
    }
}

/// Removes the log if a fresh [`probe`] finds it unborn. Returns whether it was removed.
pub fn discard_unborn(disk: &dyn Disk, dir: &Path) -> Result<bool, Error> {
    if probe(disk, dir)? != Presence::Unborn {
        return Ok(false);
    }
    let first = SegmentName::FIRST.path_in(dir);
    disk.remove_file(&first).context("remove", &first)?;
    disk.sync_dir(dir).context("sync", dir)?;
    Ok(true)
}

fn probe_first(disk: &dyn Disk, dir: &Path) -> Result<Presence, Error> {
    let files = open_to_read(disk, dir, vec![SegmentName::FIRST])?;
    let mut promised = false;
    let read = for_each_record(dir, &files, |reader, _, kind, data| {
        promised |= match kind {
            RecordKind::State => true,
            RecordKind::Snapshot => decode_snapshot(reader, data)?.index > Index::ZERO,
            RecordKind::Entry | RecordKind::Metadata | RecordKind::Crc => false,
        };
        Ok(())
    });
    let end = match read {
        Ok(tail) => tail.offset,
        // `Wal::open` will report the damage.
        Err(Error::Corrupt { .. }) => return Ok(Presence::Present),
        Err(error) => return Err(error),
    };
    let (first, file) = &files[0];
    let behind = end.saturating_add(FIRST_WRITE_BYTES_MAX);
    if promised || !is_zero_from(&**file, &first.path_in(dir), behind)? {
        return Ok(Presence::Present);
    }
    Ok(Presence::Unborn)
}
