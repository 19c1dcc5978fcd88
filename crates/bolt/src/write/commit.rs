//! Commit: writes the modified nodes to the file as a new tree.
//!
//! 1. Rebalance: underfull nodes are merged, empty ones removed, and a root with one child is replaced by it.
//! 2. Spill: bottom-up, each modified node is split into newly allocated pages and linked from its parent.
//!    Small buckets are inlined in their parent's leaf. The old pages are freed.
//! 3. Write: the leaves are written in file order, then their ancestors, which store their CRCs. After a sync, the
//!    meta page is written and synced.
//!
//! Only step 3 touches the file, and it overwrites no page that the previous commit can reach.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::checksum;
use crate::db::Shared;
use crate::error::{Error, Result};
use crate::freelist::{self, Span};
use crate::meta::{Meta, NO_FREELIST};
use crate::node::{BranchItem, Child, Items, Node, NodeId};
use crate::page::{BUCKET_FLAG, BUCKET_HEADER_SIZE, BucketHeader, Kind, PageRef};
use crate::seal::Seal;

use super::{BucketId, WriteRoot, WriteTx};

/// Size of the write buffer, large enough to make the system call overhead negligible.
const WRITE_BYTES: usize = 1 << 20;

/// The steps of a commit. bbolt calls the last two together "write".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitPhase {
    Rebalance,
    Spill,
    WritePages,
    WriteMeta,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Writes nothing if nothing has changed.
    Changes,
    /// Also stores the freelist, whatever [`crate::Options::sync_freelist`] says.
    StoreFreelist,
    /// Writes a meta page even if nothing has changed, and adds no signature.
    Repeat,
    /// Like `Repeat`. If the disk has no room for the pages, the commit is undone and the database stays writable.
    Seal,
}

/// A range of a node's elements, to be written as one page and its overflow pages.
struct Dirty {
    span: Span,
    node: NodeId,
    range: Range<usize>,
}

struct Commit<'a> {
    on_finished: &'a mut dyn FnMut(CommitPhase),
    tx: WriteTx,
    page_size: usize,
    txid: u64,
    high_water: u64,
    dirty: Vec<Dirty>,
    /// Free pages reserved for this commit, to keep its writes contiguous.
    run: Option<Span>,
    /// Estimate of the pages still to be allocated. Determines the length of the next `run`.
    expected_pages: u64,
    splits: u64,
    merges: u64,
    /// The CRCs of the pages written so far, by page id.
    crcs: BTreeMap<u64, u32>,
    has_begun_meta_page: bool,
}

impl WriteTx {
    pub(super) fn finish(self, purpose: Purpose, on_finished: &mut dyn FnMut(CommitPhase)) -> Result<()> {
        let store = purpose == Purpose::StoreFreelist || self.shared.options.sync_freelist;
        let is_changed = !self.nodes.is_empty() || self.buckets.iter().any(|bucket| bucket.is_header_changed);
        let is_forced = matches!(purpose, Purpose::Repeat | Purpose::Seal);
        if !is_changed && !is_forced && (!store || self.writer.stored_freelist.is_some()) {
            return Ok(());
        }
        let shared = self.shared.clone();
        let writer = &self.writer;
        let before = (purpose == Purpose::Seal)
            .then(|| (writer.freelist.clone(), writer.stored_freelist, writer.file_size_bytes));
        let mut commit = Commit::new(self, on_finished);
        // Rebalancing changes only this transaction, so the database stays writable if it meets a damaged page.
        commit.rebalance_buckets()?;
        let Err(error) = commit.run(store, shared.options.sign && !is_forced) else { return Ok(()) };
        match before.filter(|_| error.is_out_of_room() && !commit.has_begun_meta_page) {
            Some((freelist, stored_freelist, file_size_bytes)) => {
                let writer = &mut *commit.tx.writer;
                (writer.freelist, writer.stored_freelist) = (freelist, stored_freelist);
                // Gives back the room that the written pages took. A file that stays longer is harmless.
                if shared.file.set_len(file_size_bytes).is_ok() {
                    writer.file_size_bytes = file_size_bytes;
                }
            }
            // The commit has modified the freelist in place. Only reopening the file restores it.
            None => shared.poison(&error),
        }
        Err(error)
    }
}

