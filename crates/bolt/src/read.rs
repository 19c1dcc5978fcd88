//! Read transactions, each a snapshot of one commit.

use std::sync::{Arc, OnceLock};

use crate::checked::Checks;
use crate::cursor::Cursor;
use crate::db::Shared;
use crate::error::{Error, Result};
use crate::meta::Meta;
use crate::page::{BucketHeader, DEPTH_MAX, Kind, LeafElement, Page, PageRef, Pages, ValueRef};
use crate::reach::{self, PageSet};
use crate::seal::Seal;

/// A consistent snapshot. Clones share it; the pages it sees are not reused before the last is dropped.
#[derive(Clone)]
pub struct ReadTx {
    inner: Arc<Inner>,
    checks: Checks,
}

struct Inner {
    shared: Arc<Shared>,
    meta: Meta,
    pages: Pages,
    /// The same pages with [`Checks::UnlessRecent`].
    recent_pages: Pages,
    taken: OnceLock<Result<PageSet>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shared.remove_reader(self.meta.txid);
    }
}

impl ReadTx {
    /// Creates the transaction. The caller must have registered `meta.txid` as a reader.
    pub(crate) fn new(shared: Arc<Shared>, meta: Meta) -> ReadTx {
        let pages = shared.pages(&meta);
        let recent_pages = Pages { checks: Checks::UnlessRecent, ..pages.clone() };
        let inner = Arc::new(Inner { shared, meta, pages, recent_pages, taken: OnceLock::new() });
        ReadTx { inner, checks: Checks::Always }
    }

    /// Returns a clone that makes these checks. Handles and locations are valid in both.
    pub fn with_checks(&self, checks: Checks) -> ReadTx {
        ReadTx { inner: self.inner.clone(), checks }
    }

    /// Returns whether `range` begins in a page that [`Checks::UnlessRecent`] would not check again.
    pub fn is_recently_checked(&self, range: ValueRef) -> bool {
        self.inner.pages.checked.contains(range.offset >> self.page_size().trailing_zeros())
    }

    /// Returns the commit's seal, or `None` if some pages may have no CRC.
    pub fn seal(&self) -> Option<Seal> {
        self.inner.meta.seal
    }

    pub(crate) fn meta(&self) -> &Meta {
        &self.inner.meta
    }

    pub(crate) fn pages(&self) -> &Pages {
        match self.checks {
            Checks::Always => &self.inner.pages,
            Checks::UnlessRecent => &self.inner.recent_pages,
        }
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.inner.shared
    }

    /// Returns the result of [`reach::taken_pages`], which only the first call computes.
    pub(crate) fn taken_pages(&self) -> Result<&PageSet> {
        let Inner { shared, meta, pages, taken, .. } = &*self.inner;
        taken
            .get_or_init(|| reach::taken_pages(pages, meta, shared.options.layout))
            .as_ref()
            .map_err(Error::clone)
    }

    pub fn txid(&self) -> u64 {
        self.inner.meta.txid
    }

    /// Returns whether a commit was made with [`crate::Options::sign`] and bbolt has not committed since.
    pub fn is_signed(&self) -> bool {
        self.inner.meta.is_signed
    }

    pub fn page_size(&self) -> u32 {
        self.inner.meta.page_size
    }

    /// Returns the database size as etcd defines it: high-water mark times page size.
    pub fn size(&self) -> u64 {
        self.inner.pages.size_bytes()
    }

    /// Returns the bucket that holds the top-level buckets.
    pub fn root(&self) -> Bucket<'_> {
        let meta = &self.inner.meta;
        let handle = BucketHandle { root: Root::Page(meta.root_ref()), sequence: meta.root_sequence };
        Bucket { tx: self, handle }
    }

    /// Looks up a top-level bucket.
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Bucket<'_>>> {
        self.root().bucket(name)
    }

    /// Reopens a bucket without a lookup. `handle` must come from this transaction.
    pub fn bucket_at(&self, handle: BucketHandle) -> Bucket<'_> {
        Bucket { tx: self, handle }
    }

    /// Returns the bytes of `range`, which must come from this transaction. Panics if it exceeds
    /// [`ReadTx::size`]. Their page is not checked again; another lookup does that.
    pub fn bytes(&self, range: ValueRef) -> &[u8] {
        self.inner.pages.bytes(range)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Root {
    Page(PageRef),
    /// The whole value of the bucket's element, and the page that holds it.
    Inline(ValueRef, PageRef),
}

/// The location of a bucket. Valid only in the transaction that returned it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BucketHandle {
    pub(crate) root: Root,
    pub(crate) sequence: u64,
}

