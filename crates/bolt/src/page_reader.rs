//! Reads pages into memory instead of through the mapping. An unreadable sector or a short file is then an error,
//! not a signal, and the caller can bypass the page cache.

use std::{fmt, io};

use crate::checksum::{self, CORRECTABLE_BYTES_MAX};
use crate::error::{Error, Result};
use crate::order::Bounds;
use crate::page::{BucketHeader, ELEMENT_SIZE, Kind, PAGE_HEADER_SIZE, Page, PageRef, read_u16, read_u32};

/// The most bytes that are read at once for several pages.
const WINDOW_BYTES: u64 = 256 << 10;
/// One read also covers gaps of up to this many pages, which often hold the overflow of the page before.
const GAP_PAGES: u64 = 8;
/// A page that claims to be larger must show that it needs the room before memory is allocated for it.
const UNQUESTIONED_BYTES: u64 = 4 << 20;

/// Works like [`disk::File::read_at`]. Offsets and lengths are multiples of the page size.
pub type ReadAt<'a> = dyn FnMut(&mut [u8], u64) -> io::Result<usize> + 'a;

/// A page that cannot be read, is malformed, or does not match its CRC.
#[derive(Clone, Debug)]
pub struct BadPage {
    pub id: u64,
    /// The CRC in the page's parent. `None` if bbolt wrote the parent, and for a meta page.
    pub expected_crc: Option<u32>,
    /// [`Error::Corrupt`] or [`Error::Io`].
    pub error: Error,
    /// The bucket's name. `None` for a meta page, and for a page of the tree that lists the buckets.
    pub bucket: Option<Vec<u8>>,
    /// The keys below the page are at least `low`, and less than `high`. Unless it is empty, `low` was the first key.
    pub low: Vec<u8>,
    pub high: Option<Vec<u8>>,
}

impl BadPage {
    pub(crate) fn new(at: PageRef, bucket: Option<&[u8]>, bounds: Bounds<'_>, error: Error) -> BadPage {
        BadPage {
            id: at.id,
            expected_crc: at.crc,
            error,
            bucket: bucket.map(<[u8]>::to_vec),
            low: bounds.low.to_vec(),
            high: bounds.high.map(<[u8]>::to_vec),
        }
    }

    pub(crate) fn to_ref(&self) -> PageRef {
        PageRef { id: self.id, crc: self.expected_crc }
    }

    pub(crate) fn bounds(&self) -> Bounds<'_> {
        Bounds { low: &self.low, high: self.high.as_deref() }
    }
}

/// Names the page and the fault, but no key.
impl fmt::Display for BadPage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.error {
            Error::Corrupt { what, .. } => write!(f, "page {}: {what}", self.id),
            other => write!(f, "page {}: {other}", self.id),
        }
    }
}

