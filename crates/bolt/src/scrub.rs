//! Compares the disk's content with the CRCs while the database is in use, and rewrites damaged pages.
//!
//! A pass walks the tree in key order, in steps. Each step has a read transaction of its own, so a slow pass keeps no
//! free pages from being reused. A page that is written during the pass may be left out. Nested buckets are skipped.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use crate::db::Db;
use crate::error::{Error, Result};
use crate::meta::Meta;
use crate::order::Bounds;
use crate::page::{BucketHeader, DEPTH_MAX, Kind, LEAF_FLAG, Page, PageRef, read_u16};
use crate::page_reader::{BadPage, PageReader, ReadAt};
use crate::read::ReadTx;
use crate::scan::first_index;

/// The largest unit of Linux's page cache.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// The position of one pass over a database.
#[derive(Default)]
pub struct Scrub {
    has_checked_meta_page: bool,
    /// The current bucket's name; empty before the first bucket.
    bucket: Vec<u8>,
    /// The next step continues at the page that covers this key.
    from: Vec<u8>,
    /// The bucket's last key when the pass reached it. Without this limit, appends could outrun the pass.
    last: Option<Vec<u8>>,
    reported: BTreeSet<PageRef>,
    /// The page that [`Scrub::around`] looks for.
    wanted: Option<u64>,
}

/// The result of [`Scrub::step`].
pub struct ScrubStep {
    pub read_bytes: u64,
    /// The bad page at which the step stopped. A pass reports each page once.
    pub damage: Option<Damage>,
    /// Whether the pass is complete. Then `damage` is `None`.
    pub is_done: bool,
}

/// A bad page. Holds a read transaction, so that the page is not reused before it is rewritten.
pub struct Damage {
    pub page: BadPage,
    tx: ReadTx,
}

/// Where the bytes came from with which a bad page was written again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rewrite {
    /// The page cache held a good copy.
    FromCache,
    /// Only the copy in the page cache was bad.
    FromDisk,
    /// The CRC located one flipped bit.
    BitCorrected,
}

impl Scrub {
    /// Returns a pass that checks the branch pages and the leaf `page`, and hardly any other leaf. It reads about a
    /// fiftieth of the file.
    pub fn around(page: u64) -> Scrub {
        Scrub { wanted: Some(page), ..Scrub::default() }
    }

    /// Checks the next pages, until it has read about `budget_bytes` through `read` or has found a bad page.
    ///
    /// After a bad page, the next step starts at that page again. If it is still bad, the pass skips what lies below
    /// it, unless the page cache has a good copy. `db` may be a defragmented copy of the previous step's database.
    pub fn step(&mut self, db: &Db, budget_bytes: u64, read: &mut ReadAt<'_>) -> ScrubStep {
        let tx = db.begin_read();
        let (page_size, end) = (tx.page_size(), tx.meta().high_water);
        let mut read_cached = |buf: &mut [u8], offset| tx.shared().file.read_at(buf, offset);
        let mut walk = Walk {
            scrub: self,
            reader: PageReader::new(read, page_size, end),
            cached: PageReader::new(&mut read_cached, page_size, end),
            budget_bytes,
        };
        let flow = match walk.check_meta_page(&tx) {
            Some(bad) => ControlFlow::Break(Some(Box::new(bad))),
            None => walk.visit(tx.meta().root_ref(), None, Bounds::default(), 0),
        };
        ScrubStep {
            read_bytes: walk.reader.read_bytes,
            is_done: flow.is_continue(),
            damage: flow.break_value().flatten().map(|page| Damage { page: *page, tx: tx.clone() }),
        }
    }
}

/// A break ends the step, with a bad page or because the budget is spent.
type Flow = ControlFlow<Option<Box<BadPage>>>;

struct Walk<'r, 'a, 'b> {
    scrub: &'r mut Scrub,
    reader: PageReader<'r, 'a>,
    cached: PageReader<'r, 'b>,
    budget_bytes: u64,
}

/// Returns whether one of the two meta pages holds `meta`.
fn is_stored(reader: &mut PageReader<'_, '_>, meta: Meta) -> bool {
    (0..2).any(|id| {
        reader.pages(id, 1).and_then(|bytes| Meta::decode(&bytes)).is_ok_and(|found| found == Some(meta))
    })
}

