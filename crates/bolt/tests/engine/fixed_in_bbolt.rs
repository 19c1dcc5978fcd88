//! Cases that bbolt got wrong before 1.5.1.

use std::path::Path;

use bolt::Error;
use disk::MemDisk;

use crate::model::{assert_clean, open, options};

const PAGE_BYTES: usize = 4096;

#[test]
fn deleting_a_changed_bucket_frees_all_buckets_inside_it() {
    let db = open(&MemDisk::new(), &options(PAGE_BYTES as u32)).unwrap();
    let mut tx = db.begin_write().unwrap();
    let outer = tx.create_bucket_if_missing(b"outer").unwrap();
    for name in [b"a", b"b", b"c"] {
        let inner = tx.create_bucket_in_if_missing(outer, name).unwrap();
        tx.put(inner, b"key", &[7; 3 * PAGE_BYTES]).unwrap();
    }
    tx.commit().unwrap();
    let mut tx = db.begin_write().unwrap();
    let outer = tx.create_bucket_if_missing(b"outer").unwrap();
    tx.put(outer, b"changed", b"").unwrap();
    tx.delete_bucket(b"outer").unwrap();
    tx.commit().unwrap();
    assert_clean(&db);
    assert_eq!(db.stats().live_bytes(), 3 * PAGE_BYTES as u64, "two meta pages and the root");
}

#[test]
fn a_used_overflow_page_on_the_freelist_is_found() {
    let disk = MemDisk::new();
    let db = open(&disk, &bolt::Options { checksums: false, ..options(PAGE_BYTES as u32) }).unwrap();
    let mut tx = db.begin_write().unwrap();
    let bucket = tx.create_bucket_if_missing(b"key").unwrap();
    tx.put(bucket, b"key", &[7; 3 * PAGE_BYTES]).unwrap();
    tx.commit().unwrap();
    db.close().unwrap();

    let mut bytes = disk.read(Path::new("db")).unwrap();
    let overflow = bytes.chunks(PAGE_BYTES).position(|page| page == [7; PAGE_BYTES]).unwrap() as u64;
    let number =
        |page: usize, at: usize| u64::from_le_bytes(bytes[page * PAGE_BYTES + at..][..8].try_into().unwrap());
    // A meta page has the freelist's page id at byte 48, and the txid at byte 64.
    let meta = usize::from(number(1, 64) > number(0, 64));
    let freelist = number(meta, 48) as usize * PAGE_BYTES;
    // The list now holds only that page.
    bytes[freelist + 10..][..2].copy_from_slice(&1u16.to_le_bytes());
    bytes[freelist + 16..][..8].copy_from_slice(&overflow.to_le_bytes());
    let disk = MemDisk::new();
    disk.write(Path::new("db"), &bytes).unwrap();
    match open(&disk, &options(PAGE_BYTES as u32)) {
        Ok(db) => {
            let findings = bolt::check(&db.begin_read());
            assert!(findings.iter().any(|found| found.page == overflow && !found.is_leak()), "{findings:?}");
        }
        Err(error) => assert!(matches!(error, Error::Corrupt { page, .. } if page == overflow), "{error}"),
    }
}
