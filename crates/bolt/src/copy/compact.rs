//! Copies the tree without its free pages while the writer keeps running. Used for defragmentation.
//!
//! Leaves are filled in key order and written sequentially. Memory holds one open page per level, and the
//! first key of each page. After each slice the copy is synced and progress is reported, so the caller
//! can pause or cancel. A single sync of gigabytes at the end would delay all other syncs on the disk.
//!
//! Pages are filled completely, and each leaf of the source adds at most its own number of pages. So the copy of
//! a bucket with keys of one length is never larger than its source, whatever the sizes of the values.
//!
//! The copy is sealed. Each leaf of the source is checked before and after its bytes are copied.
//!
//! Later commits to the source are not in the copy. The caller opens the copy as a [`Db`], replays those
//! changes on it, and renames it over the source.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use disk::File;

use crate::arena::Arena;
use crate::checksum::{self, ENTRY_BYTES, TAG_BYTES};
use crate::error::{Error, Result};
use crate::freelist::{self, Span};
use crate::meta::Meta;
use crate::node::{self, BranchItem, Child, Items, LeafItem, Node};
use crate::page::{BUCKET_FLAG, BucketHeader, DEPTH_MAX, ELEMENT_SIZE, Kind, PAGE_HEADER_SIZE, PageRef};
use crate::read::{Bucket, ReadTx, Root};
use crate::seal::Seal;

#[cfg(doc)]
use crate::Db;

const WRITE_BYTES: usize = 1 << 20;

/// The bytes written between two syncs and progress reports. A WAL sync may have to wait for one slice.
const SLICE_BYTES: u64 = 2 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    pub keys: u64,
    pub written_bytes: u64,
    /// Size of the source: an approximate upper bound for `written_bytes`.
    pub source_bytes: u64,
}

/// Writes a compacted copy of `tx` into the empty `file`, syncs it and returns the totals.
///
/// `progress` is called after each slice. It may sleep, or cancel the copy
/// ([`Error::Stopped`]). After an error the file is unusable.
pub fn compact_into(
    tx: &ReadTx,
    file: &dyn File,
    progress: &mut dyn FnMut(Progress) -> ControlFlow<()>,
) -> Result<Progress> {
    assert!(file.is_empty().map_err(Error::io("size of the copy"))?, "copy into a file that is not empty");
    let page_size = tx.page_size() as usize;
    let mut copy = Copy {
        arena: Arena::new(tx.pages().clone()),
        tx,
        file,
        progress,
        page_size,
        next_page: 2,
        keys: 0,
        entered: 0,
        buffer: Vec::with_capacity(WRITE_BYTES + page_size),
        written_bytes: 0,
        reported_bytes: 0,
    };
    let root = copy.bucket(tx.root(), 0)?;
    let list = Span { start: copy.next_page, count: 1 };
    copy.next_page += 1;
    let list_bytes = freelist::encode(&[], list, tx.page_size());
    copy.buffer.extend_from_slice(&list_bytes);
    copy.flush()?;
    file.sync_data().map_err(Error::io("sync the copy"))?;
    let position = tx.seal().map(|seal| seal.position).unwrap_or_default();
    let seal = root.crc.map(|root_crc| Seal { position, root_crc, freelist_crc: checksum::of(&list_bytes) });
    let meta = Meta { root: root.id, freelist: list.start, high_water: copy.next_page, seal, ..*tx.meta() };
    // Both meta pages describe the same state, so either one may be torn.
    for txid in [meta.txid.saturating_sub(1), meta.txid] {
        let page = txid % 2;
        let bytes = Meta { txid, ..meta }.encode(page);
        file.write_at(&bytes, page * page_size as u64).map_err(Error::io("write the copy's meta page"))?;
    }
    file.sync_data().map_err(Error::io("sync the copy's meta page"))?;
    Ok(copy.totals())
}

struct Copy<'a> {
    /// References keys and values in the source without copying them.
    arena: Arena,
    tx: &'a ReadTx,
    file: &'a dyn File,
    progress: &'a mut dyn FnMut(Progress) -> ControlFlow<()>,
    page_size: usize,
    /// Id of the first page after the buffered ones.
    next_page: u64,
    keys: u64,
    /// Pages of the source that were read, roots of buckets not counted.
    entered: u64,
    buffer: Vec<u8>,
    written_bytes: u64,
    reported_bytes: u64,
}

/// One level of the tree being built. The last full page (`before`) is held back, so that it can absorb the
/// `open` page if that ends up with too few elements.
struct Level {
    before: Option<Node>,
    open: Node,
    open_bytes: usize,
}

impl Level {
    fn new(kind: Kind) -> Level {
        Level { before: None, open: empty(kind), open_bytes: PAGE_HEADER_SIZE }
    }

    /// Returns the number of elements that are not written yet.
    fn held(&self) -> usize {
        self.open.count() + self.before.as_ref().map_or(0, Node::count)
    }
}