impl BucketHandle {
    pub(crate) fn from_element(element: &LeafElement<'_>) -> Result<BucketHandle> {
        let header = BucketHeader::parse(element.value)?;
        let root = match header.root {
            0 => Root::Inline(element.value_ref(), element.bucket_page),
            _ => Root::Page(element.bucket_page),
        };
        Ok(BucketHandle { root, sequence: header.sequence })
    }
}

#[derive(Clone, Copy)]
pub struct Bucket<'tx> {
    pub(crate) tx: &'tx ReadTx,
    handle: BucketHandle,
}

impl<'tx> Bucket<'tx> {
    pub fn handle(&self) -> BucketHandle {
        self.handle
    }

    /// Returns bbolt's per-bucket counter. etcd does not use it.
    pub fn sequence(&self) -> u64 {
        self.handle.sequence
    }

    pub(crate) fn root_page(&self) -> Result<Page<'tx>> {
        match self.handle.root {
            Root::Page(at) => self.tx.pages().page(at),
            Root::Inline(value, holder) => {
                if holder.crc.is_some() {
                    self.tx.pages().page(holder)?;
                }
                Page::inline(self.tx.bytes(value), value.offset)
                    .map_err(|error| error.on_page(self.root_id()))
            }
        }
    }

    /// Returns the id of the root page or, for an inline bucket, of the page in which it lies.
    pub(crate) fn root_id(&self) -> u64 {
        match self.handle.root {
            Root::Page(at) => at.id,
            Root::Inline(value, _) => value.offset / u64::from(self.tx.page_size()),
        }
    }

    /// Returns the page whose CRC covers the bucket's root.
    pub(crate) fn root_ref(&self) -> PageRef {
        match self.handle.root {
            Root::Page(at) | Root::Inline(_, at) => at,
        }
    }

    fn element(&self, key: &[u8]) -> Result<Option<LeafElement<'tx>>> {
        let mut page = self.root_page()?;
        for _ in 0..DEPTH_MAX {
            match page.kind {
                Kind::Branch => page = self.tx.pages().page(page.child(page.child_index(key)?))?,
                Kind::Leaf => {
                    let (index, exact) = page.lower_bound(key)?;
                    return if exact { page.leaf(index).map(Some) } else { Ok(None) };
                }
            }
        }
        Err(page.corrupt("tree too deep"))
    }

    /// Returns the value of `key`, or `None` if the key is missing or is a bucket.
    pub fn get(&self, key: &[u8]) -> Result<Option<&'tx [u8]>> {
        Ok(self.element(key)?.filter(|element| !element.is_bucket()).map(|element| element.value))
    }

    /// Works like [`Bucket::get`], but returns the value's location for [`ReadTx::bytes`].
    pub fn find(&self, key: &[u8]) -> Result<Option<ValueRef>> {
        Ok(self.element(key)?.filter(|element| !element.is_bucket()).map(|element| element.value_ref()))
    }

    /// Looks up a nested bucket.
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Bucket<'tx>>> {
        match self.element(name)?.filter(LeafElement::is_bucket) {
            Some(element) => Ok(Some(Bucket { tx: self.tx, handle: BucketHandle::from_element(&element)? })),
            None => Ok(None),
        }
    }

    pub fn cursor(&self) -> Cursor<'tx> {
        Cursor::new(*self)
    }
}

/// One key of a bucket, seen by a cursor.
#[derive(Clone, Copy)]
pub struct Entry<'tx> {
    element: LeafElement<'tx>,
}

impl<'tx> Entry<'tx> {
    pub(crate) fn new(element: LeafElement<'tx>) -> Entry<'tx> {
        Entry { element }
    }

    pub fn key(&self) -> &'tx [u8] {
        self.element.key
    }

    /// Returns the value or, for a bucket, its encoded form.
    pub fn value(&self) -> &'tx [u8] {
        self.element.value
    }

    pub fn key_ref(&self) -> ValueRef {
        self.element.key_ref()
    }

    pub fn value_ref(&self) -> ValueRef {
        self.element.value_ref()
    }

    pub fn is_bucket(&self) -> bool {
        self.element.is_bucket()
    }

    /// Returns the handle of the bucket at this key, for [`ReadTx::bucket_at`].
    pub fn bucket(&self) -> Result<BucketHandle> {
        if !self.is_bucket() {
            return Err(Error::IncompatibleValue);
        }
        BucketHandle::from_element(&self.element)
    }
}
