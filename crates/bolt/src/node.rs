//! The in-memory copy of a modified page, and how it is split and encoded into pages again.

use std::ops::Range;

use crate::arena::{Arena, Slice};
use crate::checksum::{self, ENTRY_BYTES};
use crate::error::{Error, Result};
use crate::freelist::Span;
use crate::page::{
    BRANCH_FLAG, BUCKET_FLAG, BucketHeader, ELEMENT_SIZE, Kind, LEAF_FLAG, PAGE_HEADER_SIZE, Page, PageRef,
    write_header,
};

/// The size of a branch page without its elements, keys and CRCs.
const EMPTY_BRANCH_BYTES: usize = PAGE_HEADER_SIZE + checksum::TAG_BYTES;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeId(pub u32);

#[derive(Clone, Copy, Debug)]
pub(crate) struct LeafItem {
    pub key: Slice,
    pub value: Slice,
    pub flags: u32,
    /// For a bucket with pages of its own: the CRC of its root page, if it is known.
    pub root_crc: Option<u32>,
}

impl LeafItem {
    pub fn is_bucket(&self) -> bool {
        self.flags & BUCKET_FLAG != 0
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Child {
    /// An unmodified page in the file.
    Page(PageRef),
    Node(NodeId),
}

impl Child {
    fn page(self) -> Option<PageRef> {
        match self {
            Child::Page(at) => Some(at),
            Child::Node(_) => None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct BranchItem {
    pub key: Slice,
    pub child: Child,
}

#[derive(Debug)]
pub(crate) enum Items {
    Leaf(Vec<LeafItem>),
    Branch(Vec<BranchItem>),
}

#[derive(Debug)]
pub(crate) struct Node {
    /// The pages it was read from, to be freed when it is written elsewhere.
    pub span: Option<Span>,
    /// An element was removed, so the node may have to be merged with a sibling.
    pub shrunk: bool,
    pub items: Items,
}

impl Node {
    pub fn empty_leaf() -> Node {
        Node { span: None, shrunk: false, items: Items::Leaf(Vec::new()) }
    }

    /// Reads all elements of a page. The node of an inline bucket (page id 0) has no span.
    pub fn read(page: &Page<'_>) -> Result<Node> {
        let items = match page.kind {
            Kind::Leaf => {
                let mut items = Vec::with_capacity(page.count + 1);
                for index in 0..page.count {
                    let element = page.leaf(index)?;
                    if element.key.is_empty() {
                        return Err(page.corrupt("empty key"));
                    }
                    items.push(LeafItem {
                        key: element.key_ref().into(),
                        value: element.value_ref().into(),
                        flags: element.flags,
                        root_crc: element.bucket_page.crc,
                    });
                }
                Items::Leaf(items)
            }
            Kind::Branch => {
                let mut items = Vec::with_capacity(page.count + 1);
                for index in 0..page.count {
                    let key = page.key_ref(index)?;
                    if key.len == 0 {
                        return Err(page.corrupt("empty key"));
                    }
                    items.push(BranchItem { key: key.into(), child: Child::Page(page.child(index)) });
                }
                Items::Branch(items)
            }
        };
        let span = (page.id != 0).then_some(Span { start: page.id, count: 1 + u64::from(page.overflow) });
        let node = Node { span, shrunk: false, items };
        if node.content_bytes(0..node.count()) > page.size_bytes() {
            return Err(page.corrupt("elements overlap"));
        }
        Ok(node)
    }

    pub fn kind(&self) -> Kind {
        match self.items {
            Items::Leaf(_) => Kind::Leaf,
            Items::Branch(_) => Kind::Branch,
        }
    }

    pub fn count(&self) -> usize {
        match &self.items {
            Items::Leaf(items) => items.len(),
            Items::Branch(items) => items.len(),
        }
    }

    pub fn key(&self, index: usize) -> Slice {
        match &self.items {
            Items::Leaf(items) => items[index].key,
            Items::Branch(items) => items[index].key,
        }
    }

    fn item_bytes(&self, index: usize) -> usize {
        ELEMENT_SIZE
            + match &self.items {
                Items::Leaf(items) => items[index].key.len() + items[index].value.len(),
                Items::Branch(items) => items[index].key.len(),
            }
    }

    /// Returns the encoded size of the header and the elements in `range`.
    pub fn content_bytes(&self, range: Range<usize>) -> usize {
        PAGE_HEADER_SIZE + range.map(|index| self.item_bytes(index)).sum::<usize>()
    }

    /// Returns the size of a page with the elements in `range`, and with room for the CRCs of its children.
    pub fn bytes_of(&self, range: Range<usize>) -> usize {
        let entries = match &self.items {
            Items::Leaf(items) => items[range.clone()].iter().filter(|item| item.is_bucket()).count(),
            Items::Branch(_) => range.len(),
        };
        self.content_bytes(range) + checksum::table_bytes(entries)
    }

    pub fn bytes(&self) -> usize {
        self.bytes_of(0..self.count())
    }

    /// Returns the index of the first key that is at least `key`, and whether it equals `key`.
    pub fn lower_bound(&self, arena: &Arena, key: &[u8]) -> (usize, bool) {
        let (mut low, mut high) = (0, self.count());
        // Appending is the common case by far.
        if high > 0 && arena.bytes(self.key(high - 1)) < key {
            return (high, false);
        }
        while low < high {
            let middle = (low + high) / 2;
            match arena.bytes(self.key(middle)).cmp(key) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return (middle, true),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        (low, false)
    }

    /// Returns the index of the child that covers `key`, like [`Page::child_index`].
    pub fn child_index(&self, arena: &Arena, key: &[u8]) -> usize {
        let (index, exact) = self.lower_bound(arena, key);
        if exact { index } else { index.saturating_sub(1) }
    }

    /// Splits the elements into pages filled to `threshold_bytes`, unless all fit in one page. Every branch
    /// keeps at least two children, because bbolt panics when it merges an only child.
    pub fn split(&self, page_size: usize, threshold_bytes: usize) -> Vec<Range<usize>> {
        let count = self.count();
        if self.bytes() <= page_size {
            return std::iter::once(0..count).collect();
        }
        let mut pieces = Vec::new();
        let mut start = 0;
        // The buckets of a leaf are rare. If their CRCs do not fit, the leaf gets an overflow page.
        let (empty_bytes, entry_bytes) = match self.kind() {
            Kind::Branch => (EMPTY_BRANCH_BYTES, ENTRY_BYTES),
            Kind::Leaf => (PAGE_HEADER_SIZE, 0),
        };
        let mut size = empty_bytes;
        for index in 0..count {
            let item = self.item_bytes(index) + entry_bytes;
            let joins = match self.kind() {
                _ if index == start => true,
                Kind::Branch => index - start < 2 || count - index < 2 || size + item <= threshold_bytes,
                Kind::Leaf => joins_leaf(index - start, size, item, page_size, threshold_bytes),
            };
            if !joins {
                pieces.push(start..index);
                start = index;
                size = empty_bytes;
            }
            size += item;
        }
        pieces.push(start..count);
        pieces
    }

    /// Appends the pages `span` with the elements in `range`, padding, and a table of the CRCs that `crc_of` gives for
    /// the children. Returns the CRC for the parent. If a child has none, there is no table and the result is `None`.
    pub fn encode_page(
        &self,
        arena: &Arena,
        range: Range<usize>,
        span: Span,
        crc_of: impl Fn(PageRef) -> Option<u32>,
        out: &mut Vec<u8>,
    ) -> Result<Option<u32>> {
        let start = out.len();
        let end = start + span.count as usize * arena.pages().page_size as usize;
        self.encode(arena, range.clone(), span.start, span.count, out)?;
        let crcs: Option<Vec<u32>> = match &self.items {
            Items::Branch(items) => {
                items[range].iter().map(|item| item.child.page().and_then(&crc_of)).collect()
            }
            Items::Leaf(items) => {
                let root_crc = |item: &LeafItem| match BucketHeader::parse(arena.bytes(item.value)).ok()?.root
                {
                    0 => Some(0),
                    id => crc_of(PageRef { id, crc: item.root_crc }),
                };
                items[range].iter().filter(|item| item.is_bucket()).map(root_crc).collect()
            }
        };
        let table_bytes = checksum::table_bytes(crcs.as_ref().map_or(0, Vec::len));
        assert!(out.len() + table_bytes <= end, "page {} overflows its {}", span.start, span.count);
        out.resize(end, 0);
        Ok(crcs.map(|crcs| {
            checksum::write_table(span.start, &mut out[start..], &crcs);
            checksum::of(&out[start..])
        }))
    }

    /// Returns whether a page with the elements in `range` refers to other pages, or holds inline buckets.
    pub fn is_parent(&self, range: Range<usize>) -> bool {
        match &self.items {
            Items::Branch(_) => true,
            Items::Leaf(items) => items[range].iter().any(LeafItem::is_bucket),
        }
    }

    /// Appends the page image of the elements in `range`, without padding. Children must be pages.
    pub fn encode(
        &self,
        arena: &Arena,
        range: Range<usize>,
        id: u64,
        pages: u64,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let start = out.len();
        let count = range.len();
        assert!(count <= 0xFFFF, "{count} elements on page {id}");
        let flags = match self.kind() {
            Kind::Leaf => LEAF_FLAG,
            Kind::Branch => BRANCH_FLAG,
        };
        out.resize(start + PAGE_HEADER_SIZE, 0);
        write_header(&mut out[start..], id, flags, count as u16, (pages - 1) as u32);
        let mut data = PAGE_HEADER_SIZE + count * ELEMENT_SIZE;
        let mut element = PAGE_HEADER_SIZE;
        match &self.items {
            Items::Leaf(items) => {
                for item in &items[range.clone()] {
                    let fields =
                        [item.flags, (data - element) as u32, item.key.len() as u32, item.value.len() as u32];
                    fields.iter().for_each(|field| out.extend_from_slice(&field.to_le_bytes()));
                    data += item.key.len() + item.value.len();
                    element += ELEMENT_SIZE;
                }
                for item in &items[range] {
                    out.extend_from_slice(arena.bytes(item.key));
                    out.extend_from_slice(arena.bytes(item.value));
                }
            }
            Items::Branch(items) => {
                for item in &items[range.clone()] {
                    let Child::Page(child) = item.child else { panic!("branch page {id} names {item:?}") };
                    if child.id == id {
                        // The page was free and in the tree at once.
                        return Err(Error::Corrupt { page: id, what: "page would be its own child" });
                    }
                    out.extend_from_slice(&((data - element) as u32).to_le_bytes());
                    out.extend_from_slice(&(item.key.len() as u32).to_le_bytes());
                    out.extend_from_slice(&child.id.to_le_bytes());
                    data += item.key.len();
                    element += ELEMENT_SIZE;
                }
                for item in &items[range] {
                    out.extend_from_slice(arena.bytes(item.key));
                }
            }
        }
        assert!(out.len() - start == data, "page {id} encoded to {} bytes of {data}", out.len() - start);
        Ok(())
    }
}

/// Returns whether to add an element of `item_bytes` to a leaf with `count` elements and size `bytes`. A
/// second element may exceed the threshold if sharing overflow pages takes fewer pages than two leaves.
pub(crate) fn joins_leaf(
    count: usize,
    bytes: usize,
    item_bytes: usize,
    page_size: usize,
    threshold_bytes: usize,
) -> bool {
    let pages = |bytes: usize| bytes.div_ceil(page_size);
    let apart = pages(bytes) + pages(PAGE_HEADER_SIZE + item_bytes);
    match count {
        0 => true,
        // Offsets within a page are 32-bit.
        1 if bytes + item_bytes > u32::MAX as usize => false,
        1 => bytes + item_bytes <= threshold_bytes || pages(bytes + item_bytes) < apart,
        _ => bytes + item_bytes <= threshold_bytes,
    }
}
