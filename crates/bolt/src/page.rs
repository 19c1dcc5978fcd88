//! Bounds-checked access to the pages of the file.
//!
//! Layout (little-endian): header `id u64 | flags u16 | count u16 | overflow u32`, then `count` elements
//! of 16 bytes, then keys and values. A page spans `1 + overflow` pages of the file.
//! - branch element: `pos u32 | ksize u32 | child u64`
//! - leaf element: `flags u32 | pos u32 | ksize u32 | vsize u32`, the value follows its key
//!
//! `pos` is relative to the element. The last bytes may hold the CRCs of the children ([`crate::checksum`]).
//! A damaged page yields [`Error::Corrupt`]; it never causes a panic or a
//! read from another page.

use std::cmp::Ordering;
use std::sync::Arc;

use disk::Mapping;

use crate::checked::{CheckedPages, Checks};
use crate::checksum::{self, ENTRY_BYTES};
use crate::error::{Error, Result};

pub(crate) const PAGE_HEADER_SIZE: usize = 16;
pub(crate) const ELEMENT_SIZE: usize = 16;
pub(crate) const BRANCH_FLAG: u16 = 0x01;
pub(crate) const LEAF_FLAG: u16 = 0x02;
pub(crate) const META_FLAG: u16 = 0x04;
pub(crate) const FREELIST_FLAG: u16 = 0x10;
/// Leaf element flag: the value is a bucket.
pub(crate) const BUCKET_FLAG: u32 = 0x01;
/// Bucket value: `root u64 | sequence u64`, then a leaf page image when `root` is 0.
pub(crate) const BUCKET_HEADER_SIZE: usize = 16;
/// Limit on tree depth and on bucket nesting. Even a binary tree of 64 levels exceeds any disk, so a deeper
/// tree must contain a cycle.
pub(crate) const DEPTH_MAX: usize = 64;

pub(crate) fn read_u16(bytes: &[u8], at: usize) -> u16 {
    let mut field = [0; 2];
    field.copy_from_slice(&bytes[at..at + 2]);
    u16::from_le_bytes(field)
}

pub(crate) fn read_u32(bytes: &[u8], at: usize) -> u32 {
    let mut field = [0; 4];
    field.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(field)
}

pub(crate) fn read_u64(bytes: &[u8], at: usize) -> u64 {
    let mut field = [0; 8];
    field.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(field)
}

pub(crate) fn write_header(out: &mut [u8], id: u64, flags: u16, count: u16, overflow: u32) {
    out[0..8].copy_from_slice(&id.to_le_bytes());
    out[8..10].copy_from_slice(&flags.to_le_bytes());
    out[10..12].copy_from_slice(&count.to_le_bytes());
    out[12..16].copy_from_slice(&overflow.to_le_bytes());
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Branch,
    Leaf,
}

/// A byte range in the mapping. Valid while the transaction that returned it is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueRef {
    /// Bytes from the start of the file.
    pub offset: u64,
    pub len: u32,
}

/// A page's id, and the CRC that its parent stores for it, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PageRef {
    pub id: u64,
    pub crc: Option<u32>,
}

impl PageRef {
    /// Refers to a page without its CRC, so reading it checks only its header.
    pub fn unchecked(id: u64) -> PageRef {
        PageRef { id, crc: None }
    }
}

/// A leaf or branch page, including its overflow pages.
#[derive(Clone, Copy)]
pub(crate) struct Page<'a> {
    /// 0 for the page of an inline bucket.
    pub id: u64,
    pub kind: Kind,
    pub count: usize,
    pub overflow: u32,
    /// The CRC that the page was reached with.
    crc: Option<u32>,
    /// Whether this is a branch that stores the CRCs of its children.
    has_child_crcs: bool,
    bytes: &'a [u8],
    /// Where `bytes` begins in the file.
    offset: u64,
}

#[derive(Clone, Copy)]
pub(crate) struct LeafElement<'a> {
    pub flags: u32,
    pub key: &'a [u8],
    pub value: &'a [u8],
    /// Where the key begins in the file; the value follows it.
    pub key_offset: u64,
    /// For a bucket: its root page or, if it is inline, the page of this element.
    pub bucket_page: PageRef,
}

impl LeafElement<'_> {
    pub fn is_bucket(&self) -> bool {
        self.flags & BUCKET_FLAG != 0
    }

    pub fn key_ref(&self) -> ValueRef {
        ValueRef { offset: self.key_offset, len: self.key.len() as u32 }
    }

    pub fn value_ref(&self) -> ValueRef {
        ValueRef { offset: self.key_offset + self.key.len() as u64, len: self.value.len() as u32 }
    }
}

