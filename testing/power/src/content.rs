//! The visible and the durable content of a simulated file.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use support::random::Rng;

/// The unit in which a file system caches, writes back and loses data.
pub const PAGE_BYTES: u64 = 4096;
/// The unit that a device writes atomically.
const SECTOR_BYTES: u64 = 512;
/// Sectors per page.
const SECTORS: u64 = PAGE_BYTES / SECTOR_BYTES;

type Page = [u8; PAGE_BYTES as usize];

/// Sparse file content. Missing pages read as zeros.
#[derive(Clone, Default)]
pub struct Content {
    len: u64,
    pages: BTreeMap<u64, Arc<Page>>,
}

impl Content {
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Returns the number of allocated pages, which `du` would count.
    pub fn pages(&self) -> u64 {
        self.pages.len() as u64
    }

    /// Reads a range, stopping at the end of the file.
    pub fn read(&self, offset: u64, len: u64) -> Vec<u8> {
        let end = self.len.min(offset.saturating_add(len));
        let mut read = Vec::with_capacity(end.saturating_sub(offset) as usize);
        for (page, part) in parts(offset..end) {
            match self.pages.get(&page) {
                Some(bytes) => read.extend_from_slice(&bytes[part]),
                None => read.resize(read.len() + part.len(), 0),
            }
        }
        read
    }

    pub fn write(&mut self, offset: u64, mut data: &[u8]) {
        let end = offset + data.len() as u64;
        for (page, part) in parts(offset..end) {
            let (now, rest) = data.split_at(part.len());
            let bytes = self.pages.entry(page).or_insert_with(|| Arc::new([0; PAGE_BYTES as usize]));
            Arc::make_mut(bytes)[part].copy_from_slice(now);
            data = rest;
        }
        self.len = self.len.max(end);
    }

    pub fn set_len(&mut self, len: u64) {
        if len < self.len {
            self.zero(len..self.len.next_multiple_of(PAGE_BYTES));
        }
        self.len = len;
    }

    /// Zeroes a range without changing the length.
    fn zero(&mut self, range: Range<u64>) {
        for (page, part) in parts(range) {
            if part.len() as u64 == PAGE_BYTES {
                self.pages.remove(&page);
            } else if let Some(bytes) = self.pages.get_mut(&page) {
                Arc::make_mut(bytes)[part].fill(0);
            }
        }
    }

    fn copy_page(&mut self, page: u64, from: &Content) {
        match from.pages.get(&page) {
            Some(bytes) => self.pages.insert(page, Arc::clone(bytes)),
            None => self.pages.remove(&page),
        };
    }
}

/// Returns each page that `range` touches, with the covered bytes of that page.
fn parts(range: Range<u64>) -> impl Iterator<Item = (u64, Range<usize>)> {
    let last = if range.is_empty() { 0 } else { range.end.div_ceil(PAGE_BYTES) };
    (range.start / PAGE_BYTES..last).map(move |page| {
        let start = range.start.max(page * PAGE_BYTES) - page * PAGE_BYTES;
        let end = range.end.min((page + 1) * PAGE_BYTES) - page * PAGE_BYTES;
        (page, start as usize..end as usize)
    })
}

/// A file's visible and durable content, and its unsynced changes.
#[derive(Clone, Default)]
pub struct File {
    live: Content,
    durable: Content,
    /// Pages written since they were last made durable.
    dirty: BTreeSet<u64>,
    /// Unsynced length changes, oldest first. File systems journal them, so they become durable in order, and
    /// before any page beyond the new end.
    lengths: Vec<u64>,
}

impl File {
    pub fn live(&self) -> &Content {
        &self.live
    }

    pub fn write(&mut self, offset: u64, data: &[u8]) {
        self.live.write(offset, data);
        self.dirty.extend(parts(offset..offset + data.len() as u64).map(|(page, _)| page));
    }

    pub fn set_len(&mut self, len: u64) {
        let is_shorter = len < self.live.len();
        self.live.set_len(len);
        self.dirty.retain(|page| page * PAGE_BYTES < len);
        if is_shorter && !len.is_multiple_of(PAGE_BYTES) {
            self.dirty.insert(len / PAGE_BYTES);
        }
        self.lengths.push(len);
    }

    pub fn sync(&mut self) {
        self.commit_lengths();
        for page in std::mem::take(&mut self.dirty) {
            self.durable.copy_page(page, &self.live);
        }
        self.durable.len = self.live.len;
    }

