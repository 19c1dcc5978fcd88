//! The scrub of an open database, and reading what is left of a damaged file.

use std::collections::BTreeSet;
use std::path::Path;

use bolt::{BadPage, Damage, Db, RawFile, Rewrite, Scrub, Seen, Trust};
use disk::{File, MemDisk};

use crate::checksums::{PAGE, POSITION, filled, flat, flip, offset_of, on_disk, put, value};
use crate::model::{Model, assert_clean, file, open};

/// Runs a pass in small steps, and calls `between` after each.
fn scrub(db: &Db, from: &dyn File, mut between: impl FnMut(Option<Damage>)) {
    let mut scrub = Scrub::default();
    loop {
        let step = scrub.step(db, 4096, &mut |buf, offset| from.read_at(buf, offset));
        if step.is_done {
            return;
        }
        between(step.damage);
    }
}

#[test]
fn a_scrub_finds_and_corrects_a_bit_in_every_page() {
    let (disk, db) = filled(&flat(), 150);
    let (file, expected) = (file(&disk), Model::read(&db.begin_read()).unwrap());
    let mut corrected = 0;
    for page in 2..db.stats().pages {
        // Some flips hit the count of overflow pages.
        flip(&disk, page * PAGE as u64 + [12, 14, 100, 511][page as usize % 4], 2);
        scrub(&db, &*file, |damage| {
            if let Some(damage) = damage {
                let rewrite = damage.rewrite(&mut |buf, offset| file.read_at(buf, offset)).unwrap();
                assert_eq!(rewrite, Some(Rewrite::BitCorrected), "{}", damage.page);
                corrected += 1;
            }
        });
    }
    assert_eq!(corrected, db.stats().live_bytes() / PAGE as u64 - 2);
    assert_eq!(Model::read(&db.begin_read()).unwrap(), expected);
}

#[test]
fn a_scrub_ends_although_writes_outrun_it_and_reports_each_page_once() {
    let (disk, db) = filled(&flat(), 150);
    let pages = [20, 90].map(|number| offset_of(&db, number)).map(|at| {
        flip(&disk, at, 3);
        at / PAGE as u64
    });
    let (file, mut found, mut next) = (file(&disk), Vec::new(), 150);
    scrub(&db, &*file, |damage| {
        put(&db, next..next + 40, 0);
        next += 40;
        if let Some(damage) = damage {
            assert_eq!(damage.rewrite(&mut |buf, offset| file.read_at(buf, offset)).unwrap(), None);
            found.push(damage.page.id);
        }
    });
    assert_eq!(found, pages);
}

#[test]
fn a_page_is_rewritten_from_its_good_copy() {
    let (cache, db) = filled(&flat(), 150);
    let good = cache.read(Path::new("db")).unwrap();
    for page in [offset_of(&db, 20) / PAGE as u64, db.stats().txid % 2] {
        let platter = file(&on_disk(&good));
        platter.write_at(&[0; PAGE], page * PAGE as u64).unwrap();
        let mut found = Vec::new();
        scrub(&db, &*platter, |damage| found.extend(damage));
        let [damage] = &found[..] else { panic!("{} bad pages", found.len()) };
        assert_eq!(damage.page.id, page);
        // This disk drops the write, and the next one keeps it.
        assert_eq!(damage.rewrite(&mut |buf, offset| platter.read_at(buf, offset)).unwrap(), None);
        let rewrite = damage.rewrite(&mut |buf, offset| file(&cache).read_at(buf, offset)).unwrap();
        assert_eq!(rewrite, Some(Rewrite::FromCache));
    }
    assert_eq!(cache.read(Path::new("db")).unwrap(), good);
}