impl<'a> Page<'a> {
    /// Validates the header. `bytes` includes the overflow pages and starts at file offset `offset`.
    pub fn parse(at: PageRef, bytes: &'a [u8], offset: u64) -> Result<Page<'a>> {
        let PageRef { id, crc } = at;
        let corrupt = |what| Error::Corrupt { page: id, what };
        if bytes.len() < PAGE_HEADER_SIZE {
            return Err(corrupt("page is shorter than its header"));
        }
        // Compat: bbolt never reads the id and the overflow of an inline page, so damage there is harmless.
        let is_inline = id == 0;
        if !is_inline && read_u64(bytes, 0) != id {
            return Err(corrupt("page header has the wrong id"));
        }
        let kind = match read_u16(bytes, 8) {
            BRANCH_FLAG => Kind::Branch,
            LEAF_FLAG => Kind::Leaf,
            _ => return Err(corrupt("neither a branch nor a leaf page")),
        };
        let count = usize::from(read_u16(bytes, 10));
        if PAGE_HEADER_SIZE + count * ELEMENT_SIZE > bytes.len() {
            return Err(corrupt("more elements than the page holds"));
        }
        if kind == Kind::Branch && count == 0 {
            return Err(corrupt("branch page without children"));
        }
        let overflow = if is_inline { 0 } else { read_u32(bytes, 12) };
        let mut page = Page { id, kind, count, overflow, crc, has_child_crcs: false, bytes, offset };
        page.has_child_crcs = kind == Kind::Branch && page.has_table(count)?;
        Ok(page)
    }

    /// Returns whether the page ends in a table of this many CRCs. A page that has a CRC always does, so that
    /// no damage can turn the checks off.
    fn has_table(&self, entries: usize) -> Result<bool> {
        if self.crc.is_some() {
            let needed_bytes = PAGE_HEADER_SIZE + self.count * ELEMENT_SIZE + checksum::table_bytes(entries);
            return match needed_bytes <= self.bytes.len() {
                true => Ok(true),
                false => Err(self.corrupt("no room for the checksums of the children")),
            };
        }
        // The content ends with the last element's key, or with its value in a leaf.
        let last = PAGE_HEADER_SIZE + (self.count - 1) * ELEMENT_SIZE;
        let sizes = match self.kind {
            Kind::Branch => last..last + 8,
            Kind::Leaf => last + 4..last + 16,
        };
        let end = last + sizes.step_by(4).map(|at| read_u32(self.bytes, at) as usize).sum::<usize>();
        let padding = self.bytes.get(end..).unwrap_or_default();
        Ok(self.id != 0 && checksum::ends_in_table(self.id, padding, entries))
    }

    fn table_entry(&self, index: usize, entries: usize) -> u32 {
        read_u32(self.bytes, self.bytes.len() - checksum::table_bytes(entries) + index * ENTRY_BYTES)
    }

    /// Returns the number of entries that the page's table has, or would have.
    pub fn table_entries(&self) -> usize {
        match self.kind {
            Kind::Branch => self.count,
            Kind::Leaf => (0..self.count).filter(|index| self.is_bucket(*index)).count(),
        }
    }

    /// Returns whether the page has a table or needs none, so that its parent may store its CRC.
    pub fn covers_its_children(&self) -> Result<bool> {
        match self.table_entries() {
            0 => Ok(true),
            entries => self.has_table(entries),
        }
    }

    pub fn to_ref(self) -> PageRef {
        PageRef { id: self.id, crc: self.crc }
    }

    pub fn compute_crc(&self) -> u32 {
        checksum::of(self.bytes)
    }

    /// Parses the page inside an inline bucket's value, which starts at file offset `value_offset`.
    pub fn inline(value: &'a [u8], value_offset: u64) -> Result<Page<'a>> {
        let bytes = value
            .get(BUCKET_HEADER_SIZE..)
            .ok_or(Error::Corrupt { page: 0, what: "bucket value is shorter than its header" })?;
        let page = Page::parse(PageRef::unchecked(0), bytes, value_offset + BUCKET_HEADER_SIZE as u64)?;
        if page.kind != Kind::Leaf {
            return Err(Error::Corrupt { page: 0, what: "inline bucket is not a leaf" });
        }
        Ok(page)
    }

    pub fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub fn corrupt(&self, what: &'static str) -> Error {
        Error::Corrupt { page: self.id, what }
    }

    pub fn key(&self, index: usize) -> Result<&'a [u8]> {
        assert!(index < self.count, "element {index} of {} on page {}", self.count, self.id);
        let element = PAGE_HEADER_SIZE + index * ELEMENT_SIZE;
        let at = match self.kind {
            Kind::Branch => element,
            Kind::Leaf => element + 4,
        };
        let start = element + read_u32(self.bytes, at) as usize;
        let size = read_u32(self.bytes, at + 4) as usize;
        self.bytes.get(start..start + size).ok_or_else(|| self.corrupt("key outside its page"))
    }

    pub fn child(&self, index: usize) -> PageRef {
        assert!(index < self.count, "element {index} of {} on page {}", self.count, self.id);
        PageRef {
            id: read_u64(self.bytes, PAGE_HEADER_SIZE + index * ELEMENT_SIZE + 8),
            crc: self.has_child_crcs.then(|| self.table_entry(index, self.count)),
        }
    }

    /// Returns the location of a key in the file.
    pub fn key_ref(&self, index: usize) -> Result<ValueRef> {
        let key = self.key(index)?;
        let element = PAGE_HEADER_SIZE + index * ELEMENT_SIZE;
        let at = match self.kind {
            Kind::Branch => element,
            Kind::Leaf => element + 4,
        };
        let start = element + read_u32(self.bytes, at) as usize;
        Ok(ValueRef { offset: self.offset + start as u64, len: key.len() as u32 })
    }

    pub fn is_bucket(&self, index: usize) -> bool {
        assert!(index < self.count, "element {index} of {} on page {}", self.count, self.id);
        read_u32(self.bytes, PAGE_HEADER_SIZE + index * ELEMENT_SIZE) & BUCKET_FLAG != 0
    }

    pub fn leaf(&self, index: usize) -> Result<LeafElement<'a>> {
        assert!(index < self.count, "element {index} of {} on page {}", self.count, self.id);
        let element = PAGE_HEADER_SIZE + index * ELEMENT_SIZE;
        let start = element + read_u32(self.bytes, element + 4) as usize;
        let key_end = start + read_u32(self.bytes, element + 8) as usize;
        let value_end = key_end + read_u32(self.bytes, element + 12) as usize;
        let (Some(key), Some(value)) = (self.bytes.get(start..key_end), self.bytes.get(key_end..value_end))
        else {
            return Err(self.corrupt("key or value outside its page"));
        };
        let flags = read_u32(self.bytes, element);
        let bucket_page =
            if flags & BUCKET_FLAG == 0 { self.to_ref() } else { self.bucket_page(index, value)? };
        Ok(LeafElement { flags, key, value, key_offset: self.offset + start as u64, bucket_page })
    }