impl<'a> Commit<'a> {
    fn new(tx: WriteTx, on_finished: &'a mut dyn FnMut(CommitPhase)) -> Commit<'a> {
        let base = tx.base;
        let page_size = base.page_size as usize;
        let expected_pages = tx.nodes.iter().map(|node| node.bytes().div_ceil(page_size) as u64).sum();
        Commit {
            on_finished,
            tx,
            page_size,
            txid: base.txid + 1,
            high_water: base.high_water,
            dirty: Vec::new(),
            run: None,
            expected_pages,
            splits: 0,
            merges: 0,
            crcs: BTreeMap::new(),
            has_begun_meta_page: false,
        }
    }

    fn rebalance_buckets(&mut self) -> Result<()> {
        for index in 0..self.tx.buckets.len() {
            let bucket = &self.tx.buckets[index];
            if let (WriteRoot::Node(root), false) = (bucket.root, bucket.deleted) {
                self.rebalance(root, bucket.fill_percent)?;
            }
        }
        (self.on_finished)(CommitPhase::Rebalance);
        Ok(())
    }

    fn run(&mut self, store_freelist: bool, sign: bool) -> Result<()> {
        let shared = self.tx.shared.clone();
        let readers: Vec<u64> = shared.current.lock().readers.keys().copied().collect();
        self.tx.writer.freelist.release(&readers)?;

        self.spill_bucket(BucketId::ROOT)?;
        let root = match self.tx.slot(BucketId::ROOT)?.root {
            WriteRoot::Page(page) => page,
            other => panic!("root bucket was spilled to {other:?}"),
        };
        for span in std::mem::take(&mut self.tx.freed) {
            self.tx.writer.freelist.free(self.txid, span);
        }
        if let Some(old) = self.tx.writer.stored_freelist.take() {
            self.tx.writer.freelist.free(self.txid, old);
        }
        let list = if store_freelist { Some(self.place_freelist()?) } else { None };
        if let Some(rest) = self.run.take() {
            self.tx.writer.freelist.give_back(rest)?;
        }
        let list = match list {
            // Encoded last, so that it includes the unused part of `run`.
            Some(span) => Some((span, self.encode_freelist(span)?)),
            None => None,
        };
        (self.on_finished)(CommitPhase::Spill);
        let mut written = self.write_pages(&shared, list.as_ref())?;
        (self.on_finished)(CommitPhase::WritePages);
        let freelist_crc = list.as_ref().map_or(0, |(_, bytes)| checksum::of(bytes));
        let meta = Meta {
            page_size: self.tx.base.page_size,
            root: root.id,
            root_sequence: self.tx.slot(BucketId::ROOT)?.sequence,
            freelist: list.map_or(NO_FREELIST, |(span, _)| span.start),
            high_water: self.high_water,
            txid: self.txid,
            is_signed: self.tx.base.is_signed || sign,
            seal: self.crc_of(root).map(|root_crc| Seal {
                position: self.tx.position,
                root_crc,
                freelist_crc,
            }),
            is_seal_damaged: false,
        };
        self.has_begun_meta_page = true;
        written.write(&shared, &meta.encode(meta.txid % 2), meta.txid % 2 * self.page_size as u64)?;
        written.sync(&shared, "sync the meta page")?;
        (self.on_finished)(CommitPhase::WriteMeta);
        self.publish(&shared, meta, written);
        Ok(())
    }

    /// Returns the CRC of an unchanged page, or of one that this commit has written.
    fn crc_of(&self, at: PageRef) -> Option<u32> {
        at.crc.or_else(|| self.crcs.get(&at.id).copied()).filter(|_| self.tx.shared.options.checksums)
    }

    fn publish(&mut self, shared: &Shared, meta: Meta, written: Written) {
        let freelist = &self.tx.writer.freelist;
        let mut current = shared.current.lock();
        assert!(current.meta.txid + 1 == meta.txid, "commit {} after {}", meta.txid, current.meta.txid);
        current.meta = meta;
        let stats = &mut current.stats;
        stats.txid = meta.txid;
        stats.pages = meta.high_water;
        stats.free_pages = freelist.free_pages();
        stats.pending_pages = freelist.pending_pages();
        stats.commits += 1;
        stats.written_pages += written.pages;
        stats.written_bytes += written.bytes;
        stats.writes += written.writes;
        stats.syncs += written.syncs;
        stats.splits += self.splits;
        stats.merges += self.merges;
    }

    /// Spills a bucket and its nested buckets. Returns its value in the parent's leaf if it
    /// changed.
    fn spill_bucket(&mut self, bucket: BucketId) -> Result<Option<Vec<u8>>> {
        let opened: Vec<(Vec<u8>, BucketId)> =
            self.tx.slot(bucket)?.opened.iter().map(|(name, id)| (name.clone(), *id)).collect();
        for (name, inner) in opened {
            if let Some(value) = self.spill_bucket(inner)? {
                let root_crc = match self.tx.slot(inner)?.root {
                    WriteRoot::Page(root) => root.crc,
                    WriteRoot::Inline(_) | WriteRoot::Node(_) => None,
                };
                self.tx.put_item(bucket, &name, &value, BUCKET_FLAG, root_crc)?;
            }
        }
        let slot = self.tx.slot(bucket)?;
        let (sequence, is_header_changed) = (slot.sequence, slot.is_header_changed);
        let header = |root| BucketHeader { root, sequence }.encode().to_vec();
        match slot.root {
            WriteRoot::Page(page) => Ok(is_header_changed.then(|| header(page.id))),
            WriteRoot::Inline(value) => Ok(is_header_changed.then(|| {
                let mut out = header(0);
                out.extend_from_slice(&self.tx.arena.bytes(value)[BUCKET_HEADER_SIZE..]);
                out
            })),
            WriteRoot::Node(id) => {
                let fill_percent = slot.fill_percent;
                let page = match self.collapse_root(id)? {
                    Child::Page(page) => page,
                    Child::Node(id) if bucket != BucketId::ROOT && self.fits_inline(id) => {
                        self.tx.free_node_pages(id);
                        let mut out = header(0);
                        let node = self.tx.node(id);
                        node.encode(&self.tx.arena, 0..node.count(), 0, 1, &mut out)?;
                        return Ok(Some(out));
                    }
                    Child::Node(id) => self.spill_root(id, fill_percent)?,
                };
                self.tx.slot_mut(bucket)?.root = WriteRoot::Page(page);
                Ok(Some(header(page.id)))
            }
        }
    }

    /// Returns whether the node can be stored in its bucket's value: a small leaf without nested buckets.
    fn fits_inline(&self, id: NodeId) -> bool {
        match &self.tx.node(id).items {
            Items::Branch(_) => false,
            Items::Leaf(items) => {
                !items.iter().any(|item| item.is_bucket()) && self.tx.node(id).bytes() <= self.page_size / 4
            }
        }
    }

    /// Merges the underfull nodes below `id`, deepest first.
    fn rebalance(&mut self, id: NodeId, fill_percent: f64) -> Result<()> {
        if self.tx.node(id).kind() == Kind::Leaf {
            return Ok(());
        }
        for index in 0..self.tx.branch(id).len() {
            if let Child::Node(child) = self.tx.branch(id)[index].child {
                self.rebalance(child, fill_percent)?;
            }
        }
        self.join_children(id, fill_percent)
    }

    /// Removes the empty children of a branch, and merges each small one with a sibling if both fit in one
    /// page. A branch with a single child is always merged, because bbolt cannot handle one.
    fn join_children(&mut self, id: NodeId, fill_percent: f64) -> Result<()> {
        let threshold_bytes = (self.page_size as f64 * fill_percent) as usize / 2;
        let mut index = 0;
        while index < self.tx.branch(id).len() {
            let child = match self.tx.branch(id)[index].child {
                Child::Node(child) if self.tx.node(child).shrunk => child,
                Child::Node(_) | Child::Page(_) => {
                    index += 1;
                    continue;
                }
            };
            let node = self.tx.node(child);
            let (count, bytes) = (node.count(), node.bytes());
            if count == 0 {
                self.tx.free_node_pages(child);
                self.tx.branch_mut(id).remove(index);
                self.tx.node_mut(id).shrunk = true;
                continue;
            }
            let (count_min, must) = match node.kind() {
                Kind::Leaf => (1, false),
                Kind::Branch => (2, count < 2),
            };
            if bytes > threshold_bytes && count > count_min {
                index += 1;
                continue;
            }
            match self.partner(id, index, bytes, must)? {
                Some(left) => {
                    self.join(id, left, fill_percent)?;
                    index = left;
                }
                None => index += 1,
            }
        }
        Ok(())
    }

    /// Picks a sibling to merge child `index` with. Returns the index of the left one of the pair.
    fn partner(&self, id: NodeId, index: usize, bytes: usize, must: bool) -> Result<Option<usize>> {
        let count = self.tx.branch(id).len();
        let left = index.checked_sub(1);
        let right = (index + 1 < count).then_some(index);
        for (start, neighbour) in [(left, index.wrapping_sub(1)), (right, index + 1)] {
            if start.is_none() {
                continue;
            }
            let used = match self.tx.branch(id)[neighbour].child {
                Child::Node(node) => self.tx.node(node).bytes(),
                Child::Page(page) => {
                    match self.tx.arena.pages().page(page).and_then(|page| page.used_bytes()) {
                        Ok(used) => used,
                        // A damaged neighbour is left as it is. Its readers report it.
                        Err(_) => continue,
                    }
                }
            };
            if used + bytes - crate::page::PAGE_HEADER_SIZE <= self.page_size {
                return Ok(start);
            }
        }
        Ok(if must { left.or(right) } else { None })
    }

    /// Merges children `left` and `left + 1` of a branch.
    fn join(&mut self, id: NodeId, left: usize, fill_percent: f64) -> Result<()> {
        let first = self.tx.child_node(id, left)?;
        let second = self.tx.child_node(id, left + 1)?;
        let node = std::mem::replace(self.tx.node_mut(second), Node::empty_leaf());
        self.tx.freed.extend(node.span);
        match (&mut self.tx.node_mut(first).items, node.items) {
            (Items::Leaf(items), Items::Leaf(mut more)) => items.append(&mut more),
            (Items::Branch(items), Items::Branch(mut more)) => items.append(&mut more),
            _ => return Err(Error::Corrupt { page: self.tx.base.root, what: "leaf beside a branch" }),
        }
        self.tx.branch_mut(id).remove(left + 1);
        self.tx.node_mut(first).shrunk = true;
        self.tx.node_mut(id).shrunk = true;
        self.merges += 1;
        // A child that had no sibling to merge with may have one now.
        match self.tx.node(first).kind() {
            Kind::Branch => self.join_children(first, fill_percent),
            Kind::Leaf => Ok(()),
        }
    }

    /// Replaces a root with one child by that child, and a root without children by an empty leaf.
    fn collapse_root(&mut self, root: NodeId) -> Result<Child> {
        let mut id = root;
        loop {
            let only = match &self.tx.node(id).items {
                Items::Branch(items) if items.is_empty() => {
                    self.tx.node_mut(id).items = Items::Leaf(Vec::new());
                    return Ok(Child::Node(id));
                }
                Items::Branch(items) if items.len() == 1 => items[0].child,
                Items::Branch(_) | Items::Leaf(_) => return Ok(Child::Node(id)),
            };
            self.tx.free_node_pages(id);
            match only {
                Child::Page(page) => return Ok(Child::Page(page)),
                Child::Node(child) => id = child,
            }
        }
    }

    fn spill_root(&mut self, id: NodeId, fill_percent: f64) -> Result<PageRef> {
        let mut pieces = self.spill(id, fill_percent)?;
        while pieces.len() > 1 {
            let root = Node { span: None, shrunk: false, items: Items::Branch(pieces) };
            let root = self.tx.add_node(root);
            pieces = self.place(root, fill_percent);
        }
        match pieces[0].child {
            Child::Page(page) => Ok(page),
            Child::Node(node) => panic!("node {node:?} was not placed"),
        }
    }

    /// Allocates pages for `id` and its modified descendants. Returns the branch elements that point to
    /// `id`'s pages.
    fn spill(&mut self, id: NodeId, fill_percent: f64) -> Result<Vec<BranchItem>> {
        if self.tx.node(id).kind() == Kind::Branch {
            let items = std::mem::take(self.tx.branch_mut(id));
            let mut placed = Vec::with_capacity(items.len());
            for item in items {
                match item.child {
                    Child::Page(_) => placed.push(item),
                    Child::Node(child) => placed.append(&mut self.spill(child, fill_percent)?),
                }
            }
            *self.tx.branch_mut(id) = placed;
        }
        Ok(self.place(id, fill_percent))
    }

    /// Splits a node and allocates its pages. An empty node, which must be a root, gets one page and an empty
    /// key.
    fn place(&mut self, id: NodeId, fill_percent: f64) -> Vec<BranchItem> {
        self.tx.free_node_pages(id);
        let threshold_bytes = (self.page_size as f64 * fill_percent) as usize;
        let pieces = self.tx.node(id).split(self.page_size, threshold_bytes);
        self.splits += u64::from(pieces.len() > 1);
        let mut placed = Vec::with_capacity(pieces.len());
        for range in pieces {
            let node = self.tx.node(id);
            let key = match node.count() {
                0 => self.tx.arena.push(b""),
                _ => node.key(range.start),
            };
            let bytes = self.tx.node(id).bytes_of(range.clone());
            let span = self.allocate(bytes.div_ceil(self.page_size) as u64);
            self.dirty.push(Dirty { span, node: id, range });
            placed.push(BranchItem { key, child: Child::Page(PageRef::unchecked(span.start)) });
        }
        placed
    }

    fn allocate(&mut self, count: u64) -> Span {
        let freelist = &mut self.tx.writer.freelist;
        self.expected_pages = self.expected_pages.saturating_sub(count);
        if self.run.is_none() && count == 1 {
            self.run = freelist.allocate_run(self.expected_pages + 1);
        }
        let start = match &mut self.run {
            Some(run) if run.count >= count => {
                let start = run.start;
                *run = Span { start: run.start + count, count: run.count - count };
                if run.count == 0 {
                    self.run = None;
                }
                start
            }
            _ => match freelist.allocate(count) {
                Some(start) => start,
                None => {
                    let start = self.high_water;
                    self.high_water += count;
                    start
                }
            },
        };
        freelist.note_allocation(self.txid, start);
        // The bits are from the pages' previous content, which no reader sees any more.
        (start..start + count).for_each(|page| self.tx.shared.checked.remove(page));
        Span { start, count }
    }

    /// Allocates the pages that will store the freelist.
    fn place_freelist(&mut self) -> Result<Span> {
        let freelist = &self.tx.writer.freelist;
        let ids = freelist.free_pages() + freelist.pending_pages() + self.run.map_or(0, |run| run.count);
        let count = freelist::pages_for(ids, self.tx.base.page_size);
        let span = self.allocate(count);
        self.tx.writer.stored_freelist = Some(span);
        Ok(span)
    }

    fn encode_freelist(&self, span: Span) -> Result<Vec<u8>> {
        Ok(freelist::encode(&self.tx.writer.freelist.unused()?, span, self.tx.base.page_size))
    }

    /// Writes and syncs all pages but the meta page.
    fn write_pages(&mut self, shared: &Shared, list: Option<&(Span, Vec<u8>)>) -> Result<Written> {
        let page_size = self.page_size as u64;
        let mut written = Written::default();
        let needed_bytes = self.high_water * page_size;
        if needed_bytes > self.tx.writer.file_size_bytes {
            let grown = shared.grown_size(needed_bytes)?;
            shared.file.set_len(grown).map_err(Error::io("grow the database file"))?;
            self.tx.writer.file_size_bytes = grown;
        }
        // Parents keep the order in which they were placed, which is after their children.
        let tx = &self.tx;
        self.dirty.sort_by_cached_key(|dirty| match tx.node(dirty.node).is_parent(dirty.range.clone()) {
            true => u64::MAX,
            false => dirty.span.start,
        });
        let mut buffer = std::mem::take(&mut self.tx.writer.buffer);
        buffer.clear();
        let mut buffer_start = 0;
        for dirty in &self.dirty {
            let offset = dirty.span.start * page_size;
            let end = buffer_start + buffer.len() as u64;
            if !buffer.is_empty() && (offset != end || buffer.len() >= WRITE_BYTES) {
                written.write(shared, &buffer, buffer_start)?;
                buffer.clear();
            }
            if buffer.is_empty() {
                buffer_start = offset;
            }
            let node = self.tx.node(dirty.node);
            let crc_of = |at| self.crc_of(at);
            let crc =
                node.encode_page(&self.tx.arena, dirty.range.clone(), dirty.span, crc_of, &mut buffer)?;
            if let Some(crc) = crc {
                assert!(
                    self.crcs.insert(dirty.span.start, crc).is_none(),
                    "page {} written twice",
                    dirty.span.start
                );
            }
        }
        self.tx.sources.iter().try_for_each(|source| self.tx.arena.pages().recheck(*source))?;
        if !buffer.is_empty() {
            written.write(shared, &buffer, buffer_start)?;
        }
        if let Some((span, bytes)) = list {
            written.write(shared, bytes, span.start * page_size)?;
        }
        written.sync(shared, "sync the database file")?;
        buffer.clear();
        buffer.shrink_to(4 * WRITE_BYTES);
        self.tx.writer.buffer = buffer;
        written.pages = self.dirty.iter().map(|dirty| dirty.span.count).sum();
        Ok(written)
    }
}

#[derive(Default)]
struct Written {
    pages: u64,
    bytes: u64,
    writes: u64,
    syncs: u64,
}

impl Written {
    fn write(&mut self, shared: &Shared, bytes: &[u8], offset: u64) -> Result<()> {
        shared.file.write_at(bytes, offset).map_err(Error::io("write to the database file"))?;
        self.bytes += bytes.len() as u64;
        self.writes += 1;
        Ok(())
    }

    fn sync(&mut self, shared: &Shared, action: &'static str) -> Result<()> {
        if !shared.options.no_sync {
            shared.file.sync_data().map_err(Error::io(action))?;
            self.syncs += 1;
        }
        Ok(())
    }
}
