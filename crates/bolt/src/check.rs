//! Consistency check: the checks of `bbolt check`, the CRCs, and invariants that bbolt relies on but does not verify.
//!
//! Each page is visited once, so the check takes linear time and terminates on cyclic references.

use std::fmt;

use crate::freelist::{self, Span};
use crate::page::{BucketHeader, DEPTH_MAX, Kind, Page, PageRef, Pages};
use crate::reach::PageSet;
use crate::read::{Bucket, BucketHandle, ReadTx, Root};
use crate::read_ahead::ReadAhead;
use crate::scan::LeafIds;

/// Limit on collected findings. A file with more is beyond repair, and the first ones show the cause.
const FINDINGS_MAX: usize = 1000;

/// An inconsistency and the page where it was detected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub page: u64,
    pub what: String,
}

const LEAKED: &str = "unreachable unfreed";

impl Finding {
    /// Returns whether the page is neither reachable nor free, which only wastes space.
    pub fn is_leak(&self) -> bool {
        self.what == LEAKED
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "page {}: {}", self.page, self.what)
    }
}

/// Checks the transaction's tree and the stored freelist, if any. A consistent file has no findings.
pub fn check(tx: &ReadTx) -> Vec<Finding> {
    let mut checker = Checker::new(tx);
    let mut unused = Vec::new();
    let mut stored = None;
    if let Some(list) = tx.meta().freelist_ref() {
        match freelist::decode(tx.pages(), list) {
            Ok((span, free)) => {
                unused.extend(free.spans());
                stored = Some(span);
            }
            Err(error) => checker.report(list.id, error.to_string()),
        }
    }
    checker.stored(stored);
    checker.tree();
    if stored.is_some() {
        checker.unused(&unused);
    }
    checker.findings
}

/// Runs [`check`] against the writer's in-memory list of unused pages instead of the stored freelist.
pub(crate) fn check_with_freelist(tx: &ReadTx, unused: &[Span]) -> Vec<Finding> {
    let mut checker = Checker::new(tx);
    if let Some(list) = tx.meta().freelist_ref() {
        match freelist::decode(tx.pages(), list) {
            Ok((span, _)) => checker.stored(Some(span)),
            Err(error) => checker.report(list.id, error.to_string()),
        }
    }
    checker.tree();
    checker.unused(unused);
    checker.findings
}

struct Checker<'tx> {
    tx: &'tx ReadTx,
    pages: &'tx Pages,
    reachable: PageSet,
    /// Reads ahead in the current bucket, from its second leaf on.
    ahead: Option<ReadAhead<'tx, LeafIds<'tx>>>,
    findings: Vec<Finding>,
}

impl<'tx> Checker<'tx> {
    fn new(tx: &'tx ReadTx) -> Checker<'tx> {
        let pages = tx.pages();
        Checker { tx, pages, reachable: PageSet::new(pages.high_water), ahead: None, findings: Vec::new() }
    }

    fn report(&mut self, page: u64, what: impl Into<String>) {
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(Finding { page, what: what.into() });
        }
    }

    fn stored(&mut self, span: Option<Span>) {
        if let Some(span) = span {
            (span.start..span.end()).for_each(|page| {
                self.reachable.insert(page);
            });
        }
    }

    fn tree(&mut self) {
        let tx = self.tx;
        self.bucket(tx.root(), 0);
    }

    fn unused(&mut self, unused: &[Span]) {
        let mut next = 2;
        for span in unused {
            for page in next..span.start.min(self.pages.high_water) {
                self.not_free(page);
            }
            for page in span.start..span.end() {
                if page >= self.pages.high_water {
                    self.report(page, "free page beyond the high-water mark");
                } else if self.reachable.contains(page) {
                    self.report(page, "reachable freed");
                }
            }
            next = span.end();
        }
        for page in next..self.pages.high_water {
            self.not_free(page);
        }
    }

    fn not_free(&mut self, page: u64) {
        if !self.reachable.contains(page) {
            self.report(page, LEAKED);
        }
    }