    /// Returns [`LeafElement::bucket_page`] for the bucket at `index`.
    #[cold]
    fn bucket_page(&self, index: usize, value: &[u8]) -> Result<PageRef> {
        let Ok(BucketHeader { root: id @ 1.., .. }) = BucketHeader::parse(value) else {
            return Ok(self.to_ref());
        };
        let (rank, entries) =
            ((0..index).filter(|index| self.is_bucket(*index)).count(), self.table_entries());
        Ok(PageRef { id, crc: self.has_table(entries)?.then(|| self.table_entry(rank, entries)) })
    }

    /// Returns the index of the first key that is at least `key`, and whether it equals `key`.
    pub fn lower_bound(&self, key: &[u8]) -> Result<(usize, bool)> {
        let (mut low, mut high) = (0, self.count);
        while low < high {
            let middle = (low + high) / 2;
            match self.key(middle)?.cmp(key) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok((middle, true)),
                Ordering::Greater => high = middle,
            }
        }
        Ok((low, false))
    }

    /// Returns the index of the child that covers `key`: the last one that starts at or before `key`, else 0.
    pub fn child_index(&self, key: &[u8]) -> Result<usize> {
        let (index, exact) = self.lower_bound(key)?;
        Ok(if exact { index } else { index.saturating_sub(1) })
    }

    /// Returns the size of the page's content and of a table for it, without padding.
    pub fn used_bytes(&self) -> Result<usize> {
        let mut used = PAGE_HEADER_SIZE + self.count * ELEMENT_SIZE;
        for index in 0..self.count {
            used += match self.kind {
                Kind::Branch => self.key(index)?.len(),
                Kind::Leaf => {
                    let element = self.leaf(index)?;
                    element.key.len() + element.value.len()
                }
            };
        }
        Ok(used + checksum::table_bytes(self.table_entries()))
    }
}

/// The pages that one transaction may see.
#[derive(Clone)]
pub(crate) struct Pages {
    pub mapping: Arc<dyn Mapping>,
    pub page_size: u32,
    /// First page id that is not in use. `high_water * page_size` never exceeds the file.
    pub high_water: u64,
    pub checked: Arc<CheckedPages>,
    pub checks: Checks,
}

