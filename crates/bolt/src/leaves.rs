//! Walks over a bucket in file order. They read the disk sequentially however scattered the leaves are, and several
//! threads can each take a part. They also make the checks that bbolt makes when it opens a file.

use std::ops::ControlFlow;

use crate::db::Layout;
use crate::error::{Error, Result};
use crate::order::Bounds;
use crate::page::{Kind, Page, PageRef};
use crate::reach::PageSet;
use crate::read::{Bucket, Entry, ReadTx};
use crate::read_ahead::ReadAhead;
use crate::scan::{LeafIds, page_of_kind};

/// A bucket's leaves, numbered in file order. A leaf's rank is its position in key order.
pub struct Leaves<'tx> {
    bucket: Bucket<'tx>,
    /// Smaller keys are checked, but not visited.
    from: &'tx [u8],
    /// The branches directly above the leaves, in key order. Empty if the root is a leaf.
    parents: Vec<Parent<'tx>>,
    /// Page id and rank of each leaf, sorted.
    leaves: Vec<(u64, usize)>,
    taken: &'tx PageSet,
    allows_buckets: bool,
}

struct Parent<'tx> {
    page: Page<'tx>,
    bounds: Bounds<'tx>,
    first_rank: usize,
}

impl ReadTx {
    /// Checks all branch pages, and the leaves of all top-level buckets except `skipped`. Returns the first damage.
    pub fn verify(&self, skipped: Option<&[u8]>) -> Result<()> {
        let root = self.root().leaves(b"")?;
        let mut buckets = Vec::new();
        root.scan(0..root.count(), |rank, entry| {
            buckets.push((root.page_id(rank), entry));
            ControlFlow::Continue(())
        })?;
        for (page, entry) in buckets {
            if !entry.is_bucket() {
                return Err(Error::Corrupt { page, what: "a top-level key is not a bucket" });
            }
            if Some(entry.key()) != skipped {
                let leaves = self.bucket_at(entry.bucket()?).leaves(b"")?;
                leaves.scan(0..leaves.count(), |_, _| ControlFlow::Continue(()))?;
            }
        }
        Ok(())
    }
}

impl<'tx> Bucket<'tx> {
    /// Lists the leaves, for a walk over the keys from `from` on. Reads and checks the file's branch pages.
    pub fn leaves(&self, from: &'tx [u8]) -> Result<Leaves<'tx>> {
        let (pages, taken) = (self.tx.pages(), self.tx.taken_pages()?);
        let (_, LeafIds { depth, .. }) = LeafIds::seek(self, b"")?;
        let mut parents: Vec<Parent<'tx>> = Vec::new();
        let mut level = vec![PageRef { id: self.root_id(), ..self.root_ref() }];
        for _ in 0..depth {
            let mut ahead = ReadAhead::new(pages, level.iter().map(|at| at.id));
            let (mut branches, mut children) = (Vec::new(), Vec::new());
            for (rank, at) in level.iter().enumerate() {
                let page = page_of_kind(pages, *at, Kind::Branch)?;
                ahead.enter(&page);
                branches.push(Parent {
                    page,
                    bounds: bounds_of(&parents, rank)?,
                    first_rank: children.len(),
                });
                children.extend((0..page.count).map(|index| page.child(index)));
            }
            (parents, level) = (branches, children);
        }
        let mut leaves: Vec<_> = level.into_iter().map(|at| at.id).zip(0..).collect();
        leaves.sort_unstable_by_key(|(id, _)| *id);
        let allows_buckets =
            self.tx.shared().options.layout == Layout::Nested || self.handle() == self.tx.root().handle();
        Ok(Leaves { bucket: *self, from, parents, leaves, taken, allows_buckets })
    }
}

/// Returns the parent of the page with this rank and the page's index in it, or `None` for the root.
fn parent_of<'p, 'tx>(parents: &'p [Parent<'tx>], rank: usize) -> Option<(&'p Parent<'tx>, usize)> {
    let parent = parents[..parents.partition_point(|parent| parent.first_rank <= rank)].last()?;
    Some((parent, rank - parent.first_rank))
}

fn bounds_of<'tx>(parents: &[Parent<'tx>], rank: usize) -> Result<Bounds<'tx>> {
    match parent_of(parents, rank) {
        Some((parent, index)) => parent.bounds.of_child(&parent.page, index),
        None => Ok(Bounds::default()),
    }
}

impl<'tx> Leaves<'tx> {
    pub fn count(&self) -> usize {
        self.leaves.len()
    }

    /// Returns the page id of the leaf with this rank.
    pub fn page_id(&self, rank: usize) -> u64 {
        parent_of(&self.parents, rank)
            .map_or(self.bucket.root_id(), |(parent, index)| parent.page.child(index).id)
    }

    /// Checks the leaves with these numbers and visits their entries, each with its leaf's rank, until `visit` breaks.
    pub fn scan(
        &self,
        numbers: impl Iterator<Item = usize> + Clone,
        mut visit: impl FnMut(usize, Entry<'tx>) -> ControlFlow<()>,
    ) -> Result<()> {
        let pages = self.bucket.tx.pages();
        let leaves = numbers.map(|number| self.leaves[number]);
        let mut ahead = ReadAhead::new(pages, leaves.clone().map(|(id, _)| id));
        for (id, rank) in leaves {
            let leaf = match parent_of(&self.parents, rank) {
                Some((parent, index)) => page_of_kind(pages, parent.page.child(index), Kind::Leaf)?,
                None => self.bucket.root_page()?,
            };
            ahead.enter(&leaf);
            let first = self.check(&leaf, rank).map_err(|error| error.on_page(id))?;
            for index in first..leaf.count {
                let element = leaf.leaf(index).map_err(|error| error.on_page(id))?;
                if element.is_bucket() && !self.allows_buckets {
                    return Err(Error::Corrupt { page: id, what: "a value is marked as a bucket" });
                }
                if visit(rank, Entry::new(element)).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Checks a leaf's extent and its keys. Returns the index of the first element to visit.
    fn check(&self, leaf: &Page<'tx>, rank: usize) -> Result<usize> {
        // The root bucket's leaves were read in full, so their overflow is among the taken pages.
        let mut overflow = leaf.id + 1..=leaf.id + u64::from(leaf.overflow);
        if !self.allows_buckets && overflow.any(|page| self.taken.contains(page)) {
            return Err(leaf.corrupt("the page's overflow covers another page"));
        }
        if leaf.count == 0 {
            return if self.parents.is_empty() { Ok(0) } else { Err(leaf.corrupt("leaf without keys")) };
        }
        bounds_of(&self.parents, rank)?.check(leaf)?;
        match leaf.key(0)? {
            [] => Err(leaf.corrupt("empty key")),
            first if first >= self.from => Ok(0),
            _ => Ok(leaf.lower_bound(self.from)?.0),
        }
    }
}