impl Walk<'_, '_, '_> {
    fn check_meta_page(&mut self, tx: &ReadTx) -> Option<BadPage> {
        if std::mem::replace(&mut self.scrub.has_checked_meta_page, true)
            || is_stored(&mut self.reader, *tx.meta())
        {
            return None;
        }
        // The second commit after `tx` overwrites its meta page, and begins after the first is published.
        let id = tx.txid() % 2;
        let error = Error::Corrupt { page: id, what: "no meta page holds the latest commit" };
        let is_latest = tx.shared().current.lock().meta.txid == tx.txid();
        is_latest.then(|| BadPage::new(PageRef::unchecked(id), None, Bounds::default(), error))
    }

    fn visit(&mut self, at: PageRef, bucket: Option<&[u8]>, bounds: Bounds<'_>, depth: usize) -> Flow {
        let loaded = self.reader.load(at, bounds);
        let error = match loaded.and_then(|bytes| self.visit_children(at, &bytes, bucket, bounds, depth)) {
            Ok(flow) => return flow,
            Err(error) => error,
        };
        if self.scrub.reported.insert(at) {
            return ControlFlow::Break(Some(Box::new(BadPage::new(at, bucket, bounds, error))));
        }
        let cached = self.cached.load(at, bounds);
        cached
            .and_then(|bytes| self.visit_children(at, &bytes, bucket, bounds, depth))
            .unwrap_or(Flow::Continue(()))
    }

    fn visit_children(
        &mut self,
        at: PageRef,
        bytes: &[u8],
        bucket: Option<&[u8]>,
        bounds: Bounds<'_>,
        depth: usize,
    ) -> Result<Flow> {
        let page = Page::parse(at, bytes, 0)?;
        match (page.kind, bucket) {
            _ if depth > DEPTH_MAX => Err(page.corrupt("tree too deep")),
            (Kind::Branch, _) => self.visit_branch(&page, bucket, bounds, depth),
            (Kind::Leaf, None) => self.visit_buckets(&page),
            (Kind::Leaf, Some(_)) => Ok(Flow::Continue(())),
        }
    }

    fn visit_branch(
        &mut self,
        page: &Page<'_>,
        bucket: Option<&[u8]>,
        bounds: Bounds<'_>,
        depth: usize,
    ) -> Result<Flow> {
        let first = first_index(page, if bucket.is_some() { &self.scrub.from } else { &self.scrub.bucket })?;
        // All children of a branch are of one kind.
        let wanted = self
            .scrub
            .wanted
            .filter(|_| bucket.is_some() && first < page.count && self.is_leaf(page.child(first)));
        for index in first..page.count {
            if wanted.is_some_and(|wanted| wanted != page.child(index).id) {
                continue;
            }
            let bounds = bounds.of_child(page, index)?;
            if bucket.is_some() && index > first {
                if self.scrub.last.as_deref().is_some_and(|last| bounds.low > last) {
                    break;
                }
                bounds.low.clone_into(&mut self.scrub.from);
                if self.reader.read_bytes >= self.budget_bytes {
                    return Ok(Flow::Break(None));
                }
            }
            if self.scrub.wanted.is_none() {
                self.reader.read_ahead((index..page.count).map(|index| page.child(index).id));
            }
            if let stop @ Flow::Break(_) = self.visit(page.child(index), bucket, bounds, depth + 1) {
                return Ok(stop);
            }
        }
        Ok(Flow::Continue(()))
    }

    fn is_leaf(&mut self, at: PageRef) -> bool {
        self.reader.pages(at.id, 1).is_ok_and(|bytes| read_u16(&bytes, 8) == LEAF_FLAG)
    }

    fn visit_buckets(&mut self, leaf: &Page<'_>) -> Result<Flow> {
        for index in first_index(leaf, &self.scrub.bucket)?..leaf.count {
            let element = leaf.leaf(index)?;
            if !element.is_bucket() || BucketHeader::parse(element.value)?.root == 0 {
                continue;
            }
            if element.key != self.scrub.bucket {
                (self.scrub.bucket, self.scrub.from) = (element.key.to_vec(), Vec::new());
                self.scrub.last = self.last_key(element.bucket_page);
            }
            if let stop @ Flow::Break(_) =
                self.visit(element.bucket_page, Some(element.key), Bounds::default(), 0)
            {
                return Ok(stop);
            }
        }
        Ok(Flow::Continue(()))
    }

    /// Returns the last key of a tree, or `None` if a page on the way to it is bad.
    fn last_key(&mut self, mut at: PageRef) -> Option<Vec<u8>> {
        for _ in 0..DEPTH_MAX {
            let bytes = self.cached.load(at, Bounds::default()).ok()?;
            let page = Page::parse(at, &bytes, 0).ok()?;
            let last = page.count.checked_sub(1)?;
            match page.kind {
                Kind::Branch => at = page.child(last),
                Kind::Leaf => return page.key(last).ok().map(<[u8]>::to_vec),
            }
        }
        None
    }
}