/// Returns the numbers of the checked records, the bad pages, and the numbers in loose leaves.
fn salvage(disk: &MemDisk) -> (BTreeSet<u32>, Vec<BadPage>, BTreeSet<u32>) {
    let raw = RawFile::open(file(disk)).unwrap();
    let number = |key: &[u8], found: &[u8]| {
        let number = u32::from_be_bytes(key.try_into().unwrap());
        assert_eq!(found, value(number, 0));
        number
    };
    let (mut checked, mut bad, mut loose) = (BTreeSet::new(), Vec::new(), BTreeSet::new());
    let reached = raw.commits().first().map(|commit| {
        raw.walk(commit, &mut |seen| match seen {
            Seen::Record { bucket: b"key", record } if record.trust == Trust::Checked => {
                checked.insert(number(record.key, record.value));
            }
            Seen::Bad(page) => bad.push(page.clone()),
            _ => {}
        })
    });
    raw.loose_leaves(reached.as_ref(), &mut |leaf| {
        loose.extend(leaf.records.iter().map(|record| number(record.key, record.value)));
    });
    (checked, bad, loose)
}

#[test]
fn a_walk_yields_every_record_outside_the_range_of_a_lost_page() {
    let (disk, db) = filled(&flat(), 100);
    let size = db.begin_read().size() as usize;
    let good = disk.read(Path::new("db")).unwrap();
    for at in (4 * PAGE..size).step_by(PAGE) {
        let mut bytes = good.clone();
        bytes[at..at + PAGE].fill(0);
        let is_branch = good[at + 8] == 1 && good[at] as usize == at / PAGE;
        let disk = on_disk(&bytes);
        let raw = RawFile::open(file(&disk)).unwrap();
        let (mut checked, mut bad) = (BTreeSet::new(), Vec::new());
        raw.walk(&raw.commits()[0], &mut |seen| match seen {
            Seen::Record { record, .. } if record.trust == Trust::Checked => {
                _ = checked.insert(record.key.to_vec())
            }
            Seen::Bad(page) => bad.push(page.clone()),
            _ => {}
        });
        let [bad] = &bad[..] else { panic!("{bad:?}") };
        for key in (0..100_u32).map(|number| number.to_be_bytes().to_vec()) {
            let is_lost = bad.low <= key && bad.high.as_ref().is_none_or(|high| key < *high);
            assert_eq!(checked.contains(&key), !is_lost, "{key:?}, {bad:?}");
        }
        if is_branch {
            let (checked, _, loose) = salvage(&disk);
            assert_eq!(checked.len() + loose.len(), 100);
        }
    }
}

#[test]
fn a_short_file_and_one_without_meta_pages_are_read() {
    let (disk, db) = filled(&flat(), 100);
    let mut bytes = disk.read(Path::new("db")).unwrap();
    let (checked, bad, loose) = salvage(&on_disk(&bytes[..offset_of(&db, 50) as usize]));
    assert!(checked.is_empty() && bad.len() == 1 && (45..=50).contains(&loose.len()), "{bad:?}, {loose:?}");
    bytes[..2 * PAGE].fill(0);
    assert_eq!(salvage(&on_disk(&bytes)).2.len(), 100);
}

#[test]
fn a_flipped_bit_is_corrected_offline() {
    let (disk, db) = filled(&flat(), 100);
    flip(&disk, offset_of(&db, 50), 8);
    drop(db);
    assert_eq!(salvage(&disk).0.len(), 100);
    let raw = RawFile::open(file(&disk)).unwrap();
    raw.walk(&raw.commits()[0], &mut |seen| {
        if let Seen::Corrected { page, bytes } = seen {
            raw.write_page(page.id, bytes).unwrap();
        }
    });
    drop(raw);
    assert_clean(&open(&disk, &flat()).unwrap());
}

#[test]
fn the_previous_commit_replaces_a_damaged_one() {
    let (disk, db) = filled(&flat(), 100);
    let expected = Model::read(&db.begin_read()).unwrap();
    put(&db, [50], 1);
    flip(&disk, offset_of(&db, 50), 3);
    drop(db);
    let mut raw = RawFile::open(file(&disk)).unwrap();
    let [newest, previous] = *raw.commits() else { panic!("{:?}", raw.commits()) };
    let verify = |commit| raw.open_db(commit, flat()).unwrap().begin_read().verify(None);
    assert!(verify(&newest).is_err() && verify(&previous).is_ok());
    assert_eq!(previous.seal().unwrap().position, POSITION);
    raw.fall_back_to(&previous).unwrap();
    drop(raw);
    let db = open(&disk, &flat()).unwrap();
    assert_eq!(Model::read(&db.begin_read()).unwrap(), expected);
    put(&db, [50], 2);
    assert_clean(&db);
}
