//! Reads what is left of a damaged file, for salvage. The file may be cut short, or lack valid meta pages.
//!
//! Only top-level buckets are read, as etcd has no others.

mod loose;
mod walk;

pub use loose::LooseLeaf;
pub use walk::{RawRecord, Reached, Seen, Trust};

use std::sync::Arc;

use disk::{File, LockKind};

use crate::db::{self, Db, Options};
use crate::error::{Error, Result};
use crate::meta::{Meta, PAGE_SIZE_MAX, PAGE_SIZE_MIN};
use crate::page::{BRANCH_FLAG, FREELIST_FLAG, LEAF_FLAG, PAGE_HEADER_SIZE, read_u16, read_u64};
use crate::page_reader::PageReader;
use crate::seal::Seal;

/// The number of places that are probed for each possible page size.
const PROBES: u64 = 2048;

/// A database file that is read without a mapping and without trusting any part of it.
pub struct RawFile {
    file: Arc<dyn File>,
    size_bytes: u64,
    page_size: u32,
    commits: Vec<Commit>,
}

/// The state that a valid meta page describes. Its other pages may be damaged or missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Commit {
    page: u64,
    meta: Meta,
}

impl Commit {
    /// Returns the id of the meta page, 0 or 1.
    pub fn meta_page(&self) -> u64 {
        self.page
    }

    pub fn txid(&self) -> u64 {
        self.meta.txid
    }

    /// Returns the size that the file needs for this commit.
    pub fn size_bytes(&self) -> u64 {
        self.meta.high_water.saturating_mul(self.meta.page_size.into())
    }

    /// See [`crate::ReadTx::is_signed`].
    pub fn is_signed(&self) -> bool {
        self.meta.is_signed
    }

    /// Returns the seal, or `None` if there is none or if it is damaged.
    pub fn seal(&self) -> Option<Seal> {
        self.meta.seal
    }

    pub fn is_seal_damaged(&self) -> bool {
        self.meta.is_seal_damaged
    }
}

impl RawFile {
    /// Takes a shared lock and reads the meta pages. No damage makes this fail.
    pub fn open(file: Arc<dyn File>) -> Result<RawFile> {
        db::lock(file.as_ref(), LockKind::Shared)?;
        let size_bytes = file.len().map_err(Error::io("size of the database file"))?;
        let metas = Meta::newest_first(|offset| match Meta::read(file.as_ref(), offset) {
            Err(Error::Io { .. }) => Ok(None),
            other => other,
        })?;
        let commits: Vec<_> = metas.into_iter().map(|(page, meta)| Commit { page, meta }).collect();
        let page_size = match commits.first() {
            Some(commit) => commit.meta.page_size,
            None => guess_page_size(file.as_ref(), size_bytes),
        };
        Ok(RawFile { file, size_bytes, page_size, commits })
    }

    /// Returns the commits of the valid meta pages, newest first.
    pub fn commits(&self) -> &[Commit] {
        &self.commits
    }

    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    pub fn page_size(&self) -> u32 {
        self.page_size
    }

    fn page_count(&self) -> u64 {
        self.size_bytes / u64::from(self.page_size)
    }

    fn with_reader<T>(&self, work: impl FnOnce(PageReader<'_, '_>) -> T) -> T {
        let mut read = |buf: &mut [u8], offset| self.file.read_at(buf, offset);
        work(PageReader::new(&mut read, self.page_size, self.page_count()))
    }

    /// Opens the database at `commit`, for reading only. Fails if the file is too short for that commit.
    pub fn open_db(&self, commit: &Commit, options: Options) -> Result<Db> {
        commit.meta.validate(commit.page, self.size_bytes)?;
        Db::open_at(self.file.clone(), self.size_bytes, commit.meta, Options { read_only: true, ..options })
    }

    /// Overwrites the other meta page, so that every later opening selects `commit`. This gives up a newer commit for
    /// good, so verify `commit` first. The file must be open for writing.
    pub fn fall_back_to(&mut self, commit: &Commit) -> Result<()> {
        commit.meta.validate(commit.page, self.size_bytes)?;
        let twin = Commit {
            page: 1 - commit.page,
            meta: Meta { txid: commit.txid().saturating_sub(1), ..commit.meta },
        };
        self.write_page(twin.page, &twin.meta.encode(twin.page))?;
        self.commits = vec![*commit, twin];
        Ok(())
    }

    /// Writes and syncs the bytes of [`Seen::Corrected`] in the place of page `id`. The file must be open for writing.
    pub fn write_page(&self, id: u64, bytes: &[u8]) -> Result<()> {
        assert_eq!(read_u64(bytes, 0), id, "the bytes are those of another page");
        db::lock(self.file.as_ref(), LockKind::Exclusive)?;
        self.file.write_at(bytes, id * u64::from(self.page_size)).map_err(Error::io("write a page again"))?;
        self.file.sync_data().map_err(Error::io("sync the database file"))
    }
}

/// Returns whether `bytes` begin with the header of a leaf, branch or freelist that belongs at page `id`.
fn is_header_of(id: u64, bytes: &[u8]) -> bool {
    read_u64(bytes, 0) == id && matches!(read_u16(bytes, 8), BRANCH_FLAG | LEAF_FLAG | FREELIST_FLAG)
}

/// Returns the page size with which most probed pages hold their own id, or the usual one if none does.
fn guess_page_size(file: &dyn File, size_bytes: u64) -> u32 {
    let hits = |page_size: &u32| {
        let count = size_bytes / u64::from(*page_size);
        let probes = (2..count).step_by((count / PROBES) as usize | 1);
        let is_hit = |id: &u64| {
            let mut header = [0; PAGE_HEADER_SIZE];
            file.read_at(&mut header, id * u64::from(*page_size)).is_ok() && is_header_of(*id, &header)
        };
        probes.filter(is_hit).count()
    };
    let sizes = (PAGE_SIZE_MIN.ilog2()..=PAGE_SIZE_MAX.ilog2()).map(|shift| 1 << shift);
    // The last of several maxima wins.
    let usual = Options::default().page_size;
    sizes.chain([usual]).max_by_key(hits).unwrap_or(usual)
}
