//! Read-ahead for walks over many pages.
//!
//! The mapping is advised for random access, so each uncached page costs one synchronous read. The kernel's own
//! read-ahead would not help a walk, because neighbours in the tree may lie anywhere in the file. A walk knows its
//! next pages from their parents, and requests them in batches.

use std::ops::Range;

use crate::page::{Page, Pages};

/// A walk reads this many pages without read-ahead, so that short walks make no system calls.
const SHORT_WALK: u64 = 4;

/// Batches grow with the length of the walk, up to about this size. Two batches are requested at a time.
const BATCH_BYTES: u64 = 4 << 20;

/// A gap of up to this many average pages is read too. One large read is cheaper than two small ones, and the gap
/// often holds the overflow of the page before it.
const GAP_PAGES: u64 = 4;

/// Keeps reads in flight ahead of a walk.
pub(crate) struct ReadAhead<'tx, I> {
    pages: &'tx Pages,
    /// Ids of the pages that are neither reached nor requested, in the order of the walk.
    upcoming: I,
    /// Pages of the current batch that the walk has not reached yet.
    remaining: usize,
    /// Pages of the batch after the current one.
    next_len: usize,
    reached: u64,
    reached_bytes: u64,
}

impl<'tx, I: Iterator<Item = u64>> ReadAhead<'tx, I> {
    pub fn new(pages: &'tx Pages, upcoming: I) -> Self {
        ReadAhead { pages, upcoming, remaining: 0, next_len: 0, reached: 0, reached_bytes: 0 }
    }

    /// Notes that the walk has reached its next page and will read all of it.
    pub fn enter(&mut self, page: &Page<'_>) {
        self.advance(page.size_bytes() as u64);
        if page.overflow > 0 && self.reached >= SHORT_WALK {
            // The batch could only estimate the page's length.
            let start = page.id * u64::from(self.pages.page_size);
            self.pages.mapping.prefetch(start..start + page.size_bytes() as u64);
        }
    }

    /// Notes that the walk has reached its next page and will read its first `size_bytes`.
    pub fn advance(&mut self, size_bytes: u64) {
        self.reached += 1;
        self.reached_bytes += size_bytes;
        if self.reached <= SHORT_WALK {
            self.upcoming.next();
            if self.reached == SHORT_WALK {
                self.next_len = self.request_batch();
            }
            return;
        }
        if self.remaining == 0 {
            self.remaining = self.next_len;
            self.next_len = self.request_batch();
        }
        self.remaining = self.remaining.saturating_sub(1);
    }

    /// Starts reading the next pages, and returns their number.
    fn request_batch(&mut self) -> usize {
        let mean_bytes = self.reached_bytes / self.reached;
        let count = (BATCH_BYTES / mean_bytes).clamp(1, 4 * self.reached);
        let ids: Vec<u64> = self.upcoming.by_ref().take(count as usize).collect();
        let len = ids.len();
        byte_ranges(self.pages, ids, mean_bytes)
            .into_iter()
            .for_each(|range| self.pages.mapping.prefetch(range));
        len
    }
}

/// Returns few ranges that cover the pages `ids`, each assumed to be `size_bytes` long. Ignores ids outside the
/// file.
pub(crate) fn byte_ranges(pages: &Pages, mut ids: Vec<u64>, size_bytes: u64) -> Vec<Range<u64>> {
    ids.sort_unstable();
    let mut ranges: Vec<Range<u64>> = Vec::new();
    for id in ids.into_iter().filter(|id| *id < pages.high_water) {
        let start = id * u64::from(pages.page_size);
        let end = (start + size_bytes).min(pages.size_bytes());
        match ranges.last_mut() {
            Some(last) if start <= last.end + GAP_PAGES * size_bytes => last.end = end,
            _ => ranges.push(start..end),
        }
    }
    ranges
}
