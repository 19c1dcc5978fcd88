//! What `correct` changes, and what it leaves to the operator.

use std::path::Path;

use disk::Disk;
use raft::EntryId;

use super::member::{Dir, Member, Writer, paths};

/// Returns the changes.
fn correct(dir: &Dir) -> String {
    let mut changes = String::new();
    let has_changed = crate::correct(&dir.disk, &paths(), &mut |change| changes += &change).unwrap();
    assert_eq!(has_changed, !changes.is_empty());
    changes
}

fn filled(is_purged: bool) -> Dir {
    let mut member = Member::new(Writer::Kelson);
    member.fill("k", 30);
    if is_purged {
        member.purge();
    }
    member.fill("last", 2);
    member.stop()
}

#[test]
fn an_intact_directory_is_left_alone() {
    assert_eq!(correct(&filled(false)), "");
}

#[test]
fn a_flipped_bit_in_a_page_is_corrected() {
    let dir = filled(true);
    let (page, offset) = dir.locate("k12-");
    dir.change(&paths().database(), |bytes| bytes[offset] ^= 8);
    assert!(correct(&dir).contains(&format!("page {page}")));
    assert_eq!(dir.stored(), dir.keys);
    assert_eq!(dir.disk.list(Path::new("/data/member/damaged/salvaged")).unwrap().len(), 1);
}

#[test]
fn a_flipped_bit_in_a_log_record_is_corrected() {
    let dir = filled(true);
    let (segment, offset) = dir.locate_in_log("last0-");
    let intact = dir.disk.read(&segment).unwrap();
    // The range covers the record's length, type and checksum, and the start of its data.
    let start = (0..offset).rev().find(|at| at % 8 == 0 && intact[at + 8..][..3] == [0x08, 2, 0x10]).unwrap();
    for at in start..offset {
        dir.change(&segment, |bytes| bytes[at] ^= 1 << (at % 8));
        correct(&dir);
        assert!(dir.disk.read(&segment).unwrap() == intact, "byte {}", at - start);
    }
}

#[test]
fn a_bad_last_commit_is_given_up() {
    let mut dir = filled(true);
    dir.zero_page(dir.root_page());
    assert!(correct(&dir).contains("gave up the damaged last commit"));
    dir.keys.remove("last01");
    assert_eq!(dir.stored(), dir.keys);
}

#[test]
fn the_file_is_rebuilt_only_from_a_complete_log() {
    for is_purged in [true, false] {
        let dir = filled(is_purged);
        dir.zero_page(dir.locate("k12-").0);
        assert_eq!(correct(&dir).contains("the log's first entry"), !is_purged);
        assert_eq!(dir.disk.exists(&paths().database()).unwrap(), is_purged);
    }
}

#[test]
fn the_file_is_rebuilt_from_a_received_snapshot() {
    let mut member = Member::new(Writer::Kelson);
    member.purge();
    let received = member.database();
    member.fill("k", 30);
    let dir = member.stop();
    let index = wal::valid_snapshots(&dir.disk, &paths().wal_dir).unwrap()[0].index;
    dir.disk.write(&storage::received_snapshot(&paths().snap_dir(), index), &received).unwrap();
    dir.zero_page(dir.locate("k12-").0);
    assert!(correct(&dir).contains("the received snapshot"));
}

#[test]
fn nothing_is_given_up_if_the_log_has_lost_what_the_file_applied() {
    for page in [Dir::root_page, |dir: &Dir| dir.locate("k12-").0] {
        let dir = filled(false);
        dir.zero_page(page(&dir));
        let (segment, offset) = dir.locate_in_log("last1-");
        dir.change(&segment, |bytes| bytes[offset..].fill(0));
        assert_eq!(correct(&dir), "");
    }
}

#[test]
fn a_recovered_log_does_not_replace_the_file() {
    let dir = filled(false);
    dir.disk.remove_file(&paths().database()).unwrap();
    dir.recover();
    dir.change(&paths().database(), |bytes| bytes.fill(0));
    assert_eq!(correct(&dir), "");
}

#[test]
fn only_a_hole_before_the_last_checkpoint_is_set_aside() {
    for has_checkpoint in [false, true] {
        let mut member = Member::new(Writer::Kelson);
        member.fill("k", 60);
        if has_checkpoint {
            member.checkpoint();
        }
        let dir = member.stop();
        let (segment, offset) = dir.locate_in_log("k3-");
        dir.change(&segment, |bytes| bytes[offset..offset + 200].fill(0));
        assert!(wal::read(&dir.disk, &paths().wal_dir, EntryId::default()).is_err());
        assert_eq!(correct(&dir).is_empty(), !has_checkpoint);
        assert_eq!(wal::valid_snapshots(&dir.disk, &paths().wal_dir).is_ok(), has_checkpoint);
    }
}

#[test]
fn a_crash_during_a_correction_leaves_a_directory_that_is_corrected_again() {
    let dir = filled(true);
    dir.zero_page(dir.root_page());
    dir.disk.start_recording();
    correct(&dir);
    let (expected, recording) = (dir.stored(), dir.disk.recording());
    for point in 0..=recording.last_point() {
        for image in recording.crash_at(point).images(2, 0, 1) {
            let dir = Dir { disk: image.disk, keys: expected.clone() };
            correct(&dir);
            assert_eq!(dir.stored(), dir.keys, "at {point}");
        }
    }
}