    fn bucket(&mut self, bucket: Bucket<'tx>, bucket_depth: usize) {
        if bucket_depth > DEPTH_MAX {
            return self.report(0, "buckets nested too deeply");
        }
        let mut nested = Vec::new();
        match bucket.handle().root {
            Root::Page(root) => {
                let leaves = LeafIds::seek(&bucket, b"").ok();
                self.ahead = leaves.map(|(_, rest)| ReadAhead::new(self.pages, rest));
                let mut leaf_depth = None;
                self.page(root, Bounds { low: None, high: None }, 0, &mut leaf_depth, &mut nested);
            }
            Root::Inline(..) => match bucket.root_page() {
                Ok(page) => self.leaf(&page, Bounds { low: None, high: None }, &mut nested),
                Err(error) => self.report(0, error.to_string()),
            },
        }
        for handle in nested {
            self.bucket(self.tx.bucket_at(handle), bucket_depth + 1);
        }
    }

    fn page(
        &mut self,
        at: PageRef,
        bounds: Bounds<'tx>,
        depth: usize,
        leaf_depth: &mut Option<usize>,
        nested: &mut Vec<BucketHandle>,
    ) {
        let id = at.id;
        if depth > DEPTH_MAX {
            return self.report(id, "tree too deep");
        }
        let page = match self.pages.page(at) {
            Ok(page) => page,
            Err(error) => return self.report(id, error.to_string()),
        };
        for used in id..=id + u64::from(page.overflow) {
            if !self.reachable.insert(used) {
                return self.report(used, "multiple references");
            }
        }
        match page.kind {
            Kind::Leaf => {
                if let (Some(ahead), Some(_)) = (&mut self.ahead, &leaf_depth) {
                    ahead.enter(&page);
                }
                // bbolt never checks this, but its rebalancing and our fast opening rely on it.
                if *leaf_depth.get_or_insert(depth) != depth {
                    self.report(id, "leaf at another depth than the first");
                }
                if depth > 0 && page.count == 0 {
                    self.report(id, "empty leaf");
                }
                self.leaf(&page, bounds, nested);
            }
            Kind::Branch => {
                // bbolt panics when it has to merge an only child.
                if page.count < 2 {
                    self.report(id, "branch with an only child");
                }
                self.order(&page, bounds);
                for index in 0..page.count {
                    let Ok(low) = page.key(index) else { return };
                    let high = match index + 1 < page.count {
                        true => page.key(index + 1).ok(),
                        false => bounds.high,
                    };
                    let bounds = Bounds { low: Some(low), high };
                    self.page(page.child(index), bounds, depth + 1, leaf_depth, nested);
                }
            }
        }
    }

    fn leaf(&mut self, page: &Page<'tx>, bounds: Bounds<'tx>, nested: &mut Vec<BucketHandle>) {
        self.order(page, bounds);
        for index in 0..page.count {
            match page.leaf(index) {
                Err(error) => self.report(page.id, error.to_string()),
                Ok(element) if element.is_bucket() => {
                    match BucketHeader::parse(element.value).and(BucketHandle::from_element(&element)) {
                        Ok(handle) => nested.push(handle),
                        Err(error) => self.report(page.id, error.to_string()),
                    }
                }
                Ok(_) => {}
            }
        }
    }

    /// Checks that the keys ascend and lie within the bounds set by the parent branch.
    fn order(&mut self, page: &Page<'tx>, bounds: Bounds<'tx>) {
        let mut previous: Option<&[u8]> = None;
        for index in 0..page.count {
            let key = match page.key(index) {
                Ok(key) => key,
                Err(error) => return self.report(page.id, error.to_string()),
            };
            if key.is_empty() {
                self.report(page.id, format!("element {index} has an empty key"));
            }
            if bounds.low.is_some_and(|low| key < low) {
                self.report(page.id, format!("element {index} is below the key of its branch"));
            }
            if bounds.high.is_some_and(|high| key >= high) {
                self.report(page.id, format!("element {index} is not below the next key of its branch"));
            }
            if previous.is_some_and(|previous| key <= previous) {
                self.report(page.id, format!("element {index} is not above the one before"));
            }
            previous = Some(key);
        }
    }
}

#[derive(Clone, Copy)]
struct Bounds<'tx> {
    low: Option<&'tx [u8]>,
    high: Option<&'tx [u8]>,
}
