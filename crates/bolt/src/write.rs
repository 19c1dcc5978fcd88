//! Write transactions. Changes are buffered in in-memory copies of the modified pages.

mod commit;
mod sealing;

pub use commit::CommitPhase;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{ArcMutexGuard, RawMutex};

use crate::arena::{Arena, Slice};
use crate::db::{Layout, Shared, Writer};
use crate::error::{Error, Result};
use crate::freelist::Span;
use crate::meta::Meta;
use crate::node::{BranchItem, Child, Items, LeafItem, Node, NodeId};
use crate::page::{
    BUCKET_FLAG, BUCKET_HEADER_SIZE, BucketHeader, DEPTH_MAX, Kind, LEAF_FLAG, PAGE_HEADER_SIZE, Page,
    PageRef, write_header,
};
use crate::seal::Position;
use crate::{KEY_SIZE_MAX, VALUE_SIZE_MAX};

const FILL_PERCENT_DEFAULT: f64 = 0.5;
/// Fill factor for buckets that are mostly appended to, such as etcd's `key`.
pub const FILL_PERCENT_APPEND: f64 = 0.9;

/// A bucket of one write transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BucketId(u32);

impl BucketId {
    /// The bucket that holds the top-level buckets.
    pub const ROOT: BucketId = BucketId(0);
}

#[derive(Clone, Copy, Debug)]
enum WriteRoot {
    Page(PageRef),
    /// The whole value of an inline bucket's element.
    Inline(Slice),
    Node(NodeId),
}

struct WriteBucket {
    root: WriteRoot,
    sequence: u64,
    /// The sequence or the root's CRC changed, so the bucket's element must be written even when nothing else did.
    is_header_changed: bool,
    fill_percent: f64,
    /// Nested buckets that were opened in this transaction.
    opened: BTreeMap<Vec<u8>, BucketId>,
    deleted: bool,
}

impl WriteBucket {
    fn new(root: WriteRoot, sequence: u64) -> WriteBucket {
        WriteBucket {
            root,
            sequence,
            is_header_changed: false,
            fill_percent: FILL_PERCENT_DEFAULT,
            opened: BTreeMap::new(),
            deleted: false,
        }
    }
}

/// The exclusive write transaction. Nothing is written before [`WriteTx::commit`]; dropping it rolls it back.
pub struct WriteTx {
    shared: Arc<Shared>,
    writer: ArcMutexGuard<RawMutex, Writer>,
    /// The state this transaction began with.
    base: Meta,
    arena: Arena,
    nodes: Vec<Node>,
    buckets: Vec<WriteBucket>,
    /// Pages of the base state that this transaction has freed so far.
    freed: Vec<Span>,
    /// Pages read while deleting buckets. More than the file holds means that the tree is corrupt.
    walked: u64,
    /// The pages that nodes were read from. Their bytes are only copied at the commit, which checks them again.
    sources: Vec<PageRef>,
    position: Position,
}

impl WriteTx {
    pub(crate) fn new(shared: Arc<Shared>, writer: ArcMutexGuard<RawMutex, Writer>, base: Meta) -> WriteTx {
        let arena = Arena::new(shared.pages(&base));
        let root = WriteBucket::new(WriteRoot::Page(base.root_ref()), base.root_sequence);
        WriteTx {
            shared,
            writer,
            base,
            arena,
            nodes: Vec::new(),
            buckets: vec![root],
            freed: Vec::new(),
            walked: 0,
            sources: Vec::new(),
            position: base.seal.map(|seal| seal.position).unwrap_or_default(),
        }
    }

    /// Returns the position that the commit's seal will hold. It starts as that of the previous commit.
    pub fn position(&self) -> Position {
        self.position
    }

    /// Sets the position for the commit's seal. This alone does not make a transaction write anything.
    pub fn set_position(&mut self, position: Position) {
        self.position = position;
    }

    /// Returns the txid that the commit will have.
    pub fn txid(&self) -> u64 {
        self.base.txid + 1
    }

    /// Looks up a top-level bucket.
    pub fn bucket(&mut self, name: &[u8]) -> Result<Option<BucketId>> {
        self.bucket_in(BucketId::ROOT, name)
    }

