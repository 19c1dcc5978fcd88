//! Reads the database file without a mapping if the last run has ended on an unreadable page.
//!
//! Through the mapping, the start would meet that page again and end in the same signal. With ordinary reads it gets
//! an error, which lets the damage be repaired. The file `member/unreadable-page` holds the page's offset, and stays
//! until a start has read every page in use.

use std::io;
use std::path::PathBuf;

use bolt::{RawFile, Seen};
use disk::{Disk, File, OpenMode};

use super::{Dir, Result};
use crate::config::Config;

impl Config {
    fn unreadable_page_mark(&self) -> PathBuf {
        self.member_dir().join("unreadable-page")
    }

    /// Makes the next start check the database file first. `offset` is the position of the page that could not be read.
    pub fn mark_unreadable_page(&self, disk: &dyn Disk, offset: u64) -> io::Result<()> {
        // The mark is not synced, because the disk may hang. If a power cut loses it, the next signal writes it again.
        disk.open(&self.unreadable_page_mark(), OpenMode::Create)?.write_at(&offset.to_le_bytes(), 0)
    }
}

impl Dir<'_> {
    /// Returns whether a read through a mapping of the database file may end the process.
    pub(super) fn has_unreadable_page(&self) -> bool {
        self.exists(&self.config.unreadable_page_mark()).unwrap_or(false)
    }

    /// Fails with the first page that is unreadable or bad, if the directory has the mark.
    pub(super) fn scrub_after_unreadable_page(&self) -> Result<()> {
        if !self.has_unreadable_page() {
            return Ok(());
        }
        let path = self.config.unreadable_page_mark();
        let mut offset = [0; 8];
        // A mark without an offset names the first meta page, which is read anyway.
        self.disk.open(&path, OpenMode::ReadOnly).and_then(|mark| mark.read_at(&mut offset, 0)).ok();
        tracing::warn!(path = %self.db_path.display(), "reading the whole database file, because a page could not be read");
        // The rest of the start reports a file that is missing or cannot be opened, and waits for one that is locked.
        let Ok(file) = self.disk.open(&self.db_path, OpenMode::ReadOnly) else { return Ok(()) };
        let Ok(raw) = RawFile::open(file.clone()) else { return Ok(()) };
        if let Some(damage) = first_damage(&raw, file.as_ref(), u64::from_le_bytes(offset)) {
            return Err(self.file_error(damage));
        }
        if let Err(error) = self.disk.remove_file(&path) {
            tracing::warn!(%error, path = %path.display(), "failed to remove the mark of an unreadable page");
        }
        Ok(())
    }
}

fn first_damage(raw: &RawFile, file: &dyn File, marked_offset: u64) -> Option<bolt::Error> {
    let unreadable = |page| bolt::Error::Corrupt { page, what: "the disk cannot read the page" };
    // The marked page may hold the list of free pages, which the walk does not visit.
    if marked_offset < raw.size_bytes()
        && file.read_at(&mut vec![0; raw.page_size() as usize], marked_offset).is_err()
    {
        return Some(unreadable(marked_offset / u64::from(raw.page_size())));
    }
    let mut first = None;
    raw.walk(raw.commits().first()?, &mut |seen| {
        if let Seen::Bad(page) | Seen::Corrected { page, .. } = seen {
            first.get_or_insert_with(|| match page.error {
                bolt::Error::Io { .. } => unreadable(page.id),
                _ => page.error.clone(),
            });
        }
    });
    first
}
