//! Page CRCs: damage is found, is never copied, and bbolt's commits cause no false alarm.

use std::io::Read;
use std::ops::ControlFlow;
use std::path::Path;

use bolt::{Checks, Db, Error, Layout, Options, Position, copy};
use disk::MemDisk;
use disk::mem::{Fault, FaultPoint};

use crate::model::{Model, assert_clean, file, open, options};

pub const PAGE: usize = 512;
pub const POSITION: Position = Position { applied_index: 70, revision: 50 };

pub fn flat() -> Options {
    Options { layout: Layout::Flat, reserve_bytes: 4 << 20, ..options(PAGE as u32) }
}

fn like_bbolt() -> Options {
    Options { checksums: false, ..flat() }
}

pub fn value(number: u32, round: u8) -> Vec<u8> {
    let mut value = format!("<{number:05}:{round}>").into_bytes();
    value.resize(if number % 40 == 7 { 700 } else { 60 }, round + 1);
    value
}

pub fn put(db: &Db, numbers: impl IntoIterator<Item = u32>, round: u8) {
    let mut tx = db.begin_write().unwrap();
    let id = tx.create_bucket_if_missing(b"key").unwrap();
    numbers.into_iter().for_each(|number| tx.put(id, &number.to_be_bytes(), &value(number, round)).unwrap());
    let small = tx.create_bucket_if_missing(b"small").unwrap();
    tx.put(small, b"round", &[round]).unwrap();
    tx.set_position(POSITION);
    tx.commit().unwrap();
}

pub fn filled(options: &Options, count: u32) -> (MemDisk, Db) {
    let disk = MemDisk::new();
    let db = open(&disk, options).unwrap();
    put(&db, 0..count, 0);
    (disk, db)
}

/// Returns the file offset of a key's value.
pub fn offset_of(db: &Db, number: u32) -> u64 {
    let tx = db.begin_read();
    tx.bucket(b"key").unwrap().unwrap().find(&number.to_be_bytes()).unwrap().unwrap().offset
}

pub fn flip(disk: &MemDisk, offset: u64, bits: u8) {
    let (file, mut byte) = (file(disk), [0]);
    file.read_at(&mut byte, offset).unwrap();
    file.write_at(&[byte[0] ^ bits], offset).unwrap();
}

pub fn on_disk(bytes: &[u8]) -> MemDisk {
    let disk = MemDisk::new();
    disk.write(Path::new("db"), bytes).unwrap();
    disk
}

fn get(tx: &bolt::ReadTx, number: u32) -> Result<Option<Vec<u8>>, Error> {
    Ok(tx.bucket(b"key")?.unwrap().get(&number.to_be_bytes())?.map(<[u8]>::to_vec))
}

fn is_at<T>(result: Result<T, Error>, offset: u64) -> bool {
    matches!(result, Err(Error::Corrupt { page, .. }) if page == offset / PAGE as u64)
}

#[test]
fn every_flipped_bit_and_zeroed_sector_is_found_or_harmless() {
    let (disk, db) = filled(&flat(), 8);
    put(&db, [1], 1);
    db.forget_previous_commit().unwrap();
    let (expected, size) = (Model::read(&db.begin_read()).unwrap(), db.begin_read().size() as usize);
    db.close().unwrap();
    let good = disk.read(Path::new("db")).unwrap();
    let (file, mut found) = (file(&disk), 0);
    let mut try_with = |at: usize, bytes: &[u8]| {
        file.write_at(bytes, at as u64).unwrap();
        let opened = Db::open(file.clone(), Options { read_only: true, ..flat() });
        match opened.map(|db| db.begin_read()).and_then(|tx| tx.verify(None).map(|()| tx)) {
            Ok(tx) => {
                assert!(tx.seal().is_some(), "byte {at} removed the seal");
                assert!(expected.buckets[&b"key"[..]].values.keys().all(|key| {
                    let number = u32::from(key[3]);
                    get(&tx, number).unwrap() == Some(value(number, u8::from(number == 1)))
                }));
                assert_eq!(tx.bucket(b"small").unwrap().unwrap().get(b"round").unwrap(), Some(&[1][..]));
            }
            Err(_) => found += 1,
        }
        file.write_at(&good[at..at + bytes.len()], at as u64).unwrap();
    };
    for (at, byte) in good.iter().enumerate().take(size) {
        // Every bit of the headers and the seals, and one of every other byte.
        let bits =
            if at % PAGE < 32 || (at < 2 * PAGE && at % PAGE < 128) { 0..8 } else { at % 8..at % 8 + 1 };
        bits.for_each(|bit| try_with(at, &[byte ^ (1 << bit)]));
    }
    (0..size).step_by(PAGE).for_each(|at| try_with(at, &[0; PAGE]));
    assert!(found > 4 * PAGE, "{found}");
}

