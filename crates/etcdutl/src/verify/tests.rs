//! Verifies sound and damaged files on an in-memory disk.

use std::io::Read;
use std::sync::Arc;

use bolt::Db;
use disk::{MemDisk, OpenMode};
use mvcc::{Record, RecordKey, Revision, RevisionPair};
use prost::Message;
use proto::walpb::Metadata;
use raft::{Entry, HardState};
use sha2::{Digest, Sha256};
use storage::repair_marker::Step;
use storage::{Bucket, Buckets, CONSISTENT_INDEX};
use wal::{SegmentName, Wal};

use super::*;

const DB: &str = "d/member/snap/db";
const WAL: &str = "d/member/wal";
const LAST: u64 = 20;

fn filler(index: u64) -> Vec<u8> {
    vec![0xa0 + index as u8; 3000]
}

/// Writes the directory of a lone member. Entry `n` has written revision `n`, and the last entry is not committed.
fn directory(checksums: bool) -> (MemDisk, Db) {
    let disk = MemDisk::new();
    disk.create_dir_all("d/member/snap".as_ref()).unwrap();
    let options =
        bolt::Options { layout: bolt::Layout::Flat, sign: checksums, checksums, ..bolt::Options::default() };
    let db = Db::open(disk.open(DB.as_ref(), OpenMode::Create).unwrap(), options).unwrap();
    let metadata = Metadata { node_id: 0xa, cluster_id: 0xc }.encode_to_vec().into();
    let options = wal::Options { segment_bytes: 22 << 10, zero_ahead_bytes: 0 };
    let mut wal = Wal::create(Arc::new(disk.clone()), WAL.as_ref(), metadata, options).unwrap();
    for index in 1..=LAST {
        let entry =
            Entry { term: Term(3), index: Index(index), data: filler(index).into(), ..Entry::default() };
        wal.append(Some(&HardState { term: Term(3), vote: None, commit: Index(index - 1) }), &[entry])
            .unwrap();
        wal.sync().unwrap();
    }
    let mut tx = db.begin_write().unwrap();
    let buckets = Buckets::open(&mut tx).unwrap();
    for revision in 2..=LAST - 2 {
        let (at, value, mut record) = (revision as i64, filler(revision), Vec::new());
        Record { key: b"k", create_revision: 2, mod_revision: at, version: at - 1, value: &value, lease: 0 }
            .encode(&mut record);
        let key = RecordKey::put(RevisionPair::new(Revision::new(revision).unwrap(), 0));
        tx.put(buckets.id(Bucket::Key), key.to_bytes().as_ref(), &record).unwrap();
    }
    tx.put(buckets.id(Bucket::Members), b"a", br#"{"id":10,"peerURLs":["http://a:1"]}"#).unwrap();
    tx.put(buckets.id(Bucket::Meta), CONSISTENT_INDEX, &(LAST - 2).to_be_bytes()).unwrap();
    tx.commit().unwrap();
    (disk, db)
}

fn verify(disk: &MemDisk) -> Result<Report, VerifyError> {
    data_dir(disk, "d".as_ref(), WAL.as_ref())
}

fn segments(disk: &MemDisk) -> Vec<PathBuf> {
    let names = disk.list(WAL.as_ref()).unwrap();
    names.iter().filter_map(|name| Some(SegmentName::parse(name)?.path_in(WAL.as_ref()))).collect()
}

/// Zeroes a sector of [`filler`]`(index)`, in the first of `paths` that holds it.
fn damage(disk: &MemDisk, paths: &[PathBuf], index: u64) {
    let find =
        |path: &PathBuf| disk.read(path).unwrap().windows(100).position(|it| it == &filler(index)[..100]);
    let (path, at) = paths.iter().find_map(|path| Some((path, find(path)?))).unwrap();
    disk.open(path, OpenMode::ReadWrite)
        .unwrap()
        .write_at(&[0; 512], at.next_multiple_of(512) as u64)
        .unwrap();
}

#[test]
fn a_stopped_member_shows_its_position_and_a_running_one_is_refused() {
    for checksums in [true, false] {
        let (disk, db) = directory(checksums);
        assert!(matches!(verify(&disk), Err(VerifyError::Locked(_))));
        drop(db);
        disk.start_recording();
        let report = verify(&disk).unwrap();
        assert_eq!(disk.op_count(), 0, "nothing is written");
        assert_eq!(
            (report.member_id, report.cluster_id, report.term),
            (Some(MemberId(10)), Some(ClusterId(12)), Some(Term(3)))
        );
        assert_eq!(
            [report.last_index, report.commit_index, report.applied_index],
            [20, 19, 18].map(|it| Some(Index(it)))
        );
        assert_eq!((report.revision, report.voters), (Some(18), Some(1)));
        assert_eq!((report.damage, report.notes), (vec![], vec![]));
        assert_eq!(report.unchecked_values, if checksums { 0 } else { 19 });
    }
    assert!(matches!(verify(&MemDisk::new()), Err(VerifyError::NoMember(_))));
}

#[test]
fn all_bad_pages_and_segments_are_listed() {
    let (disk, _) = directory(true);
    for index in [3, 12] {
        damage(&disk, &[DB.into()], index);
        damage(&disk, &segments(&disk), index);
    }
    let report = verify(&disk).unwrap();
    let count = |text| report.damage.iter().filter(|damage| damage.contains(text)).count();
    assert_eq!((count("db: page "), count(".wal is damaged at byte "), count("")), (2, 2, 4), "{report:?}");
    assert_eq!((report.member_id, report.last_index), (Some(MemberId(10)), None));
}

#[test]
fn a_hole_in_the_last_segment_is_damage_only_if_it_was_synced() {
    for (index, is_damage) in [(LAST, false), (LAST - 2, true)] {
        let (disk, _) = directory(true);
        damage(&disk, &segments(&disk), index);
        let report = verify(&disk).unwrap();
        assert_eq!(
            (report.damage.len(), report.notes.len()),
            if is_damage { (1, 0) } else { (0, 1) },
            "{report:?}"
        );
        assert_eq!(report.last_index, Some(Index(index - 1)));
    }
}

#[test]
fn missing_files_are_damage_unless_a_repair_is_unfinished() {
    let (disk, _) = directory(true);
    disk.remove_file(segments(&disk).last().unwrap()).unwrap();
    assert!(verify(&disk).unwrap().damage[0].contains("has applied entry 18"));
    disk.remove_file(DB.as_ref()).unwrap();
    assert_eq!(verify(&disk).unwrap().damage, [format!("{DB} is missing")]);
    disk.create_dir_all(&Path::new(WAL).join(wal::REPAIR_MARKER)).unwrap();
    let report = verify(&disk).unwrap();
    assert!(report.is_repairing && report.damage.is_empty(), "{report:?}");
    assert!(!report.is_waiting_with_data);
    let refilling = Step::Refilling(raft::Answer { leader: 2, term: Term(3), index: Index(4) });
    for (holds_data, step, expected) in
        [(true, Step::Silent, true), (false, Step::Silent, false), (true, refilling, false)]
    {
        let marker = Marker {
            member_id: MemberId(1),
            cluster_id: ClusterId(1),
            members: Vec::new(),
            evidence: String::new(),
            holds_data,
            is_from_start: true,
            commit: Index::ZERO,
            step,
        };
        marker.save(&disk, Path::new(WAL)).unwrap();
        assert_eq!(verify(&disk).unwrap().is_waiting_with_data, expected, "{marker:?}");
    }
}

#[test]
fn a_snapshot_is_checked_by_its_pages_and_its_checksum() {
    let (disk, db) = directory(true);
    let (mut pages, path) = (Vec::new(), PathBuf::from("s.db"));
    bolt::copy::snapshot(&db.begin_read()).read_to_end(&mut pages).unwrap();
    let whole = [&pages[..], &Sha256::digest(&pages)[..]].concat();
    let findings = |bytes: &[u8]| {
        disk.write(&path, bytes).unwrap();
        snapshot(&disk, &path).map(|report| (report.damage.len(), report.notes.len())).unwrap()
    };
    assert_eq!(
        [&whole[..], &pages, &whole[..whole.len() - 1], b""].map(findings),
        [(0, 0), (0, 1), (1, 0), (1, 1)]
    );
    assert!(findings(&pages[..pages.len() - 4096]).0 > 0);

    // The SHA-256 of a backup also covers damage that is older than the backup.
    disk.write(&path, &pages).unwrap();
    damage(&disk, std::slice::from_ref(&path), 3);
    let damaged = disk.read(&path).unwrap();
    assert_eq!(findings(&[&damaged[..], &Sha256::digest(&damaged)[..]].concat()), (1, 0));
    assert_eq!(findings(&[&damaged[..], &whole[pages.len()..]].concat()), (2, 0));
}
