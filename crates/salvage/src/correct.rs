//! Corrects the damage that can be corrected without losing anything, so that a member can start.
//!
//! Each change is one atomic step, made after a copy of what it replaces is durable. A crash therefore leaves a
//! directory that the next start corrects in the same way. Nothing changes unless all damage can be corrected.
//!
//! | damage | correction |
//! |---|---|
//! | one flipped bit in a page or in a record of the log | the bit is flipped back |
//! | holes only in segments that the start does not need | those segments are set aside |
//! | the file is cut off, but only in free pages | it is extended |
//! | the newest commit is bad, the previous one is intact and has checksums | the file falls back to that commit |
//! | any other damage to the file | the file is set aside, and the start rebuilds it from a received snapshot or the log's first entry |
//!
//! The last two need a log that holds every entry from the older state to the last one that the file had applied.

use std::path::{Path, PathBuf};

use apply::Request;
use bolt::Commit;
use disk::{Disk, LockKind, OpenMode};
use raft::{EntryKind, Index};
use storage::Applied;
use wal::{SegmentName, SnapshotRecord};

use crate::choice::read_whole;
use crate::database::{Database, Root, STORAGE_VERSION_MAX, Tree, storage_version};
use crate::error::{Error, Result};
use crate::files::{self, Paths};
use crate::image::Image;
use crate::log::{FlippedBit, Log, RESTORED};
use crate::plan::lock_log;

/// The directory in `member/damaged` for the copies. A repair from the other members uses the names beside it.
const COPIES: &str = "salvaged";

/// What the database file needs.
enum Remedy {
    /// These pages are written again, and the file gets the size of the commit.
    Rewrite(Commit, Vec<(u64, Vec<u8>)>),
    FallBack(Commit),
    /// The start rebuilds the file from this source.
    SetAside(String),
}

/// Corrects the files of a member that is not running. Calls `on_change` with a sentence for each change, and returns
/// whether there was one.
pub fn correct(disk: &dyn Disk, paths: &Paths, on_change: &mut dyn FnMut(String)) -> Result<bool> {
    let _log_lock = lock_log(disk, paths)?;
    let log = Log::read(disk, &paths.wal_dir)?;
    if log.ids.is_none() {
        return Ok(false);
    }
    let mut database = match files::exists(disk, &paths.database())? {
        true => Some(Database::open(disk, &paths.database(), OpenMode::ReadWrite)?),
        false => None,
    };
    let case = Case { disk, paths, log: &log };
    let (remedy, start) = match &database {
        Some(database) => {
            database.file.try_lock(LockKind::Exclusive).map_err(Error::io("lock", &paths.database()))?;
            let Some((remedy, start)) = case.remedy(database)? else { return Ok(false) };
            (Some(remedy), start)
        }
        None => {
            let Some((_, start)) = case.other_source(log.end)? else { return Ok(false) };
            (None, start)
        }
    };
    let Some(unneeded) = case.damaged_segments(start) else { return Ok(false) };

    let mut has_changed = false;
    let mut note = |change: String| {
        has_changed = true;
        on_change(change);
    };
    for bit in &log.flipped_bits {
        case.flip_back(bit)?;
        note(format!("corrected a flipped bit in byte {} of the log segment {}", bit.offset, bit.segment));
    }
    for segment in unneeded {
        files::relocate(disk, &segment.path_in(&paths.wal_dir), &segment.path_in(&case.copies()))?;
        note(format!("set aside the log segment {segment}, which the database file covers"));
    }
    if let (Some(database), Some(remedy)) = (&mut database, remedy) {
        case.apply(database, remedy, &mut note)?;
    }
    Ok(has_changed)
}

struct Case<'a> {
    disk: &'a dyn Disk,
    paths: &'a Paths,
    log: &'a Log,
}

