//! Finds the pages that the tree uses. Every other page is free.
//!
//! The walk goes level by level, in file order, visits each page at most once, and checks the order of its keys. A
//! flat file (no nested buckets, like etcd's) allows skipping most leaves: the parent holds a leaf's id, and its
//! overflow count matters only if the following page is not referenced. Opening then reads just the branch pages,
//! about one page in a hundred, and the leaves that precede a gap. [`crate::Leaves`] checks the leaves later.

use crate::db::Layout;
use crate::error::{Error, Result};
use crate::freelist::{self, FreeSpans, Span};
use crate::meta::Meta;
use crate::order::Bounds;
use crate::page::{BucketHeader, DEPTH_MAX, Kind, Page, PageRef, Pages};
use crate::read_ahead::ReadAhead;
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

/// Returns the free pages, and the pages of the stored freelist if they were read from it. A stored list that is
/// damaged or contradicts the tree is ignored, because the tree alone determines the free pages.
pub(crate) fn free_pages(pages: &Pages, meta: &Meta, layout: Layout) -> Result<(Option<Span>, FreeSpans)> {
    let stored = match stored_freelist(pages, meta) {
        // An empty list, as in a defragmented copy, cannot name a page that is in use.
        Some((span, free)) if span.count == 1 && free.spans().next().is_none() => {
            return Ok((Some(span), free));
        }
        stored => stored,
    };
    let mut walk = Walk::run(pages, meta.root_ref(), layout)?;
    if let Some((span, free)) = stored.filter(|(span, free)| walk.agrees_with(*span, free)) {
        return Ok((Some(span), free));
    }
    walk.mark_overflow_of_leaves()?;
    Ok((None, walk.used.gaps(meta.high_water)?))
}

/// Checks all branch pages. Returns the pages that the overflow of a leaf must not reach into: those that are
/// referenced or listed as free. The set is empty for a nested file, because this call checks its leaves too.
pub(crate) fn taken_pages(pages: &Pages, meta: &Meta, layout: Layout) -> Result<PageSet> {
    let mut walk = Walk::run(pages, meta.root_ref(), layout)?;
    if layout == Layout::Nested {
        return Ok(PageSet::new(0));
    }
    if let Some((span, free)) =
        stored_freelist(pages, meta).filter(|(span, free)| walk.agrees_with(*span, free))
    {
        listed(span, &free).try_for_each(|page| walk.mark(page))?;
    }
    Ok(walk.used)
}

/// Checks all branch pages. Returns the id and the CRC of each page of the tree that has one, in no order.
pub(crate) fn stored_crcs(pages: &Pages, meta: &Meta, layout: Layout) -> Result<Vec<(u64, u32)>> {
    let walk = Walk { crcs: Some(Vec::new()), ..Walk::new(pages) };
    Ok(walk.visit_all(meta.root_ref(), layout)?.crcs.unwrap_or_default())
}

/// Returns the stored freelist, unless it is missing or damaged.
pub(crate) fn stored_freelist(pages: &Pages, meta: &Meta) -> Option<(Span, FreeSpans)> {
    freelist::decode(pages, meta.freelist_ref()?).ok()
}

/// Returns the pages of a stored freelist, and those that it lists.
fn listed(list: Span, free: &FreeSpans) -> impl Iterator<Item = u64> {
    free.spans().chain([list]).flat_map(|span| span.start..span.end())
}

struct Walk<'a> {
    pages: &'a Pages,
    used: PageSet,
    /// The leaves that were not read. Only their first pages are in `used`.
    unread: Vec<u64>,
    /// Collects the result of [`stored_crcs`], if that is wanted.
    crcs: Option<Vec<(u64, u32)>>,
}

/// The pages of one level of a tree.
type Level<'a> = Vec<(PageRef, Bounds<'a>)>;

