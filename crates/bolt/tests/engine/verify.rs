//! The checks that bbolt makes at opening: each kind of damage is found, and the error names the page.

use std::ops::ControlFlow;
use std::path::Path;

use bolt::{Db, Error, Layout, Options};
use disk::MemDisk;

use crate::model::{assert_clean, file, open, options};

const PAGE: usize = 512;
const KEYS: u32 = 900;

/// The bytes of a flat file. Its bucket `key` has two levels of branches, with overflow pages and free pages.
#[derive(Clone)]
struct Image(Vec<u8>);

/// Writes no CRCs, which would find all damage first.
fn flat() -> Options {
    Options { layout: Layout::Flat, checksums: false, ..options(PAGE as u32) }
}

impl Image {
    fn new(stores_freelist: bool) -> Image {
        let disk = MemDisk::new();
        let db = open(&disk, &flat()).unwrap();
        for round in 0..2 {
            let mut tx = db.begin_write().unwrap();
            let id = tx.create_bucket_if_missing(b"key").unwrap();
            for number in (1..=KEYS).filter(|number| round == 0 || number % 100 == 0) {
                let value = vec![7; if number % 250 == 0 { 1500 } else { 20 }];
                tx.put(id, &(number * 2).to_be_bytes(), &value).unwrap();
            }
            tx.commit().unwrap();
        }
        if stores_freelist {
            db.close().unwrap();
        }
        Image(disk.read(Path::new("db")).unwrap())
    }

    fn number(&self, at: usize, len: usize) -> usize {
        self.0[at..at + len].iter().rev().fold(0, |sum, byte| sum << 8 | usize::from(*byte))
    }

    fn meta(&self) -> usize {
        if self.number(64, 8) > self.number(PAGE + 64, 8) { 0 } else { PAGE }
    }

    fn element(page: usize, index: usize) -> usize {
        page * PAGE + 16 + 16 * index
    }

    /// Returns the offset of a key.
    fn key(&self, page: usize, index: usize) -> usize {
        let is_leaf = self.0[page * PAGE + 8] == 2;
        Image::element(page, index) + self.number(Image::element(page, index) + 4 * usize::from(is_leaf), 4)
    }

    fn child(&self, page: usize, index: usize) -> usize {
        self.number(Image::element(page, index) + 8, 8)
    }

    /// Returns the root of the bucket, its second child, and that branch's second leaf.
    fn path(&self) -> [usize; 3] {
        let root = self.number(self.key(self.number(self.meta() + 32, 8), 0) + 3, 8);
        let branch = self.child(root, 1);
        [root, branch, self.child(branch, 1)]
    }

    fn with(&self, at: usize, bytes: &[u8]) -> Image {
        let mut image = self.clone();
        image.0[at..at + bytes.len()].copy_from_slice(bytes);
        image
    }

    fn open(&self) -> Result<Db, Error> {
        let disk = MemDisk::new();
        disk.write(Path::new("db"), &self.0).unwrap();
        open(&disk, &flat())
    }

    fn verify(&self) -> Result<Db, Error> {
        self.open().and_then(|db| db.begin_read().verify(None).map(|()| db))
    }
}

#[test]
fn damage_to_the_tree_is_reported_with_its_page() {
    for image in [Image::new(false), Image::new(true)] {
        image.verify().unwrap();
        let [root, branch, leaf] = image.path();
        let last = image.number(leaf * PAGE + 10, 2) - 1;
        let raised = (image.number(image.key(branch, 1) + 3, 1) as u8) | 1;
        let cases: [(usize, &[u8], usize, &str); 10] = [
            (image.key(root, 1), &[0; 4], root, "out of order"),
            (image.key(branch, 2), &[0; 4], branch, "out of order"),
            (image.key(branch, 0), &[0; 4], branch, "first key is below"),
            (image.key(branch, 1) + 3, &[raised], leaf, "first key is below"),
            (Image::element(branch, 1) + 8, &[0xff; 8], branch, "child lies outside"),
            (image.key(leaf, 1), &[0; 4], leaf, "out of order"),
            (image.key(leaf, last), &[0xff; 4], leaf, "last key is not below"),
            (leaf * PAGE + 10, &[0; 2], leaf, "without keys"),
            (leaf * PAGE + 12, &[1], leaf, "overflow covers"),
            (Image::element(leaf, 1), &[1], leaf, "marked as a bucket"),
        ];
        for (at, bytes, expected_page, expected) in cases {
            match image.with(at, bytes).verify().err() {
                Some(Error::Corrupt { page, what })
                    if page == expected_page as u64 && what.contains(expected) => {}
                other => panic!("{other:?} instead of {expected:?} on page {expected_page}"),
            }
        }
    }
}

#[test]
fn a_damaged_freelist_is_rebuilt() {
    let image = Image::new(true);
    let list = image.number(image.meta() + 48, 8) * PAGE;
    let [_, _, leaf] = image.path();
    let only_a_used_leaf = image.with(list + 10, &[1, 0]).with(list + 16, &(leaf as u64).to_le_bytes());
    for damaged in [image.with(list, &[0; PAGE]), only_a_used_leaf] {
        let db = damaged.verify().unwrap();
        let mut tx = db.begin_write().unwrap();
        tx.create_bucket_if_missing(b"other").unwrap();
        tx.commit().unwrap();
        assert_eq!(db.check().unwrap(), []);
    }
    assert_clean(&image.open().unwrap());
}

#[test]
fn the_id_and_the_overflow_of_an_inline_page_are_ignored() {
    let disk = MemDisk::new();
    let db = open(&disk, &flat()).unwrap();
    let mut tx = db.begin_write().unwrap();
    let id = tx.create_bucket_if_missing(b"key").unwrap();
    tx.put(id, b"a", b"b").unwrap();
    tx.commit().unwrap();
    let image = Image(disk.read(Path::new("db")).unwrap());
    let header = image.key(image.number(image.meta() + 32, 8), 0) + 3 + 16;
    let tx = image.with(header, &[9]).with(header + 12, &[9]).verify().unwrap().begin_read();
    assert_eq!(tx.bucket(b"key").unwrap().unwrap().get(b"a").unwrap(), Some(&b"b"[..]));
}

#[test]
fn keys_out_of_order_are_not_copied() {
    let image = Image::new(false);
    let [_, _, leaf] = image.path();
    let db = image.with(image.key(leaf, 1), &[0; 4]).open().unwrap();
    let copied = bolt::copy::compact_into(&db.begin_read(), &*file(&MemDisk::new()), &mut |_| {
        ControlFlow::Continue(())
    });
    assert!(matches!(copied, Err(Error::Corrupt { page, .. }) if page == leaf as u64), "{copied:?}");
}