pub(crate) fn read_exact(read: &mut ReadAt<'_>, buf: &mut [u8], offset: u64) -> io::Result<()> {
    match read(buf, offset)? {
        count if count == buf.len() => Ok(()),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

pub(crate) struct PageReader<'r, 'a> {
    read: &'r mut ReadAt<'a>,
    page_size: u64,
    /// The first page id that cannot be read.
    end: u64,
    /// The bytes of several pages from `window_start` on.
    window: Vec<u8>,
    window_start: u64,
    pub read_bytes: u64,
}

impl<'r, 'a> PageReader<'r, 'a> {
    pub fn new(read: &'r mut ReadAt<'a>, page_size: u32, end: u64) -> PageReader<'r, 'a> {
        PageReader {
            read,
            page_size: page_size.into(),
            end,
            window: Vec::new(),
            window_start: 0,
            read_bytes: 0,
        }
    }

    fn in_window(&self, id: u64, count: u64) -> Option<&[u8]> {
        let start = id.checked_sub(self.window_start)?.checked_mul(self.page_size)? as usize;
        self.window.get(start..)?.get(..(count * self.page_size) as usize)
    }

    /// Reads the first of `ids` together with those that follow it closely. After a failure, each page is read alone.
    pub fn read_ahead(&mut self, mut ids: impl Iterator<Item = u64>) {
        let Some(first) = ids.next().filter(|id| *id < self.end && self.in_window(*id, 1).is_none()) else {
            return;
        };
        let end = self.end.min(first + WINDOW_BYTES / self.page_size);
        let mut last = first;
        while let Some(id) = ids.next().filter(|id| (last + 1..end.min(last + GAP_PAGES)).contains(id)) {
            last = id;
        }
        self.window.clear();
        if last > first {
            (self.window, self.window_start) =
                (self.pages(first, last + 1 - first).unwrap_or_default(), first);
        }
    }

    /// Returns the bytes of `count` pages from `id` on.
    pub fn pages(&mut self, id: u64, count: u64) -> Result<Vec<u8>> {
        if count > self.end.saturating_sub(id) {
            return Err(Error::Corrupt { page: id, what: "page reaches beyond the file" });
        }
        if let Some(bytes) = self.in_window(id, count) {
            return Ok(bytes.to_vec());
        }
        let mut bytes = vec![0; (count * self.page_size) as usize];
        self.read_bytes += bytes.len() as u64;
        read_exact(self.read, &mut bytes, id * self.page_size)
            .map_err(Error::io("read the database file"))?;
        Ok(bytes)
    }

    /// Returns the bytes of a page and of the overflow pages that its header claims, without checking them.
    pub fn span(&mut self, id: u64) -> Result<Vec<u8>> {
        if id < 2 {
            return Err(Error::Corrupt { page: id, what: "reference outside the file" });
        }
        let mut bytes = self.pages(id, 1)?;
        let overflow = u64::from(read_u32(&bytes, 12));
        if overflow * self.page_size > UNQUESTIONED_BYTES + claimed_content_bytes(&bytes) {
            return Err(Error::Corrupt { page: id, what: "the page is larger than its content" });
        }
        if overflow > 0 {
            bytes.append(&mut self.pages(id + 1, overflow).map_err(|error| match error {
                Error::Corrupt { what, .. } => Error::Corrupt { page: id, what },
                other => other,
            })?);
        }
        Ok(bytes)
    }

    /// Returns the bytes of a page that matches its CRC and is well-formed.
    pub fn load(&mut self, at: PageRef, bounds: Bounds<'_>) -> Result<Vec<u8>> {
        let bytes = self.span(at.id)?;
        at.crc.map_or(Ok(()), |crc| checksum::verify(at.id, &bytes, crc))?;
        check_form(&Page::parse(at, &bytes, 0)?, bounds)?;
        Ok(bytes)
    }

    /// Returns the bytes of a page with one bit flipped, if they then match the CRC and are well-formed.
    pub fn load_corrected(&mut self, at: PageRef, bounds: Bounds<'_>) -> Option<Vec<u8>> {
        let crc = at.crc?;
        let claimed = read_u32(&self.pages(at.id, 1).ok()?, 12);
        // The flipped bit may be in the count of overflow pages.
        let overflows = std::iter::once(claimed).chain((0..32).map(|bit| claimed ^ (1 << bit)));
        let pages_max = CORRECTABLE_BYTES_MAX as u64 / self.page_size;
        overflows.filter(|overflow| u64::from(*overflow) < pages_max).find_map(|overflow| {
            let mut bytes = self.pages(at.id, 1 + u64::from(overflow)).ok()?;
            checksum::correct_one_bit(&mut bytes, crc).then_some(())?;
            let page = Page::parse(at, &bytes, 0).ok()?;
            (page.overflow == overflow && check_form(&page, bounds).is_ok()).then_some(bytes)
        })
    }
}

/// Returns an upper bound for the size of a page's content, according to the last element in its first page.
fn claimed_content_bytes(first: &[u8]) -> u64 {
    let last = PAGE_HEADER_SIZE + usize::from(read_u16(first, 10)).saturating_sub(1) * ELEMENT_SIZE;
    let Some(element) = first.get(last..last + ELEMENT_SIZE) else { return 0 };
    element.chunks(4).map(|field| u64::from(read_u32(field, 0))).sum()
}

/// Checks that the elements lie within the page, and that the keys ascend within the bounds.
pub(crate) fn check_form(page: &Page<'_>, bounds: Bounds<'_>) -> Result<()> {
    bounds.check(page)?;
    if page.kind == Kind::Branch {
        return Ok(());
    }
    if page.count == 0 && !bounds.low.is_empty() {
        return Err(page.corrupt("leaf without keys"));
    }
    for index in 0..page.count {
        let element = page.leaf(index)?;
        if element.is_bucket() {
            BucketHeader::parse(element.value).map_err(|error| error.on_page(page.id))?;
        }
    }
    Ok(())
}