    pub fn bucket_in(&mut self, parent: BucketId, name: &[u8]) -> Result<Option<BucketId>> {
        if let Some(id) = self.slot(parent)?.opened.get(name) {
            return Ok(Some(*id));
        }
        let Some(item) = self.find(parent, name)? else { return Ok(None) };
        if !item.is_bucket() {
            return Err(Error::IncompatibleValue);
        }
        let header = BucketHeader::parse(self.arena.bytes(item.value))?;
        let root = match header.root {
            0 => WriteRoot::Inline(item.value),
            id => WriteRoot::Page(PageRef { id, crc: item.root_crc }),
        };
        let id = BucketId(self.buckets.len() as u32);
        self.buckets.push(WriteBucket::new(root, header.sequence));
        self.slot_mut(parent)?.opened.insert(name.to_vec(), id);
        Ok(Some(id))
    }

    /// Opens a top-level bucket, creating it if needed.
    pub fn create_bucket_if_missing(&mut self, name: &[u8]) -> Result<BucketId> {
        self.create_bucket_in_if_missing(BucketId::ROOT, name)
    }

    pub fn create_bucket_in_if_missing(&mut self, parent: BucketId, name: &[u8]) -> Result<BucketId> {
        if let Some(id) = self.bucket_in(parent, name)? {
            return Ok(id);
        }
        if parent != BucketId::ROOT && self.shared.options.layout == Layout::Flat {
            return Err(Error::NestedBucket);
        }
        let mut value = [0; BUCKET_HEADER_SIZE + PAGE_HEADER_SIZE];
        write_header(&mut value[BUCKET_HEADER_SIZE..], 0, LEAF_FLAG, 0, 0);
        self.put_item(parent, name, &value, BUCKET_FLAG, None)?;
        self.bucket_in(parent, name)?.ok_or(Error::BucketNotFound)
    }

    /// Deletes a top-level bucket and its content. Its [`BucketId`] and those of nested buckets become
    /// invalid.
    pub fn delete_bucket(&mut self, name: &[u8]) -> Result<()> {
        self.delete_bucket_in(BucketId::ROOT, name)
    }

    pub fn delete_bucket_in(&mut self, parent: BucketId, name: &[u8]) -> Result<()> {
        let Some(id) = self.bucket_in(parent, name)? else { return Err(Error::BucketNotFound) };
        self.release_bucket(id, 0)?;
        self.slot_mut(parent)?.opened.remove(name);
        let (leaf, index) = self.locate(parent, name)?;
        let index = index.ok_or(Error::BucketNotFound)?;
        self.remove_item(leaf, index);
        Ok(())
    }

    /// Sets how full pages are after a split (0.1 to 1.0), for this transaction only.
    pub fn set_fill_percent(&mut self, bucket: BucketId, fill_percent: f64) -> Result<()> {
        self.slot_mut(bucket)?.fill_percent = fill_percent.clamp(0.1, 1.0);
        Ok(())
    }

    pub fn sequence(&self, bucket: BucketId) -> Result<u64> {
        Ok(self.slot(bucket)?.sequence)
    }

    pub fn set_sequence(&mut self, bucket: BucketId, sequence: u64) -> Result<()> {
        let slot = self.slot_mut(bucket)?;
        slot.is_header_changed |= slot.sequence != sequence;
        slot.sequence = sequence;
        Ok(())
    }

    /// Returns the value of `key`, including uncommitted changes, or `None` if the key is missing or is a
    /// bucket.
    pub fn get(&self, bucket: BucketId, key: &[u8]) -> Result<Option<&[u8]>> {
        let item = self.find(bucket, key)?.filter(|item| !item.is_bucket());
        Ok(item.map(|item| self.arena.bytes(item.value)))
    }

    pub fn put(&mut self, bucket: BucketId, key: &[u8], value: &[u8]) -> Result<()> {
        self.put_item(bucket, key, value, 0, None)
    }

    /// Deletes `key` and returns whether it existed.
    pub fn delete(&mut self, bucket: BucketId, key: &[u8]) -> Result<bool> {
        // Look the key up first, so that a missing key does not cause its leaf to be copied.
        match self.find(bucket, key)? {
            None => return Ok(false),
            Some(item) if item.is_bucket() => return Err(Error::IncompatibleValue),
            Some(_) => {}
        }
        let (leaf, index) = self.locate(bucket, key)?;
        match index {
            Some(index) => self.remove_item(leaf, index),
            None => return Ok(false),
        }
        Ok(true)
    }

