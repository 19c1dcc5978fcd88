//! A walk over a tree that continues after bad pages.

use crate::checksum;
use crate::error::{Error, Result};
use crate::order::Bounds;
use crate::page::{BucketHeader, DEPTH_MAX, Kind, LeafElement, Page, PageRef};
use crate::page_reader::{BadPage, PageReader, check_form};
use crate::reach::PageSet;

use super::{Commit, RawFile};

/// How far the bytes of a page can be relied on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trust {
    /// The page matches the CRC in its parent, and no page above it is bad.
    Checked,
    /// The page is well-formed, but no CRC is known for it.
    Unchecked,
    /// The page matches the CRC in a page that is bad or unreachable. It is intact, but may be of another commit.
    Orphaned,
    /// The page is bad, or lies below a bad page and matches no CRC. Any byte may be wrong.
    Damaged,
}

#[derive(Clone, Copy, Debug)]
pub struct RawRecord<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    /// The id of the page that holds the record.
    pub page: u64,
    /// The offset of the value from the start of that page. `None` in an inline bucket.
    pub value_offset: Option<u64>,
    pub trust: Trust,
}

/// What a walk meets. Buckets come in name order and records in key order, except those of [`Trust::Damaged`].
#[derive(Clone, Copy, Debug)]
pub enum Seen<'a> {
    /// A bucket begins. `trust` is that of the page that lists it.
    Bucket {
        name: &'a [u8],
        trust: Trust,
    },
    Record {
        bucket: &'a [u8],
        record: RawRecord<'a>,
    },
    /// The records in the page's range are lost. What can still be parsed of them follows, as [`Trust::Damaged`] or
    /// [`Trust::Orphaned`]. Further bad pages below this one are not reported.
    Bad(&'a BadPage),
    /// One bit of the page is flipped. The walk continues with the corrected `bytes`, as if the page were good.
    Corrected {
        page: &'a BadPage,
        bytes: &'a [u8],
    },
}

/// The good pages that a walk has reached without passing a bad page.
pub struct Reached(pub(super) PageSet);