/// The fill of a leaf that is being built.
#[derive(Clone, Copy)]
struct LeafSize {
    count: usize,
    bytes: usize,
}

impl LeafSize {
    fn pages(self, page_size: usize) -> usize {
        if self.count == 0 { 0 } else { self.bytes.div_ceil(page_size) }
    }

    fn takes(self, item_bytes: usize, page_size: usize) -> bool {
        node::joins_leaf(self.count, self.bytes, item_bytes, page_size, page_size)
    }

    /// Returns whether items of these sizes, added one by one, need no more pages and no more branch elements
    /// than one leaf of their own. A page that is saved pays for many branch elements.
    fn gains_by_repacking(self, sizes: impl Iterator<Item = usize>, page_size: usize) -> bool {
        let (mut open, mut closed_pages, mut new_leaves) = (self, 0, usize::from(self.count == 0));
        let mut own_bytes = PAGE_HEADER_SIZE;
        for bytes in sizes {
            if !open.takes(bytes, page_size) {
                (closed_pages, new_leaves) = (closed_pages + open.pages(page_size), new_leaves + 1);
                open = LeafSize { count: 0, bytes: PAGE_HEADER_SIZE };
            }
            open = LeafSize { count: open.count + 1, bytes: open.bytes + bytes };
            own_bytes += bytes;
        }
        let new_pages = closed_pages + open.pages(page_size) - self.pages(page_size);
        (new_pages, new_leaves) <= (own_bytes.div_ceil(page_size), 1)
    }
}

fn empty(kind: Kind) -> Node {
    let items = match kind {
        Kind::Leaf => Items::Leaf(Vec::new()),
        Kind::Branch => Items::Branch(Vec::new()),
    };
    Node { span: None, shrunk: false, items }
}

impl<'a> Copy<'a> {
    fn totals(&self) -> Progress {
        Progress { keys: self.keys, written_bytes: self.written_bytes, source_bytes: self.tx.size() }
    }

    /// Copies a non-inline bucket with its nested buckets. Returns its new root page.
    fn bucket(&mut self, bucket: Bucket<'a>, bucket_depth: usize) -> Result<PageRef> {
        if bucket_depth > DEPTH_MAX {
            return Err(Error::Corrupt { page: 0, what: "buckets nested too deeply" });
        }
        let mut levels = vec![Level::new(Kind::Leaf)];
        let mut scan = bucket.scan(b"")?;
        let (mut entered, mut source_leaf) = (0, Vec::new());
        let mut previous: &[u8] = b"";
        // The leaves of the source that are not completely copied, each with the count of items up to its end.
        let (mut copying, mut count) = (VecDeque::from([(scan.leaf(), 0)]), 0);
        while let Some(found) = scan.next_entry()? {
            if scan.entered() > entered {
                self.add_source_leaf(&mut levels, &mut source_leaf)?;
                while let Some((leaf, _)) = copying.pop_front_if(|(_, end)| *end + levels[0].held() <= count)
                {
                    self.tx.pages().recheck(leaf)?;
                }
                copying.push_back((scan.leaf(), count));
            }
            count += 1;
            if let Some((_, end)) = copying.back_mut() {
                *end = count;
            }
            // Counted across buckets, because a corrupt file may share a page between them and repeat it
            // endlessly.
            self.entered += scan.entered() - entered;
            entered = scan.entered();
            if self.entered > self.tx.pages().high_water {
                return Err(Error::Corrupt { page: 0, what: "tree references a page more than once" });
            }
            // The copy's branches are built from these keys, so one misplaced key would hide others.
            if found.key() <= std::mem::replace(&mut previous, found.key()) {
                return Err(Error::Corrupt { page: scan.leaf().id, what: "keys are out of order" });
            }
            let mut item = LeafItem {
                key: found.key_ref().into(),
                value: found.value_ref().into(),
                flags: if found.is_bucket() { BUCKET_FLAG } else { 0 },
                root_crc: None,
            };
            if found.is_bucket() {
                let handle = found.bucket()?;
                if let Root::Page(_) = handle.root {
                    let root = self.bucket(self.tx.bucket_at(handle), bucket_depth + 1)?;
                    let header = BucketHeader { root: root.id, sequence: handle.sequence };
                    item.root_crc = root.crc;
                    item.value = self.arena.push(&header.encode());
                }
            }
            self.keys += 1;
            source_leaf.push(item);
        }
        self.add_source_leaf(&mut levels, &mut source_leaf)?;
        let root = self.finish(levels)?;
        copying.into_iter().try_for_each(|(leaf, _)| self.tx.pages().recheck(leaf))?;
        Ok(root)
    }

