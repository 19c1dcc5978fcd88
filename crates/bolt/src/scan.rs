//! Long walks over a bucket in key order, with read-ahead.

use crate::error::{Error, Result};
use crate::page::{DEPTH_MAX, Kind, Page, PageRef, Pages};
use crate::read::{Bucket, Entry};
use crate::read_ahead::{ReadAhead, byte_ranges};

/// Lists the ids of a bucket's leaves in key order, and reads only branch pages for that. All leaves of a tree are
/// equally deep.
#[derive(Clone)]
pub(crate) struct LeafIds<'tx> {
    pages: &'tx Pages,
    /// Branches from the root down, each with the index of its next child.
    path: Vec<(Page<'tx>, usize)>,
    /// Number of branch levels.
    pub depth: usize,
    /// Number of references followed. It exceeds the number of pages only in a corrupt tree.
    followed: u64,
    /// The parent of the branch pages that were requested last.
    prefetched_parent: u64,
}

impl<'tx> LeafIds<'tx> {
    /// Returns the leaf that covers `key`, and the list of the leaves after it.
    pub fn seek(bucket: &Bucket<'tx>, key: &[u8]) -> Result<(Page<'tx>, LeafIds<'tx>)> {
        let pages = bucket.tx.pages();
        let mut path = Vec::new();
        let mut page = bucket.root_page()?;
        while page.kind == Kind::Branch {
            if path.len() >= DEPTH_MAX {
                return Err(page.corrupt("tree too deep"));
            }
            let index = first_index(&page, key)?;
            path.push((page, index + 1));
            page = pages.page(page.child(index))?;
        }
        let depth = path.len();
        Ok((page, LeafIds { pages, path, depth, followed: depth as u64, prefetched_parent: 0 }))
    }

    fn try_next(&mut self) -> Result<Option<PageRef>> {
        while let Some((page, index)) = self.path.last_mut() {
            if *index == page.count {
                self.path.pop();
                continue;
            }
            let (parent, at) = (*page, *index);
            let child = parent.child(at);
            *index += 1;
            self.followed += 1;
            if self.followed > self.pages.high_water {
                return Err(referenced_twice(child.id));
            }
            if self.path.len() == self.depth {
                return Ok(Some(child));
            }
            if std::mem::replace(&mut self.prefetched_parent, parent.id) != parent.id {
                prefetch(self.pages, (at..parent.count).map(|index| parent.child(index).id).collect());
            }
            let branch = page_of_kind(self.pages, child, Kind::Branch)?;
            self.path.push((branch, 0));
        }
        Ok(None)
    }
}

/// Ends at a damaged page. That suits read-ahead, because the walk reports the damage when it gets there.
impl Iterator for LeafIds<'_> {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        self.try_next().ok().flatten().map(|leaf| leaf.id)
    }
}

/// Returns the element at which a walk from key `from` enters the page.
pub(crate) fn first_index(page: &Page<'_>, from: &[u8]) -> Result<usize> {
    match page.kind {
        // A search could skip elements of a damaged page.
        _ if from.is_empty() => Ok(0),
        Kind::Branch => page.child_index(from),
        Kind::Leaf => Ok(page.lower_bound(from)?.0),
    }
}

pub(crate) fn page_of_kind(pages: &Pages, at: PageRef, kind: Kind) -> Result<Page<'_>> {
    let page = pages.page(at)?;
    match (kind, page.kind) {
        (Kind::Branch, Kind::Leaf) => Err(page.corrupt("leaf among branch pages")),
        (Kind::Leaf, Kind::Branch) => Err(page.corrupt("branch among leaf pages")),
        _ => Ok(page),
    }
}

pub(crate) fn referenced_twice(page: u64) -> Error {
    Error::Corrupt { page, what: "tree references a page more than once" }
}

fn prefetch(pages: &Pages, ids: Vec<u64>) {
    for range in byte_ranges(pages, ids, u64::from(pages.page_size)) {
        pages.mapping.prefetch(range);
    }
}

/// A forward walk that reads ahead.
pub struct Scan<'tx> {
    leaf: Page<'tx>,
    /// The next element of `leaf`.
    index: usize,
    leaves: LeafIds<'tx>,
    ahead: ReadAhead<'tx, LeafIds<'tx>>,
}

impl<'tx> Bucket<'tx> {
    /// Starts a walk over the keys from `from` on. Unlike a cursor, it reads ahead.
    pub fn scan(&self, from: &[u8]) -> Result<Scan<'tx>> {
        let (leaf, leaves) = LeafIds::seek(self, from)?;
        let ahead = ReadAhead::new(self.tx.pages(), leaves.clone());
        Ok(Scan { leaf, index: first_index(&leaf, from)?, leaves, ahead })
    }

    /// Reads the leaves that cover `keys` in parallel. Waits for their first pages, which say how long they are, but not
    /// for their overflow pages.
    pub fn prefetch<'k>(&self, keys: impl IntoIterator<Item = &'k [u8]>) -> Result<()> {
        let (_, LeafIds { pages, path, depth, .. }) = LeafIds::seek(self, b"")?;
        let Some((root, _)) = path.first() else { return Ok(()) };
        let leaf_of = |key| {
            (0..depth).try_fold(root.id, |id, _| {
                let branch = page_of_kind(pages, PageRef::unchecked(id), Kind::Branch)?;
                Ok(branch.child(branch.child_index(key)?).id)
            })
        };
        let mut leaves: Vec<u64> = keys.into_iter().map(leaf_of).collect::<Result<_>>()?;
        leaves.dedup();
        prefetch(pages, leaves.clone());
        leaves.into_iter().for_each(|id| pages.prefetch_overflow(id));
        Ok(())
    }
}

impl<'tx> Scan<'tx> {
    /// Returns the next entry, or `None` at the end of the bucket.
    #[inline]
    pub fn next_entry(&mut self) -> Result<Option<Entry<'tx>>> {
        while self.index == self.leaf.count {
            let Some(at) = self.leaves.try_next()? else { return Ok(None) };
            self.leaf = page_of_kind(self.leaves.pages, at, Kind::Leaf)?;
            self.index = 0;
            self.ahead.enter(&self.leaf);
        }
        self.index += 1;
        Ok(Some(Entry::new(self.leaf.leaf(self.index - 1)?)))
    }

    /// Returns the leaf that holds the last entry.
    pub(crate) fn leaf(&self) -> PageRef {
        self.leaf.to_ref()
    }

    /// Returns the number of pages entered, not counting the root.
    pub(crate) fn entered(&self) -> u64 {
        self.leaves.followed
    }
}