impl<'a> Walk<'a> {
    fn new(pages: &'a Pages) -> Walk<'a> {
        Walk { pages, used: PageSet::new(pages.high_water), unread: Vec::new(), crcs: None }
    }

    fn run(pages: &'a Pages, root: PageRef, layout: Layout) -> Result<Walk<'a>> {
        Walk::new(pages).visit_all(root, layout)
    }

    fn visit_all(self, root: PageRef, layout: Layout) -> Result<Walk<'a>> {
        let mut walk = self;
        let mut roots = walk.trees(&[root])?;
        if layout == Layout::Flat {
            roots.into_iter().try_for_each(|root| walk.branches(root))?;
            return Ok(walk);
        }
        for _ in 0..DEPTH_MAX {
            roots = walk.trees(&roots)?;
        }
        match roots.first() {
            Some(root) => Err(Error::Corrupt { page: root.id, what: "buckets nested too deeply" }),
            None => Ok(walk),
        }
    }

    fn mark(&mut self, page: u64) -> Result<()> {
        if page < 2 || page >= self.pages.high_water {
            return Err(Error::Corrupt { page, what: "reference outside the file" });
        }
        if !self.used.insert(page) {
            return Err(Error::Corrupt { page, what: "page referenced twice" });
        }
        Ok(())
    }

    fn note_crc(&mut self, at: PageRef) {
        if let (Some(crcs), Some(crc)) = (&mut self.crcs, at.crc) {
            crcs.push((at.id, crc));
        }
    }

    fn mark_unread(&mut self, leaf: PageRef) -> Result<()> {
        self.note_crc(leaf);
        self.unread.push(leaf.id);
        self.mark(leaf.id)
    }

    /// Reads, checks and marks the pages of a level. Marking a page before following its children detects cycles.
    fn read(
        &mut self,
        mut level: Level<'a>,
        mut visit: impl FnMut(&mut Self, Page<'a>, Bounds<'a>) -> Result<()>,
    ) -> Result<()> {
        level.sort_unstable_by_key(|(at, _)| at.id);
        let mut ahead = ReadAhead::new(self.pages, level.iter().map(|(at, _)| at.id));
        for &(at, bounds) in &level {
            let page = self.pages.page(at)?;
            ahead.enter(&page);
            self.note_crc(at);
            (at.id..=at.id + u64::from(page.overflow)).try_for_each(|used| self.mark(used))?;
            bounds.check(&page)?;
            visit(self, page, bounds)?;
        }
        Ok(())
    }

    /// Returns a child, or an error that names the branch if the file has no such page.
    fn child(&self, branch: &Page<'a>, index: usize) -> Result<PageRef> {
        let child = branch.child(index);
        if !(2..self.pages.high_water).contains(&child.id) {
            return Err(branch.corrupt("a child lies outside the file"));
        }
        Ok(child)
    }

    /// Reads and marks every page below `roots`. Returns the roots of the nested buckets.
    fn trees(&mut self, roots: &[PageRef]) -> Result<Vec<PageRef>> {
        let mut buckets = Vec::new();
        let mut level: Level<'a> = roots.iter().map(|root| (*root, Bounds::default())).collect();
        while !level.is_empty() {
            self.read(std::mem::take(&mut level), |walk, page, bounds| {
                for index in 0..page.count {
                    match page.kind {
                        Kind::Branch => {
                            level.push((walk.child(&page, index)?, bounds.of_child(&page, index)?))
                        }
                        Kind::Leaf if page.is_bucket(index) => {
                            let element = page.leaf(index)?;
                            let header = BucketHeader::parse(element.value);
                            let root = header.map_err(|error| error.on_page(page.id))?.root;
                            buckets.extend((root != 0).then_some(element.bucket_page));
                        }
                        Kind::Leaf => {}
                    }
                }
                Ok(())
            })?;
        }
        Ok(buckets)
    }

    /// Marks the tree below `root` by its branch pages alone. All leaves of a tree are equally deep.
    fn branches(&mut self, root: PageRef) -> Result<()> {
        // The CRC of a leaf is left to its reader, which checks it anyway.
        let kind_of =
            |pages: &Pages, at: PageRef| pages.page(PageRef::unchecked(at.id)).map(|page| page.kind);
        if kind_of(self.pages, root)? == Kind::Leaf {
            return self.mark_unread(root);
        }
        let mut level = vec![(root, Bounds::default())];
        while let Some(&(first, _)) = level.first() {
            let first = page_of_kind(self.pages, first, Kind::Branch)?;
            let kind_below = kind_of(self.pages, self.child(&first, 0)?)?;
            self.read(std::mem::take(&mut level), |walk, page, bounds| {
                if page.kind == Kind::Leaf {
                    return Err(page.corrupt("leaf among branch pages"));
                }
                for index in 0..page.count {
                    let child = walk.child(&page, index)?;
                    if kind_below == Kind::Branch {
                        level.push((child, bounds.of_child(&page, index)?));
                    } else {
                        walk.mark_unread(child)?;
                    }
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    fn mark_overflow_of_leaves(&mut self) -> Result<()> {
        let mut leaves = std::mem::take(&mut self.unread);
        leaves.retain(|leaf| leaf + 1 < self.pages.high_water && !self.used.contains(leaf + 1));
        leaves.sort_unstable();
        let mut ahead = ReadAhead::new(self.pages, leaves.iter().copied());
        for &leaf in &leaves {
            ahead.advance(u64::from(self.pages.page_size));
            let page = page_of_kind(self.pages, PageRef::unchecked(leaf), Kind::Leaf)?;
            (leaf + 1..=leaf + u64::from(page.overflow)).try_for_each(|used| self.mark(used))?;
        }
        Ok(())
    }

    /// Returns whether a stored freelist names no used page, and leaves out only pages that can be the overflow of
    /// an unread leaf.
    fn agrees_with(&self, list: Span, free: &FreeSpans) -> bool {
        let mut known = PageSet { words: self.used.words.clone() };
        if !listed(list, free).all(|page| known.insert(page)) {
            return false;
        }
        for leaf in &self.unread {
            let mut page = leaf + 1;
            while page < self.pages.high_water && known.insert(page) {
                page += 1;
            }
        }
        (2..self.pages.high_water).all(|page| known.contains(page))
    }
}