impl RawFile {
    /// Visits every bucket, record and bad page of `commit`.
    pub fn walk(&self, commit: &Commit, visit: &mut dyn FnMut(Seen<'_>)) -> Reached {
        self.walk_from(commit.meta.root_ref(), visit)
    }

    /// Works like [`RawFile::walk`] from a leaf that lists buckets ([`super::LooseLeaf::lists_buckets`]). Such a leaf
    /// was the root of some commit, whose other pages may have been reused since.
    pub fn walk_loose_root(&self, page: u64, visit: &mut dyn FnMut(Seen<'_>)) -> Reached {
        self.walk_from(PageRef::unchecked(page), visit)
    }

    fn walk_from(&self, root: PageRef, visit: &mut dyn FnMut(Seen<'_>)) -> Reached {
        let set = || PageSet::new(self.page_count());
        self.with_reader(|reader| {
            let mut walk = Walk { reader, visit, reached: set(), doubted: set() };
            walk.page(root, Place::default());
            Reached(walk.reached)
        })
    }
}

/// Where in the tree a page is expected.
#[derive(Clone, Copy, Default)]
struct Place<'a> {
    bucket: Option<&'a [u8]>,
    bounds: Bounds<'a>,
    depth: usize,
    is_below_damage: bool,
}

struct Walk<'r, 'a, 'v, V: ?Sized> {
    reader: PageReader<'r, 'a>,
    visit: &'v mut V,
    reached: PageSet,
    /// The bad pages and those below them, so that each is entered only once.
    doubted: PageSet,
}

impl<V: FnMut(Seen<'_>) + ?Sized> Walk<'_, '_, '_, V> {
    fn page(&mut self, at: PageRef, place: Place<'_>) {
        if place.is_below_damage {
            return self.doubtful_page(at, place);
        }
        let bad = |error| BadPage::new(at, place.bucket, place.bounds, error);
        if place.depth > DEPTH_MAX || self.reached.contains(at.id) {
            let error = Error::Corrupt { page: at.id, what: "page referenced twice" };
            return (self.visit)(Seen::Bad(&bad(error)));
        }
        let bytes = match self.reader.load(at, place.bounds) {
            Ok(bytes) => bytes,
            Err(error) => {
                let Some(bytes) = self.reader.load_corrected(at, place.bounds) else {
                    (self.visit)(Seen::Bad(&bad(error)));
                    return self.doubtful_page(at, Place { is_below_damage: true, ..place });
                };
                (self.visit)(Seen::Corrected { page: &bad(error), bytes: &bytes });
                bytes
            }
        };
        let Ok(page) = Page::parse(at, &bytes, 0) else { return };
        (at.id..=at.id + u64::from(page.overflow)).for_each(|id| _ = self.reached.insert(id));
        self.elements(&page, at.id, place, if at.crc.is_some() { Trust::Checked } else { Trust::Unchecked });
    }

    fn doubtful_page(&mut self, at: PageRef, place: Place<'_>) {
        let Ok(bytes) = self.reader.span(at.id) else { return };
        let Ok(page) = Page::parse(at, &bytes, 0) else { return };
        if place.depth <= DEPTH_MAX && !self.reached.contains(at.id) && self.doubted.insert(at.id) {
            let is_intact = at.crc == Some(checksum::of(&bytes)) && check_form(&page, place.bounds).is_ok();
            self.elements(&page, at.id, place, if is_intact { Trust::Orphaned } else { Trust::Damaged });
        }
    }

    /// Visits the elements that can be parsed. `holder` is the page's id or, for an inline page, that of its leaf.
    fn elements(&mut self, page: &Page<'_>, holder: u64, place: Place<'_>, trust: Trust) {
        for index in 0..page.count {
            if page.kind == Kind::Branch {
                self.reader.read_ahead((index..page.count).map(|index| page.child(index).id));
                // The keys of a bad branch may be wrong, so its children keep its own bounds.
                let own = place.bounds.of_child(page, index).ok().filter(|_| trust != Trust::Damaged);
                let bounds = own.unwrap_or(place.bounds);
                self.page(page.child(index), Place { bounds, depth: place.depth + 1, ..place });
                continue;
            }
            let Ok(element) = page.leaf(index) else { continue };
            let read = match (place.bucket, element.is_bucket()) {
                (None, true) => self.bucket(&element, holder, place, trust),
                (Some(bucket), false) => {
                    let value_offset = (page.id != 0).then(|| element.value_ref().offset);
                    let record = RawRecord {
                        key: element.key,
                        value: element.value,
                        page: holder,
                        value_offset,
                        trust,
                    };
                    (self.visit)(Seen::Record { bucket, record });
                    Ok(())
                }
                (None, false) => Err(page.corrupt("a top-level key is not a bucket")),
                (Some(_), true) => Err(page.corrupt("a value is marked as a bucket")),
            };
            if let Some(error) = read.err().filter(|_| !place.is_below_damage) {
                // Only this element is lost: one whole bucket, or one record.
                let next = [element.key, &[0]].concat();
                let bounds = place.bucket.map(|_| Bounds { low: element.key, high: Some(&next) });
                let (bucket, at) = (place.bucket.unwrap_or(element.key), PageRef::unchecked(holder));
                let bad = BadPage::new(at, Some(bucket), bounds.unwrap_or_default(), error.on_page(holder));
                (self.visit)(Seen::Bad(&bad));
            }
        }
    }

    fn bucket(
        &mut self,
        element: &LeafElement<'_>,
        holder: u64,
        outer: Place<'_>,
        trust: Trust,
    ) -> Result<()> {
        (self.visit)(Seen::Bucket { name: element.key, trust });
        let place =
            Place { bucket: Some(element.key), is_below_damage: outer.is_below_damage, ..Place::default() };
        if BucketHeader::parse(element.value)?.root != 0 {
            self.page(element.bucket_page, place);
            return Ok(());
        }
        let page = Page::inline(element.value, 0)?;
        if !place.is_below_damage {
            check_form(&page, place.bounds)?;
        }
        self.elements(&page, holder, place, trust);
        Ok(())
    }
}
