//! Long walks request their pages before they read them. A simulated page cache counts the exceptions.

use std::collections::BTreeSet;
use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bolt::{Bucket, Db, Layout, Options, ReadTx};
use disk::{File, LockKind, Mapping, MemDisk};
use parking_lot::Mutex;

use crate::model::{file, open, options};

const PAGE_SIZE: u32 = 1024;
const KEYS: u32 = 12_000;
/// Allows for the path to the first leaf and the start of each walk. The file has thousands of pages.
const MISSES_MAX: usize = 36;

#[derive(Default)]
struct Cache {
    cached: BTreeSet<u64>,
    misses: usize,
    prefetches: usize,
}

struct Observed<T: ?Sized>(Arc<T>, Arc<Mutex<Cache>>);

fn pages(bytes: Range<u64>) -> Range<u64> {
    bytes.start / u64::from(PAGE_SIZE)..bytes.end.div_ceil(u64::from(PAGE_SIZE))
}

impl Mapping for Observed<dyn Mapping> {
    fn bytes(&self, offset: u64, len: usize) -> &[u8] {
        let mut cache = self.1.lock();
        cache.misses += pages(offset..offset + len as u64).filter(|page| cache.cached.insert(*page)).count();
        self.0.bytes(offset, len)
    }

    fn prefetch(&self, range: Range<u64>) {
        let mut cache = self.1.lock();
        cache.prefetches += 1;
        cache.cached.extend(pages(range));
    }
}

impl File for Observed<dyn File> {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.1.lock().cached.extend(pages(offset..offset + buf.len() as u64));
        self.0.write_at(buf, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn sync_and_drop_cache(&self, len: u64) -> io::Result<()> {
        self.0.sync_and_drop_cache(len)
    }

    fn try_lock(&self, kind: LockKind) -> io::Result<()> {
        self.0.try_lock(kind)
    }

    fn map(&self, reserve_bytes: u64) -> io::Result<Arc<dyn Mapping>> {
        Ok(Arc::new(Observed(self.0.map(reserve_bytes)?, self.1.clone())))
    }
}

/// Opens a file with scattered leaves and no stored freelist.
fn scattered() -> (ReadTx, Arc<Mutex<Cache>>) {
    let (disk, options) = (MemDisk::new(), Options { layout: Layout::Flat, ..options(PAGE_SIZE) });
    let db = open(&disk, &options).unwrap();
    for first in (0..KEYS).step_by(400) {
        let mut tx = db.begin_write().unwrap();
        let id = tx.create_bucket_if_missing(b"key").unwrap();
        for number in first..first + 400 {
            tx.put(id, &(number * 7919 % KEYS).to_be_bytes(), &[1; 150]).unwrap();
        }
        tx.commit().unwrap();
    }
    drop(db);
    let cache = Arc::<Mutex<Cache>>::default();
    (Db::open(Arc::new(Observed(file(&disk), cache.clone())), options).unwrap().begin_read(), cache)
}

fn scan(bucket: Bucket<'_>, count: u32) {
    let mut scan = bucket.scan(b"").unwrap();
    (0..count).for_each(|number| assert_eq!(scan.next_entry().unwrap().unwrap().key(), number.to_be_bytes()));
}

#[test]
fn long_walks_rarely_wait_for_a_page() {
    let (tx, cache) = scattered();
    let bucket = tx.bucket(b"key").unwrap().unwrap();
    let assert_few_misses = |walk: &str| {
        let Cache { misses, cached, .. } = std::mem::take(&mut *cache.lock());
        assert!(
            misses <= MISSES_MAX && cached.len() > 3 * MISSES_MAX,
            "{walk}: {misses} of {}",
            cached.len()
        );
    };
    assert_few_misses("freelist");
    scan(bucket, KEYS);
    assert_few_misses("key order");
    let leaves = bucket.leaves(b"").unwrap();
    leaves.scan(0..leaves.count(), |_, _| ControlFlow::Continue(())).unwrap();
    assert_few_misses("file order");
    assert_eq!(bolt::check(&tx), []);
    assert_few_misses("check");
    bolt::copy::compact_into(&tx, &*file(&MemDisk::new()), &mut |_| ControlFlow::Continue(())).unwrap();
    assert_few_misses("copy");
    let keys: Vec<_> = (5000..6000).map(u32::to_be_bytes).collect();
    bucket.prefetch(keys.iter().map(|key| &key[..])).unwrap();
    keys.iter().for_each(|key| assert!(bucket.get(key).unwrap().is_some()));
    assert_few_misses("lookups");
}

#[test]
fn a_short_scan_requests_nothing() {
    let (tx, cache) = scattered();
    *cache.lock() = Cache::default();
    scan(tx.bucket(b"key").unwrap().unwrap(), 6);
    assert_eq!(cache.lock().prefetches, 0);
}