#[test]
fn a_destroyed_seal_is_damage_and_stray_bits_in_its_place_are_not() {
    let (disk, db) = filled(&flat(), 8);
    let seal = db.begin_read().txid() % 2 * PAGE as u64 + 88;
    drop(db);
    file(&disk).write_at(&[0; 8], seal).unwrap();
    assert!(is_at(open(&disk, &flat()), seal));

    let (disk, db) = filled(&like_bbolt(), 8);
    drop(db);
    flip(&disk, seal, 0x11);
    assert_clean(&open(&disk, &flat()).unwrap());
}

#[test]
fn a_recent_check_is_trusted_until_it_expires_or_fails() {
    let (disk, db) = filled(&flat(), 100);
    let (always, at) = (db.begin_read(), offset_of(&db, 50));
    let recent = always.with_checks(Checks::UnlessRecent);
    for expires in [true, false] {
        get(&recent, 50).unwrap();
        flip(&disk, at, 1);
        assert!(get(&recent, 50).is_ok());
        if expires {
            db.check_expiry().expire();
        } else {
            assert!(is_at(get(&always, 50), at));
        }
        let bucket = recent.bucket(b"key").unwrap().unwrap();
        let mut near = [0; 2];
        bucket.find_near(&40_u32.to_be_bytes(), &mut near).unwrap();
        assert!(is_at(bucket.find_near(&50_u32.to_be_bytes(), &mut near), at));
        assert!(is_at(bucket.find_sorted(&(0..100_u32).map(u32::to_be_bytes).collect::<Vec<_>>()), at));
        assert!(is_at(bucket.cursor().seek(&50_u32.to_be_bytes()), at));
        assert!(is_at(get(&recent, 50), at));
        flip(&disk, at, 1);
    }
}

#[test]
fn an_inline_bucket_is_checked_through_its_handle() {
    let (disk, db) = filled(&flat(), 8);
    let tx = db.begin_read();
    let small = tx.bucket(b"small").unwrap().unwrap();
    let at = small.find(b"round").unwrap().unwrap().offset;
    flip(&disk, at, 1);
    assert!(is_at(small.get(b"round"), at));
}

#[test]
fn an_older_valid_page_in_the_place_of_a_dropped_write_is_damage() {
    let (disk, db) = filled(&flat(), 100);
    let mut dropped = 0;
    for round in 1..6 {
        let before = disk.read(Path::new("db")).unwrap();
        put(&db, [50], round);
        let after = disk.read(Path::new("db")).unwrap();
        let changed = |at: &usize| before[*at..][..PAGE] != after[*at..][..PAGE];
        // The leaf, and in the last round its ancestors too.
        let mut pages: Vec<_> = (2 * PAGE..before.len()).step_by(PAGE).filter(changed).collect();
        pages.retain(|at| *at as u64 / 512 == offset_of(&db, 50) / 512 || round == 5);
        for at in pages {
            file(&disk).write_at(&before[at..][..PAGE], at as u64).unwrap();
            if round == 5 {
                db.check_expiry().expire();
            }
            // The page's earlier content was checked, but that must not count.
            assert!(is_at(get(&db.begin_read().with_checks(Checks::UnlessRecent), 50), at as u64));
            file(&disk).write_at(&after[at..][..PAGE], at as u64).unwrap();
            dropped += usize::from(before[at + 8] != 0);
        }
        get(&db.begin_read().with_checks(Checks::UnlessRecent), 50).unwrap();
    }
    assert!(dropped >= 3, "{dropped}");
}

#[test]
fn a_commit_never_gives_damage_a_fresh_crc() {
    // Deleting the neighbours invites a merge with the bad leaf.
    let (disk, db) = filled(&flat(), 30);
    let at = offset_of(&db, 20);
    let others: Vec<u32> = (0..30).filter(|number| offset_of(&db, *number) / 512 != at / 512).collect();
    flip(&disk, at, 1);
    let mut tx = db.begin_write().unwrap();
    let id = tx.bucket(b"key").unwrap().unwrap();
    assert!(is_at(tx.put(id, &20_u32.to_be_bytes(), b""), at));
    others.iter().step_by(2).for_each(|number| assert!(tx.delete(id, &number.to_be_bytes()).unwrap()));
    tx.commit().unwrap();
    assert!(is_at(get(&db.begin_read(), 20), at));
    flip(&disk, at, 1);
    assert_clean(&db);

    // The damage comes after the transaction has read the leaf.
    let mut tx = db.begin_write().unwrap();
    let id = tx.bucket(b"key").unwrap().unwrap();
    tx.put(id, &[0, 0, 0, 20, 0], b"").unwrap();
    flip(&disk, at, 1);
    assert!(is_at(tx.commit(), at));
}