    /// Writes and syncs all changes. After a failed commit, the database rejects further writes, unless the commit
    /// only met a damaged page while it merged nodes. [`crate::Db::poison`] tells which.
    pub fn commit(self) -> Result<()> {
        self.commit_observed(&mut |_| {})
    }

    /// Commits, and calls `on_finished` after each phase so that the caller can time it. A phase may be reported
    /// several times.
    pub fn commit_observed(self, on_finished: &mut dyn FnMut(CommitPhase)) -> Result<()> {
        self.finish(commit::Purpose::Changes, on_finished)
    }

    pub(crate) fn commit_with_freelist(self) -> Result<()> {
        self.finish(commit::Purpose::StoreFreelist, &mut |_| {})
    }

    pub(crate) fn commit_unchanged(self) -> Result<()> {
        self.finish(commit::Purpose::Repeat, &mut |_| {})
    }

    fn slot(&self, bucket: BucketId) -> Result<&WriteBucket> {
        self.buckets.get(bucket.0 as usize).filter(|slot| !slot.deleted).ok_or(Error::BucketNotFound)
    }

    fn slot_mut(&mut self, bucket: BucketId) -> Result<&mut WriteBucket> {
        self.buckets.get_mut(bucket.0 as usize).filter(|slot| !slot.deleted).ok_or(Error::BucketNotFound)
    }

    fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.0 as usize]
    }

    fn node_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id.0 as usize]
    }

    fn branch_mut(&mut self, id: NodeId) -> &mut Vec<BranchItem> {
        match &mut self.nodes[id.0 as usize].items {
            Items::Branch(items) => items,
            Items::Leaf(_) => panic!("node {id:?} is a leaf"),
        }
    }

    fn branch(&self, id: NodeId) -> &[BranchItem] {
        match &self.nodes[id.0 as usize].items {
            Items::Branch(items) => items,
            Items::Leaf(_) => panic!("node {id:?} is a leaf"),
        }
    }

    fn add_node(&mut self, node: Node) -> NodeId {
        let id = NodeId(self.nodes.len() as u32);
        self.nodes.push(node);
        id
    }

    fn read_node(&mut self, at: PageRef) -> Result<Node> {
        let node = Node::read(&self.arena.pages().page(at)?)?;
        self.sources.push(at);
        Ok(node)
    }

    /// Returns the node of a branch's child, loading it from its page if needed.
    fn child_node(&mut self, branch: NodeId, index: usize) -> Result<NodeId> {
        match self.branch(branch)[index].child {
            Child::Node(id) => Ok(id),
            Child::Page(page) => {
                let node = self.read_node(page)?;
                let id = self.add_node(node);
                self.branch_mut(branch)[index].child = Child::Node(id);
                Ok(id)
            }
        }
    }

    fn inline_page(&self, value: Slice) -> Result<Page<'_>> {
        Page::inline(self.arena.bytes(value), 0)
    }

    fn root_node(&mut self, bucket: BucketId) -> Result<NodeId> {
        let node = match self.slot(bucket)?.root {
            WriteRoot::Node(id) => return Ok(id),
            WriteRoot::Page(page) => self.read_node(page)?,
            WriteRoot::Inline(value) => {
                let count = self.inline_page(value)?.count;
                let items: Vec<LeafItem> =
                    (0..count).map(|index| self.inline_item(value, index)).collect::<Result<_>>()?;
                if items.iter().any(|item| item.key.len() == 0) {
                    return Err(Error::Corrupt { page: 0, what: "empty key in an inline bucket" });
                }
                let node = Node { items: Items::Leaf(items), ..Node::empty_leaf() };
                if node.content_bytes(0..count) > value.len() {
                    return Err(Error::Corrupt { page: 0, what: "elements overlap" });
                }
                node
            }
        };
        let id = self.add_node(node);
        self.slot_mut(bucket)?.root = WriteRoot::Node(id);
        Ok(id)
    }

    /// Loads and returns the leaf node that covers `key`.
    fn leaf_for(&mut self, bucket: BucketId, key: &[u8]) -> Result<NodeId> {
        let mut id = self.root_node(bucket)?;
        for _ in 0..DEPTH_MAX {
            if self.node(id).kind() == Kind::Leaf {
                return Ok(id);
            }
            let index = self.node(id).child_index(&self.arena, key);
            id = self.child_node(id, index)?;
        }
        Err(Error::Corrupt { page: self.base.root, what: "tree too deep" })
    }

    /// Returns the leaf node that covers `key`, and the key's index if it exists.
    fn locate(&mut self, bucket: BucketId, key: &[u8]) -> Result<(NodeId, Option<usize>)> {
        let leaf = self.leaf_for(bucket, key)?;
        let (index, exact) = self.node(leaf).lower_bound(&self.arena, key);
        Ok((leaf, exact.then_some(index)))
    }

    fn remove_item(&mut self, leaf: NodeId, index: usize) {
        let node = self.node_mut(leaf);
        node.shrunk = true;
        match &mut node.items {
            Items::Leaf(items) => items.remove(index),
            Items::Branch(_) => panic!("node {leaf:?} is a branch"),
        };
    }

    fn put_item(
        &mut self,
        bucket: BucketId,
        key: &[u8],
        value: &[u8],
        flags: u32,
        root_crc: Option<u32>,
    ) -> Result<()> {
        if key.is_empty() {
            return Err(Error::KeyRequired);
        }
        if key.len() > KEY_SIZE_MAX {
            return Err(Error::KeyTooLarge { size_bytes: key.len() });
        }
        if value.len() > VALUE_SIZE_MAX {
            return Err(Error::ValueTooLarge { size_bytes: value.len() });
        }
        if bucket == BucketId::ROOT && flags & BUCKET_FLAG == 0 {
            return Err(Error::IncompatibleValue); // as bbolt: only buckets at the top
        }
        let leaf = self.leaf_for(bucket, key)?;
        let (index, exact) = self.node(leaf).lower_bound(&self.arena, key);
        let value = self.arena.push(value);
        let fresh = if exact { None } else { Some(self.arena.push(key)) };
        let Items::Leaf(items) = &mut self.nodes[leaf.0 as usize].items else {
            panic!("node {leaf:?} is a branch");
        };
        match fresh {
            Some(key) => items.insert(index, LeafItem { key, value, flags, root_crc }),
            None if (items[index].flags ^ flags) & BUCKET_FLAG != 0 => return Err(Error::IncompatibleValue),
            None => items[index] = LeafItem { value, root_crc, ..items[index] },
        }
        Ok(())
    }

    /// Looks a key up without copying pages.
    fn find(&self, bucket: BucketId, key: &[u8]) -> Result<Option<LeafItem>> {
        let mut page = match self.slot(bucket)?.root {
            WriteRoot::Inline(value) => {
                let page = self.inline_page(value)?;
                let (index, exact) = page.lower_bound(key)?;
                return if exact { self.inline_item(value, index).map(Some) } else { Ok(None) };
            }
            WriteRoot::Page(page) => page,
            WriteRoot::Node(mut id) => loop {
                let node = self.node(id);
                let index = match &node.items {
                    Items::Branch(_) => node.child_index(&self.arena, key),
                    Items::Leaf(items) => {
                        let (index, exact) = node.lower_bound(&self.arena, key);
                        return Ok(exact.then(|| items[index]));
                    }
                };
                match self.branch(id)[index].child {
                    Child::Node(child) => id = child,
                    Child::Page(page) => break page,
                }
            },
        };
        for _ in 0..DEPTH_MAX {
            let seen = self.arena.pages().page(page)?;
            if seen.kind == Kind::Branch {
                page = seen.child(seen.child_index(key)?);
                continue;
            }
            let (index, exact) = seen.lower_bound(key)?;
            if !exact {
                return Ok(None);
            }
            let element = seen.leaf(index)?;
            let (key, value) = (element.key_ref().into(), element.value_ref().into());
            return Ok(Some(LeafItem {
                key,
                value,
                flags: element.flags,
                root_crc: element.bucket_page.crc,
            }));
        }
        Err(Error::Corrupt { page: page.id, what: "tree too deep" })
    }

    /// Returns an element of an inline bucket. `value` may be in the file or in the arena.
    fn inline_item(&self, value: Slice, index: usize) -> Result<LeafItem> {
        // With the page at offset 0, element offsets count from the value.
        let element = self.inline_page(value)?.leaf(index)?;
        let (key, inner) = (element.key_ref(), element.value_ref());
        Ok(LeafItem {
            key: value.part(key.offset, key.len),
            value: value.part(inner.offset, inner.len),
            flags: element.flags,
            root_crc: None,
        })
    }

    /// Frees all pages of a bucket and of its nested buckets.
    fn release_bucket(&mut self, bucket: BucketId, bucket_depth: usize) -> Result<()> {
        if bucket_depth > DEPTH_MAX {
            return Err(Error::Corrupt { page: 0, what: "buckets nested too deeply" });
        }
        // Open nested buckets with `bucket_in`, which sees this transaction's changes to them.
        for name in self.bucket_names(bucket)? {
            if let Some(inner) = self.bucket_in(bucket, &name)? {
                self.release_bucket(inner, bucket_depth + 1)?;
            }
        }
        match self.slot(bucket)?.root {
            WriteRoot::Inline(_) => {}
            WriteRoot::Page(page) => self.release_pages(page)?,
            WriteRoot::Node(id) => self.release_nodes(id)?,
        }
        self.slot_mut(bucket)?.deleted = true;
        Ok(())
    }

    /// Frees the pages that a node was read from.
    fn free_node_pages(&mut self, id: NodeId) {
        self.freed.extend(self.nodes[id.0 as usize].span.take());
    }

    fn release_nodes(&mut self, id: NodeId) -> Result<()> {
        self.free_node_pages(id);
        if self.node(id).kind() == Kind::Branch {
            for index in 0..self.node(id).count() {
                match self.branch(id)[index].child {
                    Child::Node(child) => self.release_nodes(child)?,
                    Child::Page(page) => self.release_pages(page)?,
                }
            }
        }
        Ok(())
    }

    fn release_pages(&mut self, root: PageRef) -> Result<()> {
        let mut waiting = vec![root];
        let mut released = 0;
        while let Some(at) = waiting.pop() {
            let page = self.arena.pages().page(at)?;
            released += 1;
            if released > self.base.high_water {
                return Err(page.corrupt("tree references a page more than once"));
            }
            if page.kind == Kind::Branch {
                waiting.extend((0..page.count).map(|index| page.child(index)));
            }
            self.freed.push(Span { start: at.id, count: 1 + u64::from(page.overflow) });
        }
        Ok(())
    }

    /// Returns the names of the buckets nested in `bucket`.
    fn bucket_names(&mut self, bucket: BucketId) -> Result<Vec<Vec<u8>>> {
        let mut names = Vec::new();
        let mut waiting = Vec::new();
        match self.slot(bucket)?.root {
            WriteRoot::Inline(_) => {} // none, by definition
            WriteRoot::Page(page) => waiting.push(Child::Page(page)),
            WriteRoot::Node(id) => waiting.push(Child::Node(id)),
        }
        let mut walked = self.walked;
        while let Some(child) = waiting.pop() {
            match child {
                Child::Node(id) => match &self.node(id).items {
                    Items::Branch(items) => waiting.extend(items.iter().map(|item| item.child)),
                    Items::Leaf(items) => {
                        let buckets = items.iter().filter(|item| item.is_bucket());
                        names.extend(buckets.map(|item| self.arena.bytes(item.key).to_vec()));
                    }
                },
                Child::Page(at) => {
                    let page = self.arena.pages().page(at)?;
                    walked += 1;
                    if walked > self.base.high_water {
                        return Err(page.corrupt("tree references a page more than once"));
                    }
                    for index in 0..page.count {
                        match page.kind {
                            Kind::Branch => waiting.push(Child::Page(page.child(index))),
                            Kind::Leaf if page.is_bucket(index) => names.push(page.key(index)?.to_vec()),
                            Kind::Leaf => {}
                        }
                    }
                }
            }
        }
        self.walked = walked;
        Ok(names)
    }
}
