//! Finds and overwrites the structures in a member's files. The formats are parsed here, so that a bug in the
//! product's parsers cannot hide damage from a test.

use std::fs;
use std::io::Read;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::failure::{During, Outcome, fail};

pub const SECTOR_BYTES: usize = 512;
/// Only this much of a file is read. Log segments are preallocated, and tests fill a small part of them.
const READ_BYTES_MAX: u64 = 8 << 20;
/// The size of a page's header, and of each element after it.
const ELEMENT_BYTES: usize = 16;

/// A copy of a database file or a log segment. Its methods panic if the copy is damaged.
pub struct Image {
    pub path: PathBuf,
    pub bytes: Vec<u8>,
}

impl Image {
    pub fn read(path: PathBuf) -> Outcome<Image> {
        let mut bytes = Vec::new();
        fs::File::open(&path).during(path.display())?.take(READ_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(Image { path, bytes })
    }

    pub fn database(data_dir: &Path) -> Outcome<Image> {
        Image::read(data_dir.join("member/snap/db"))
    }

    /// Reads the newest segment in `wal_dir`.
    pub fn log(wal_dir: &Path) -> Outcome<Image> {
        let paths = fs::read_dir(wal_dir).during(wal_dir.display())?.flatten().map(|entry| entry.path());
        match paths.filter(|path| path.is_file() && path.extension().is_some_and(|it| it == "wal")).max() {
            Some(path) => Image::read(path),
            None => fail(format!("{} holds no segment", wal_dir.display())),
        }
    }

    /// Returns the little-endian number in the `len` bytes at `at`.
    pub fn number(&self, at: usize, len: usize) -> usize {
        self.bytes[at..at + len].iter().rev().fold(0, |sum, byte| sum << 8 | usize::from(*byte))
    }

    /// Writes to the file, and leaves this copy unchanged.
    pub fn overwrite(&self, at: usize, bytes: &[u8]) -> Outcome {
        Ok(fs::File::options().write(true).open(&self.path)?.write_all_at(bytes, at as u64)?)
    }

    pub fn truncate(&self, len: usize) -> Outcome {
        Ok(fs::File::options().write(true).open(&self.path)?.set_len(len as u64)?)
    }
}

/// The database file.
impl Image {
    pub fn page_size(&self) -> usize {
        self.number(24, 4)
    }

    /// Returns the field at `at` of the newer meta page.
    pub fn meta(&self, at: usize) -> usize {
        let second = self.page_size();
        self.number(at + if self.number(64, 8) > self.number(second + 64, 8) { 0 } else { second }, 8)
    }

    /// Returns the offsets of the elements of a page.
    pub fn elements(&self, page: usize) -> Vec<usize> {
        let start = page * self.page_size();
        (1..=self.number(start + 10, 2)).map(|index| start + ELEMENT_BYTES * index).collect()
    }

    /// Returns the root page of a bucket. Fails if the bucket is so small that it has no page of its own.
    pub fn root_of(&self, bucket: &str) -> Outcome<usize> {
        let leaves = self.tree(self.meta(32)).into_iter().filter(|page| !self.is_branch(*page));
        let names = leaves.flat_map(|page| self.elements(page)).map(|at| self.key(at));
        let mut roots = names.filter(|name| self.bytes[name.clone()] == *bucket.as_bytes());
        match roots.next().map(|name| self.number(name.end, 8)) {
            Some(0) | None => fail(format!("{} has no page of the bucket {bucket:?}", self.path.display())),
            Some(root) => Ok(root),
        }
    }

    /// Returns all branch and leaf pages that are in use.
    pub fn pages_in_use(&self) -> Vec<usize> {
        let top = self.tree(self.meta(32));
        let buckets = top.iter().filter(|page| !self.is_branch(**page)).flat_map(|page| self.elements(*page));
        let roots = buckets.map(|at| self.number(self.key(at).end, 8)).filter(|root| *root != 0);
        roots.flat_map(|root| self.tree(root)).chain(top.iter().copied()).collect()
    }

    /// Returns `root` and the pages below it, without those of nested buckets.
    pub fn tree(&self, root: usize) -> Vec<usize> {
        let children = self.elements(root).into_iter().filter(|_| self.is_branch(root));
        std::iter::once(root).chain(children.flat_map(|at| self.tree(self.number(at + 8, 8)))).collect()
    }

    /// Returns the offsets from the start of a page to the end of its last key or value.
    pub fn used_bytes(&self, page: usize) -> Range<usize> {
        let start = page * self.page_size();
        let end = self.elements(page).last().map(|&at| match self.is_branch(page) {
            true => at + self.number(at, 4) + self.number(at + 4, 4),
            false => self.key(at).end + self.number(at + 12, 4),
        });
        start..end.unwrap_or(start + ELEMENT_BYTES)
    }

    fn is_branch(&self, page: usize) -> bool {
        self.number(page * self.page_size() + 8, 2) == 1
    }

    /// Returns the offsets of the key of the leaf element at `at`.
    fn key(&self, at: usize) -> Range<usize> {
        let start = at + self.number(at + 4, 4);
        start..start + self.number(at + 8, 4)
    }
}

/// A log segment.
impl Image {
    /// Returns the offsets of the log's records, followed by the log's end.
    pub fn records(&self) -> Vec<usize> {
        let next = |&at: &usize| {
            let len = (at + 8 <= self.bytes.len()).then(|| self.number(at, 7)).filter(|len| *len > 0)?;
            Some((at + 8 + len).next_multiple_of(8))
        };
        std::iter::successors(Some(0), next).collect()
    }

    pub fn log_end(&self) -> usize {
        self.records().last().copied().unwrap_or_default()
    }
}