#[test]
fn copies_carry_the_seal_and_fail_on_damage() {
    let (disk, db) = filled(&flat(), 100);
    let tx = db.begin_read();
    let snapshot = || {
        let mut image = Vec::new();
        let read = copy::snapshot(&tx).read_to_end(&mut image);
        read.map(|_| image).map_err(|error| error.downcast::<Error>().unwrap())
    };
    let compacted = || {
        let disk = MemDisk::new();
        copy::compact_into(&tx, &*file(&disk), &mut |_| ControlFlow::Continue(())).map(|_| disk)
    };
    let image = snapshot().unwrap();
    assert_eq!(copy::snapshot_size(&image[..128]), Some(image.len() as u64));
    for copied in [on_disk(&image), compacted().unwrap()] {
        let copied = open(&copied, &flat()).unwrap();
        assert_clean(&copied);
        assert_eq!(copied.begin_read().seal().unwrap().position, POSITION);
    }
    // In a leaf, in an overflow page, and in the count of overflow pages.
    let (small, large) = (offset_of(&db, 50), offset_of(&db, 47));
    for (at, page) in [(small, small), (large + 690, large), (small / 512 * 512 + 12, small)] {
        flip(&disk, at, 1);
        assert!(is_at(snapshot(), page) && is_at(compacted(), page));
        flip(&disk, at, 1);
    }
}

#[test]
fn old_crcs_are_checked_after_a_commit_of_bbolt_and_the_file_is_sealed_again() {
    let (disk, db) = filled(&flat(), 400);
    drop(db);
    put(&open(&disk, &like_bbolt()).unwrap(), 390..500, 1);
    let db = open(&disk, &flat()).unwrap();
    // A commit seals nothing while other pages lack their CRCs.
    put(&db, [200], 2);
    assert_eq!(db.begin_read().seal(), None);
    assert_clean(&db);
    let expected = Model::read(&db.begin_read()).unwrap();
    let is_found = |number| {
        let at = offset_of(&db, number);
        flip(&disk, at, 1);
        let is_found = is_at(db.begin_read().verify(None), at);
        flip(&disk, at, 1);
        is_found
    };
    assert!(is_found(5) && !is_found(480));
    db.seal(POSITION).unwrap();
    assert!(is_found(5) && is_found(480));
    assert_clean(&db);
    assert_eq!(Model::read(&db.begin_read()).unwrap(), expected);
    let commits = db.stats().commits;
    db.seal(POSITION).unwrap();
    assert_eq!(db.stats().commits, commits);
}

#[test]
fn a_branch_without_room_for_its_table_is_rewritten() {
    let (disk, db) = filled(&like_bbolt(), 30);
    let expected = Model::read(&db.begin_read()).unwrap();
    drop(db);
    // Move the only branch's keys to the end of its page, as if it were full.
    let mut bytes = disk.read(Path::new("db")).unwrap();
    let branch = bytes.chunks_mut(PAGE).find(|page| page[8..10] == [1, 0]).unwrap();
    let count = usize::from(branch[10]);
    let shift = PAGE - 16 - 20 * count;
    branch[16 + 16 * count..].rotate_right(shift);
    for element in branch[16..16 + 16 * count].chunks_mut(16) {
        let position = u32::from_le_bytes(element[..4].try_into().unwrap()) + shift as u32;
        element[..4].copy_from_slice(&position.to_le_bytes());
    }
    let db = open(&on_disk(&bytes), &flat()).unwrap();
    db.seal(POSITION).unwrap();
    assert_clean(&db);
    assert_eq!(Model::read(&db.begin_read()).unwrap(), expected);
}

#[test]
fn a_full_disk_leaves_the_file_unsealed_and_writable() {
    let (disk, db) = filled(&like_bbolt(), 400);
    drop(db);
    let db = open(&disk, &flat()).unwrap();
    disk.inject(Fault::enospc(FaultPoint::Write));
    assert!(db.seal(POSITION).unwrap_err().is_out_of_room());
    put(&db, [3], 1);
    assert_clean(&db);
    db.seal(POSITION).unwrap();
    assert_clean(&db);
}
