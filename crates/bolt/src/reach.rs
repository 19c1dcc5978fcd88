//! Rebuilds the freelist of a file that does not store one: every unreachable page is free.
//!
//! The walk goes level by level, in file order, and visits each page at most once. A flat file (no nested
//! buckets, like etcd's) allows skipping most leaves: the parent holds a leaf's id, and its overflow count
//! matters only if the following page is not referenced. Opening then reads just the branch pages, about one
//! page in a hundred, and the leaves that precede a gap.

use crate::db::Layout;
use crate::error::{Error, Result};
use crate::freelist::{FreeSpans, Span};
use crate::page::{BucketHeader, DEPTH_MAX, Kind, Pages};
use crate::read_ahead::{Caching, ReadAhead};
use crate::scan::page_of_kind;

/// A set of page ids.
pub(crate) struct PageSet {
    words: Vec<u64>,
}

impl PageSet {
    pub fn new(high_water: u64) -> PageSet {
        PageSet { words: vec![0; high_water.div_ceil(64) as usize] }
    }

    pub fn contains(&self, page: u64) -> bool {
        self.words.get((page / 64) as usize).is_some_and(|word| word & (1 << (page % 64)) != 0)
    }

    /// Returns false if the page was already in the set. It must lie below the high-water mark.
    pub fn insert(&mut self, page: u64) -> bool {
        let word = &mut self.words[(page / 64) as usize];
        let fresh = *word & (1 << (page % 64)) == 0;
        *word |= 1 << (page % 64);
        fresh
    }

    /// Returns the pages in `2..high_water` that are not in the set.
    pub fn gaps(&self, high_water: u64) -> Result<FreeSpans> {
        let mut free = FreeSpans::default();
        let mut page = 2;
        while page < high_water {
            if self.words[(page / 64) as usize] == u64::MAX {
                page = (page / 64 + 1) * 64;
                continue;
            }
            let start = page;
            while page < high_water && !self.contains(page) {
                page += 1;
            }
            if page > start {
                free.insert(Span { start, count: page - start })?;
            }
            page += 1;
        }
        Ok(free)
    }
}

/// Returns all pages of the tree at `root` and of its buckets.
pub(crate) fn reachable(pages: &Pages, root: u64, layout: Layout) -> Result<PageSet> {
    let mut walk = Walk { pages, used: PageSet::new(pages.high_water) };
    match layout {
        Layout::Nested => walk.whole(vec![root])?,
        Layout::Flat => {
            let buckets = walk.tree(vec![root], 0)?;
            walk.branches(buckets)?;
        }
    }
    Ok(walk.used)
}

struct Walk<'a> {
    pages: &'a Pages,
    used: PageSet,
}

impl Walk<'_> {
    fn mark(&mut self, page: u64) -> Result<()> {
        if page < 2 || page >= self.pages.high_water {
            return Err(Error::Corrupt { page, what: "reference outside the file" });
        }
        if !self.used.insert(page) {
            return Err(Error::Corrupt { page, what: "page referenced twice" });
        }
        Ok(())
    }

    /// Reads and marks every page below `roots`. Returns the roots of the nested buckets.
    fn tree(&mut self, roots: Vec<u64>, bucket_depth: usize) -> Result<Vec<u64>> {
        if bucket_depth > DEPTH_MAX {
            return Err(Error::Corrupt { page: roots[0], what: "buckets nested too deeply" });
        }
        let mut buckets = Vec::new();
        let mut level = roots;
        while !level.is_empty() {
            level.sort_unstable();
            let mut below = Vec::new();
            let mut ahead = ReadAhead::new(self.pages, level.clone().into_iter(), Caching::Keep);
            for id in level {
                // Marking a page before following its children detects cycles.
                let page = self.pages.page(id)?;
                ahead.enter(&page);
                for used in id..=id + u64::from(page.overflow) {
                    self.mark(used)?;
                }
                for index in 0..page.count {
                    match page.kind {
                        Kind::Branch => below.push(page.child(index)),
                        Kind::Leaf if page.is_bucket(index) => {
                            let header = BucketHeader::parse(page.leaf(index)?.value)?;
                            buckets.extend((header.root != 0).then_some(header.root));
                        }
                        Kind::Leaf => {}
                    }
                }
            }
            level = below;
        }
        Ok(buckets)
    }

    fn whole(&mut self, roots: Vec<u64>) -> Result<()> {
        let mut roots = roots;
        let mut bucket_depth = 0;
        while !roots.is_empty() {
            roots = self.tree(roots, bucket_depth)?;
            bucket_depth += 1;
        }
        Ok(())
    }

    /// Marks the trees below `roots` by their branch pages alone. All leaves of a tree are equally deep.
    fn branches(&mut self, roots: Vec<u64>) -> Result<()> {
        let mut leaves = Vec::new();
        for root in roots {
            let mut level = vec![root];
            // This terminates on a cycle, because marking a page twice fails.
            while self.pages.page(level[0])?.kind == Kind::Branch {
                level.sort_unstable();
                let mut below = Vec::new();
                let mut ahead = ReadAhead::new(self.pages, level.clone().into_iter(), Caching::Keep);
                for id in level {
                    let page = page_of_kind(self.pages, id, Kind::Branch)?;
                    ahead.enter(&page);
                    for used in id..=id + u64::from(page.overflow) {
                        self.mark(used)?;
                    }
                    below.extend((0..page.count).map(|index| page.child(index)));
                }
                level = below;
            }
            for leaf in &level {
                self.mark(*leaf)?;
            }
            leaves.append(&mut level);
        }
        leaves.retain(|leaf| leaf + 1 < self.pages.high_water && !self.used.contains(leaf + 1));
        leaves.sort_unstable();
        let mut ahead = ReadAhead::new(self.pages, leaves.iter().copied(), Caching::Keep);
        for &leaf in &leaves {
            ahead.advance(u64::from(self.pages.page_size));
            let page = page_of_kind(self.pages, leaf, Kind::Leaf)?;
            for used in leaf + 1..=leaf + u64::from(page.overflow) {
                self.mark(used)?;
            }
        }
        Ok(())
    }
}