impl Case<'_> {
    fn copies(&self) -> PathBuf {
        self.paths.member_dir().join(wal::DAMAGED_DIR).join(COPIES)
    }

    /// Returns the remedy, and the index of the snapshot record from which the member will then read the log.
    fn remedy(&self, database: &Database) -> Result<Option<(Remedy, Index)>> {
        let read = |commit: &Commit| database.read(Root::Commit(*commit), String::new(), &|_| {});
        let commits = database.raw.commits();
        let sealed = commits.iter().filter_map(|commit| Some(Index(commit.seal()?.position.applied_index)));
        let mut needed = sealed.max().unwrap_or_default().max(self.log.end);
        let newest = commits.first().map(read);
        match newest.as_ref().and_then(|tree| tree.image.as_ref()) {
            Some(image) if storage_version(image).is_some_and(|it| it > STORAGE_VERSION_MAX) => {
                return Ok(None);
            }
            Some(image)
                if self.log.term_at(image.applied().index).is_some_and(|it| it < image.applied().term) =>
            {
                return Ok(None);
            }
            Some(image) => needed = needed.max(image.applied().index),
            None => {
                needed = needed.max(database.loose_roots(None).first().map_or(Index::ZERO, |root| root.0))
            }
        }
        if let (Some(Tree { image: Some(image), corrected, .. }), Some(commit)) = (newest, commits.first())
            && image.is_whole()
            && !commit.is_seal_damaged()
        {
            // The start may have failed for another reason, for which the file must not be given up.
            let start = self.start_for(&image, needed);
            return Ok(start.map(|start| (Remedy::Rewrite(*commit, corrected), start)));
        }
        let is_usable =
            |commit: &&Commit| commit.seal().is_some() && commit.size_bytes() <= database.raw.size_bytes();
        if let Some(previous) = commits.get(1).filter(is_usable) {
            let tree = read(previous);
            let image = tree.image.filter(|image| image.is_whole() && tree.corrected.is_empty());
            if let Some(start) = image.and_then(|image| self.start_for(&image, needed)) {
                return Ok(Some((Remedy::FallBack(*previous), start)));
            }
        }
        Ok(self.other_source(needed)?.map(|(source, start)| (Remedy::SetAside(source), start)))
    }

    /// Returns the index of the snapshot record that a start from `image` uses, if the log leads from there to `needed`.
    fn start_for(&self, image: &Image, needed: Index) -> Option<Index> {
        let usable = self.log.snapshots.iter().filter(|record| record.index <= image.applied().index);
        usable
            .max_by_key(|record| record.index)
            .filter(|record| self.leads_to(record, needed))
            .map(|it| it.index)
    }

    /// Returns what a start without the database file builds it from, and the index of that snapshot record.
    fn other_source(&self, needed: Index) -> Result<Option<(String, Index)>> {
        let mut records: Vec<&SnapshotRecord> = self.log.snapshots.iter().collect();
        records.sort_by_key(|record| record.index);
        for record in records.into_iter().rev() {
            let received = storage::received_snapshot(&self.paths.snap_dir(), record.index);
            let source = match record.index {
                Index::ZERO => "the log's first entry".to_owned(),
                _ if files::exists(self.disk, &received)? => {
                    if read_whole(self.disk, &received, String::new(), &|_, _, _| {})?.is_none() {
                        break;
                    }
                    format!("the received snapshot {}", received.display())
                }
                _ if record.term == RESTORED => break,
                _ => continue,
            };
            let requests =
                self.log.after(record.index).iter().filter(|entry| entry.kind == EntryKind::Normal);
            let is_appliable = requests
                .into_iter()
                .all(|entry| entry.data.is_empty() || Request::decode(entry.data.clone()).is_ok());
            return Ok((is_appliable && self.leads_to(record, needed)).then_some((source, record.index)));
        }
        Ok(None)
    }

    fn leads_to(&self, record: &SnapshotRecord, needed: Index) -> bool {
        let has_segment = self.log.segments.first().is_some_and(|first| first.first_index <= record.index);
        let is_before_restore = |other: &SnapshotRecord| other.term == RESTORED && other.index > record.index;
        has_segment
            && !self.log.snapshots.iter().any(is_before_restore)
            && self.log.reach(Applied { index: record.index, term: record.term }) >= needed
    }

    /// Returns the segments up to the last one with a hole, or `None` if a start from `start` needs that segment.
    fn damaged_segments(&self, start: Index) -> Option<Vec<SegmentName>> {
        let segments = &self.log.segments;
        let first_needed = segments.iter().rfind(|segment| segment.first_index <= start)?;
        // The start itself judges a torn write.
        let last_damaged = self.log.holes.iter().filter(|hole| !hole.is_tail).map(|hole| hole.segment).max();
        if last_damaged.is_some_and(|last| last >= *first_needed) {
            return None;
        }
        Some(segments.iter().copied().filter(|segment| Some(*segment) <= last_damaged).collect())
    }

    fn flip_back(&self, bit: &FlippedBit) -> Result<()> {
        const SECTOR_BYTES: u64 = 512;
        let path = bit.segment.path_in(&self.paths.wal_dir);
        let start = bit.offset / SECTOR_BYTES * SECTOR_BYTES;
        self.keep_copy(&path, start, SECTOR_BYTES as usize)?;
        let written = self.disk.open(&path, OpenMode::ReadWrite).and_then(|file| {
            file.write_at(&[bit.byte], bit.offset)?;
            file.sync_data()
        });
        written.map_err(Error::io("write", &path))
    }

    /// Saves the bytes of a file from `offset` on as `NAME.OFFSET`.
    fn keep_copy(&self, path: &Path, offset: u64, len: usize) -> Result<()> {
        let mut bytes = vec![0; len];
        let read = self.disk.open(path, OpenMode::ReadOnly).and_then(|file| file.read_at(&mut bytes, offset));
        bytes.truncate(read.map_err(Error::io("read", path))?);
        let name = format!("{}.{offset}", path.file_name().unwrap_or_default().display());
        files::write(self.disk, &self.copies().join(name), &bytes)
    }

    fn apply(&self, database: &mut Database, remedy: Remedy, note: &mut dyn FnMut(String)) -> Result<()> {
        let (path, page_bytes) = (self.paths.database(), u64::from(database.raw.page_size()));
        match remedy {
            Remedy::Rewrite(commit, pages) => {
                for (page, bytes) in pages {
                    self.keep_copy(&path, page * page_bytes, bytes.len())?;
                    database.raw.write_page(page, &bytes)?;
                    note(format!("corrected a flipped bit in page {page} of the database file"));
                }
                if commit.size_bytes() > database.raw.size_bytes() {
                    let extended =
                        database.file.set_len(commit.size_bytes()).and_then(|()| database.file.sync_data());
                    extended.map_err(Error::io("extend", &path))?;
                    note("extended the database file, which had lost only free pages".to_owned());
                }
            }
            Remedy::FallBack(previous) => {
                self.keep_copy(&path, (1 - previous.meta_page()) * page_bytes, page_bytes as usize)?;
                database.raw.fall_back_to(&previous)?;
                note(
                    "gave up the damaged last commit of the database file; the log has its entries"
                        .to_owned(),
                );
            }
            Remedy::SetAside(source) => {
                files::relocate(self.disk, &path, &self.copies().join("db"))?;
                note(format!("set the damaged database file aside, to rebuild it from {source}"));
            }
        }
        Ok(())
    }
}
