//! Walks over a bucket in file order. They read the disk sequentially however scattered the leaves are, and several
//! threads can each take a part.

use std::ops::ControlFlow;

use crate::error::Result;
use crate::page::{Kind, Page, Pages};
use crate::read::{Bucket, Entry};
use crate::read_ahead::{Caching, ReadAhead};
use crate::scan::{LeafIds, first_index, page_of_kind, referenced_twice};

/// A bucket's leaves, numbered in file order. A leaf's rank is its position in key order.
pub struct Leaves<'tx> {
    pages: &'tx Pages,
    /// The leaf of rank 0, which may be inline, and its first element to visit.
    first: (Page<'tx>, usize),
    /// Page id and rank of each leaf, sorted.
    leaves: Vec<(u64, usize)>,
}

impl<'tx> Bucket<'tx> {
    /// Lists the leaves that hold the keys from `from` on. Reads all their branch pages.
    pub fn leaves(&self, from: &[u8]) -> Result<Leaves<'tx>> {
        let pages = self.tx.pages();
        let (first, LeafIds { depth, .. }) = LeafIds::seek(self, from)?;
        let mut level = vec![self.root_page()?.id];
        for _ in 0..depth {
            level = children(pages, &level, from)?;
        }
        let mut leaves: Vec<_> = level.into_iter().zip(0..).collect();
        leaves.sort_unstable_by_key(|(id, _)| *id);
        if let Some(pair) = leaves.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(referenced_twice(pair[0].0));
        }
        Ok(Leaves { pages, first: (first, first_index(&first, from)?), leaves })
    }
}

/// Returns the children of `branches` in key order, from the one that covers `from` on.
fn children(pages: &Pages, branches: &[u64], mut from: &[u8]) -> Result<Vec<u64>> {
    let mut ahead = ReadAhead::new(pages, branches.iter().copied(), Caching::Keep);
    let mut children = Vec::new();
    for id in branches {
        let branch = page_of_kind(pages, *id, Kind::Branch)?;
        ahead.enter(&branch);
        let first = first_index(&branch, std::mem::take(&mut from))?;
        children.extend((first..branch.count).map(|index| branch.child(index)));
        if children.len() as u64 > pages.high_water {
            return Err(referenced_twice(*id));
        }
    }
    Ok(children)
}

impl<'tx> Leaves<'tx> {
    pub fn count(&self) -> usize {
        self.leaves.len()
    }

    /// Visits the entries of the leaves with these numbers, each with its leaf's rank, until `visit` breaks.
    pub fn scan(
        &self,
        numbers: impl Iterator<Item = usize> + Clone,
        mut visit: impl FnMut(usize, Entry<'tx>) -> ControlFlow<()>,
    ) -> Result<()> {
        let leaves = numbers.map(|number| self.leaves[number]);
        let mut ahead = ReadAhead::new(self.pages, leaves.clone().map(|(id, _)| id), Caching::Keep);
        for (id, rank) in leaves {
            let (leaf, first) =
                if rank == 0 { self.first } else { (page_of_kind(self.pages, id, Kind::Leaf)?, 0) };
            ahead.enter(&leaf);
            for index in first..leaf.count {
                if visit(rank, Entry::new(leaf.leaf(index)?)).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