    /// Adds the items of one leaf of the source, and empties `items`. They first fill the open leaf, unless they
    /// take less room in the leaf that they came in.
    fn add_source_leaf(&mut self, levels: &mut Vec<Level>, items: &mut Vec<LeafItem>) -> Result<()> {
        let sizes = items.iter().map(|item| ELEMENT_SIZE + item.key.len() + item.value.len());
        let open = LeafSize { count: levels[0].open.count(), bytes: levels[0].open_bytes };
        let is_repacked = open.gains_by_repacking(sizes, self.page_size);
        for (index, item) in items.drain(..).enumerate() {
            let open = LeafSize { count: levels[0].open.count(), bytes: levels[0].open_bytes };
            let bytes = ELEMENT_SIZE + item.key.len() + item.value.len();
            let joins =
                if is_repacked { open.takes(bytes, self.page_size) } else { index > 0 || open.count == 0 };
            if !joins {
                self.start_page(levels, 0)?;
            }
            levels[0].open_bytes += bytes;
            if let Items::Leaf(items) = &mut levels[0].open.items {
                items.push(item);
            }
        }
        self.report()
    }

    fn add_branch_item(&mut self, levels: &mut Vec<Level>, depth: usize, item: BranchItem) -> Result<()> {
        if depth == levels.len() {
            levels.push(Level::new(Kind::Branch));
        }
        let level = &mut levels[depth];
        let bytes = ELEMENT_SIZE + item.key.len() + ENTRY_BYTES;
        // A branch needs two children. With only one, levels would be added without end, and bbolt would
        // panic.
        if level.open.count() >= 2 && level.open_bytes + TAG_BYTES + bytes > self.page_size {
            self.start_page(levels, depth)?;
        }
        let level = &mut levels[depth];
        level.open_bytes += bytes;
        if let Items::Branch(items) = &mut level.open.items {
            items.push(item);
        }
        Ok(())
    }

    /// Starts a new page on a level and writes the page that was held back.
    fn start_page(&mut self, levels: &mut Vec<Level>, depth: usize) -> Result<()> {
        let level = &mut levels[depth];
        let fresh = empty(level.open.kind());
        let full = std::mem::replace(&mut level.open, fresh);
        level.open_bytes = PAGE_HEADER_SIZE;
        match level.before.replace(full) {
            Some(node) => {
                let item = self.place(&node)?;
                self.add_branch_item(levels, depth + 1, item)
            }
            None => Ok(()),
        }
    }

    /// Writes the remaining pages of all levels, bottom-up. Returns the root page.
    fn finish(&mut self, mut levels: Vec<Level>) -> Result<PageRef> {
        let mut depth = 0;
        loop {
            let level = &mut levels[depth];
            let mut before = level.before.take();
            let open = std::mem::replace(&mut level.open, empty(Kind::Leaf));
            let only = match (&open.items, before.as_mut()) {
                (Items::Branch(items), Some(before)) if items.len() == 1 => {
                    if let Items::Branch(full) = &mut before.items {
                        full.extend_from_slice(items);
                    }
                    None
                }
                _ => Some(open),
            };
            let is_top = depth + 1 == levels.len();
            let mut last = None;
            for node in before.into_iter().chain(only) {
                let item = self.place(&node)?;
                match (is_top, last.take()) {
                    (true, None) => last = Some(item),
                    (true, Some(first)) => {
                        self.add_branch_item(&mut levels, depth + 1, first)?;
                        self.add_branch_item(&mut levels, depth + 1, item)?;
                    }
                    (false, _) => self.add_branch_item(&mut levels, depth + 1, item)?,
                }
            }
            if let Some(BranchItem { child: Child::Page(root), .. }) = last {
                return Ok(root);
            }
            depth += 1;
        }
    }

    /// Appends a page and returns the branch element that points to it.
    fn place(&mut self, node: &Node) -> Result<BranchItem> {
        let pages = node.bytes().div_ceil(self.page_size) as u64;
        let id = self.next_page;
        self.next_page += pages;
        // A valid tree at most doubles: in the worst case each full page is split in two.
        if self.next_page > 2 * self.tx.pages().high_water + 64 {
            return Err(Error::Corrupt { page: 0, what: "more data than the file has room for" });
        }
        let span = Span { start: id, count: pages };
        let crc = node.encode_page(&self.arena, 0..node.count(), span, |at| at.crc, &mut self.buffer)?;
        if self.buffer.len() >= WRITE_BYTES {
            self.flush()?;
        }
        // The key is copied, because its page may be evicted before the branch is written.
        let key = if node.count() == 0 { Vec::new() } else { self.arena.bytes(node.key(0)).to_vec() };
        Ok(BranchItem { key: self.arena.push(&key), child: Child::Page(PageRef { id, crc }) })
    }

    fn flush(&mut self) -> Result<()> {
        let end = self.next_page * self.page_size as u64;
        let start = end - self.buffer.len() as u64;
        self.file.write_at(&self.buffer, start).map_err(Error::io("write the copy"))?;
        self.written_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    fn report(&mut self) -> Result<()> {
        if self.written_bytes - self.reported_bytes < SLICE_BYTES {
            return Ok(());
        }
        self.file.sync_data().map_err(Error::io("sync the copy"))?;
        self.reported_bytes = self.written_bytes;
        let now = self.totals();
        (self.progress)(now).continue_value().ok_or(Error::Stopped)
    }
}