    /// Simulates a journal commit, which persists the length changes but no data.
    pub fn commit_lengths(&mut self) {
        self.commit_first_lengths(self.lengths.len());
    }

    /// Persists one random dirty page, as the kernel may do at any time.
    pub fn write_back(&mut self, rng: &mut Rng) {
        let nth = rng.index(self.dirty.len().max(1));
        if let Some(page) = self.dirty.iter().nth(nth).copied() {
            self.commit_lengths();
            self.durable.copy_page(page, &self.live);
            self.grow_over(page);
            self.dirty.remove(&page);
        }
    }

    /// Simulates a torn write by persisting only the sectors of `part`.
    pub fn tear(&mut self, part: Range<u64>) {
        self.commit_lengths();
        for sector in part.start / SECTOR_BYTES..part.end.div_ceil(SECTOR_BYTES) {
            self.copy_sector(sector);
        }
    }

    /// Discards all unsynced changes.
    pub fn lose(&mut self) {
        self.live = self.durable.clone();
        self.dirty.clear();
        self.lengths.clear();
    }

    /// Discards a random part of the unsynced changes and keeps the rest.
    pub fn lose_some(&mut self, rng: &mut Rng) {
        let kept = if rng.chance(500) { self.lengths.len() } else { rng.index(self.lengths.len() + 1) };
        // Pages that depend on a lost length change are lost too.
        let end = match self.lengths[kept..].iter().min() {
            Some(lost) => self.durable.len.min(*lost),
            None => u64::MAX,
        };
        self.commit_first_lengths(kept);
        let per_mille = rng.pick(&[0, 100, 500, 900, 1000]);
        for page in std::mem::take(&mut self.dirty) {
            if (page + 1).saturating_mul(PAGE_BYTES) > end || !rng.chance(per_mille) {
                continue;
            }
            if rng.chance(200) {
                let sectors = page * SECTORS..(page + 1) * SECTORS;
                sectors.filter(|_| rng.chance(500)).for_each(|sector| self.copy_sector(sector));
            } else {
                self.durable.copy_page(page, &self.live);
            }
            self.grow_over(page);
        }
        if end == u64::MAX && rng.chance(300) {
            // The new length reached the disk before the data.
            self.durable.len = self.durable.len.max(self.live.len);
        }
        self.lose();
    }

    fn copy_sector(&mut self, sector: u64) {
        let start = sector * SECTOR_BYTES;
        self.durable.write(start, &self.live.read(start, SECTOR_BYTES));
    }

    fn grow_over(&mut self, page: u64) {
        self.durable.len = self.durable.len.max(self.live.len.min((page + 1) * PAGE_BYTES));
    }

    fn commit_first_lengths(&mut self, count: usize) {
        for len in self.lengths.drain(..count) {
            self.durable.set_len(len);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(content: &Content) -> String {
        String::from_utf8(content.read(0, content.len())).unwrap()
    }

    #[test]
    fn unsynced_data_is_lost() {
        let mut file = File::default();
        file.write(0, b"one");
        file.sync();
        file.write(3, b"two");
        file.lose();
        assert_eq!(text(file.live()), "one");
    }

    #[test]
    fn truncated_data_does_not_come_back_when_the_file_grows() {
        let mut file = File::default();
        file.write(0, &[1; 10_000]);
        file.sync();
        file.set_len(5_000);
        file.set_len(10_000);
        assert_eq!(file.live().read(4_999, 3), [1, 0, 0]);
        file.sync();
        file.lose();
        assert_eq!(file.live().read(4_999, 3), [1, 0, 0]);
    }

    #[test]
    fn partial_loss_mixes_only_whole_sectors() {
        let mut seen = BTreeSet::new();
        for seed in 0..500 {
            let mut file = File::default();
            file.write(0, &[1; 3 * PAGE_BYTES as usize]);
            file.sync();
            file.write(0, &[2; 4 * PAGE_BYTES as usize]);
            file.lose_some(&mut Rng::new(seed));
            let bytes = file.live().read(0, u64::MAX);
            assert!(bytes.len() as u64 == 3 * PAGE_BYTES || bytes.len() as u64 == 4 * PAGE_BYTES);
            for sector in bytes.chunks(SECTOR_BYTES as usize) {
                assert!(sector.iter().all(|byte| *byte == sector[0]), "a sector is never torn");
            }
            seen.insert(bytes);
        }
        assert!(seen.len() > 50, "{} kinds", seen.len());
    }
}