impl Damage {
    /// Reads the page again through `read`, and returns whether it is good there.
    pub fn is_good_in(&self, read: &mut ReadAt<'_>) -> bool {
        let latest = self.tx.shared().current.lock().meta;
        let mut reader = PageReader::new(read, latest.page_size, latest.high_water);
        match self.is_meta_page() {
            true => is_stored(&mut reader, latest),
            false => reader.load(self.page.to_ref(), self.page.bounds()).is_ok(),
        }
    }

    /// Drops the page from the page cache, if the kernel agrees. Its neighbours go too, because the kernel drops a
    /// folio only as a whole.
    pub fn drop_from_cache(&self) {
        let (shared, start) = (self.tx.shared(), self.page.id.saturating_mul(self.tx.page_size().into()));
        let start = start.min(self.tx.size()) / FOLIO_BYTES_MAX * FOLIO_BYTES_MAX;
        // The second folio may hold overflow pages.
        let range = start..start + 2 * FOLIO_BYTES_MAX;
        shared.mapping.release(range.clone());
        shared.file.drop_cache(range);
    }

    fn is_meta_page(&self) -> bool {
        self.page.id < 2 && self.page.bucket.is_none() && self.page.low.is_empty()
    }

    /// Writes good bytes in the page's place, syncs them, and checks them through `read`, which should bypass the page
    /// cache. Returns `None` if there are no good bytes, or if the disk does not keep them.
    ///
    /// Waits for the write transaction, if one is open. After a failed sync, the database rejects further writes.
    pub fn rewrite(&self, read: &mut ReadAt<'_>) -> Result<Option<Rewrite>> {
        let shared = self.tx.shared();
        // A sync beside a commit could consume the error that the commit's sync must report.
        let _writer = shared.writer.as_ref().ok_or(Error::ReadOnly)?.lock();
        let (latest, poison) = {
            let current = shared.current.lock();
            (current.meta, current.poison.clone())
        };
        poison.map_or(Ok(()), Err)?;
        let (at, bounds) = (self.page.to_ref(), self.page.bounds());
        let mut disk = PageReader::new(read, latest.page_size, latest.high_water);
        let is_meta_page = self.is_meta_page();
        let (id, good) = match is_meta_page {
            true => (latest.txid % 2, Some((latest.encode(latest.txid % 2), Rewrite::FromCache))),
            false => (at.id, self.good_bytes(&mut disk)),
        };
        let Some((bytes, rewrite)) = good else { return Ok(None) };
        shared
            .file
            .write_at(&bytes, id * u64::from(latest.page_size))
            .map_err(Error::io("write a page again"))?;
        if !shared.options.no_sync {
            let synced = shared.file.sync_data().map_err(Error::io("sync the database file"));
            synced.inspect_err(|error| shared.poison(error))?;
        }
        let is_kept = if is_meta_page { is_stored(&mut disk, latest) } else { disk.load(at, bounds).is_ok() };
        Ok(is_kept.then_some(rewrite))
    }

    fn good_bytes(&self, disk: &mut PageReader<'_, '_>) -> Option<(Vec<u8>, Rewrite)> {
        let (at, bounds) = (self.page.to_ref(), self.page.bounds());
        let mut read_cached = |buf: &mut [u8], offset| self.tx.shared().file.read_at(buf, offset);
        let mut cached = PageReader::new(&mut read_cached, self.tx.page_size(), self.tx.meta().high_water);
        if let Ok(bytes) = cached.load(at, bounds) {
            return Some((bytes, Rewrite::FromCache));
        }
        if let Ok(bytes) = disk.load(at, bounds) {
            return Some((bytes, Rewrite::FromDisk));
        }
        let corrected = cached.load_corrected(at, bounds).or_else(|| disk.load_corrected(at, bounds));
        corrected.map(|bytes| (bytes, Rewrite::BitCorrected))
    }
}