impl Pages {
    /// Returns a page. Fails unless it is a leaf or branch below the high-water mark that matches its CRC.
    pub fn page(&self, at: PageRef) -> Result<Page<'_>> {
        let bytes = self.span(at.id)?;
        if let Some(crc) = at.crc.filter(|_| self.is_check_due(at)) {
            self.verify(at.id, bytes, crc)?;
            if self.checks == Checks::UnlessRecent {
                // A value may begin in an overflow page.
                (at.id..=at.id + u64::from(read_u32(bytes, 12))).for_each(|id| self.checked.insert(id));
            }
        }
        Page::parse(at, bytes, at.id * u64::from(self.page_size))
    }

    /// Returns whether [`Pages::page`] would read all of the page to compute its CRC.
    pub fn is_check_due(&self, at: PageRef) -> bool {
        at.crc.is_some() && (self.checks == Checks::Always || !self.checked.contains(at.id))
    }

    /// Checks a page again after bytes were copied from it. The kernel may have reloaded it since the first check.
    pub fn recheck(&self, at: PageRef) -> Result<()> {
        at.crc.map_or(Ok(()), |crc| self.verify(at.id, self.span(at.id)?, crc))
    }

    fn verify(&self, id: u64, bytes: &[u8], crc: u32) -> Result<()> {
        checksum::verify(id, bytes, crc).inspect_err(|_| self.checked.remove(id))
    }

    /// Returns the bytes of page `id` and its overflow pages.
    fn span(&self, id: u64) -> Result<&[u8]> {
        if id < 2 || id >= self.high_water {
            return Err(Error::Corrupt { page: id, what: "reference outside the file" });
        }
        let page_size = self.page_size as usize;
        let offset = id * u64::from(self.page_size);
        let first = self.mapping.bytes(offset, page_size);
        let overflow = read_u32(first, 12);
        if overflow == 0 {
            return Ok(first);
        }
        if u64::from(overflow) >= self.high_water - id {
            return Err(Error::Corrupt { page: id, what: "page reaches beyond the file" });
        }
        Ok(self.mapping.bytes(offset, (1 + overflow as usize) * page_size))
    }

    /// Starts reading the overflow pages of page `id` from the disk, if it has any.
    pub fn prefetch_overflow(&self, id: u64) {
        // The page is not checked yet, so its length may be wrong.
        const BYTES_MAX: u64 = 4 << 20;
        let (page_size, len) = (u64::from(self.page_size), self.span(id).map_or(0, <[u8]>::len) as u64);
        if len > page_size {
            self.mapping.prefetch((id + 1) * page_size..id * page_size + len.min(BYTES_MAX));
        }
    }

    /// Prefetches the header and the first elements of page `id`, if the file has that page.
    pub fn prefetch_header(&self, id: u64) {
        if id < self.high_water {
            let offset = id * u64::from(self.page_size);
            disk::prefetch_cache_lines(self.mapping.bytes(offset, PAGE_HEADER_SIZE + 7 * ELEMENT_SIZE));
        }
    }

    /// Prefetches all of page `id` without its overflow pages, if the file has that page.
    pub fn prefetch_page(&self, id: u64) {
        if id < self.high_water {
            let offset = id * u64::from(self.page_size);
            disk::prefetch_cache_lines(self.mapping.bytes(offset, self.page_size as usize));
        }
    }

    /// Returns the bytes of `range`. Panics if it exceeds the high-water mark; a range from a page never
    /// does.
    pub fn bytes(&self, range: ValueRef) -> &[u8] {
        let end = range.offset.checked_add(u64::from(range.len));
        assert!(
            end.is_some_and(|end| end <= self.size_bytes()),
            "{range:?} is not of this transaction, which ends at {}",
            self.size_bytes()
        );
        self.mapping.bytes(range.offset, range.len as usize)
    }

    pub fn size_bytes(&self) -> u64 {
        self.high_water * u64::from(self.page_size)
    }
}

/// Root page and sequence, as stored in the value of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BucketHeader {
    /// 0 for an inline bucket.
    pub root: u64,
    pub sequence: u64,
}

impl BucketHeader {
    pub fn parse(value: &[u8]) -> Result<BucketHeader> {
        if value.len() < BUCKET_HEADER_SIZE {
            return Err(Error::Corrupt { page: 0, what: "bucket value is shorter than its header" });
        }
        Ok(BucketHeader { root: read_u64(value, 0), sequence: read_u64(value, 8) })
    }

    pub fn encode(&self) -> [u8; BUCKET_HEADER_SIZE] {
        let mut out = [0; BUCKET_HEADER_SIZE];
        out[0..8].copy_from_slice(&self.root.to_le_bytes());
        out[8..16].copy_from_slice(&self.sequence.to_le_bytes());
        out
    }
}
