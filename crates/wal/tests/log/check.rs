//! Checks a log that is in use, and sets its damaged segments aside.

use disk::{Disk, MemDisk, OpenMode};
use raft::Index;
use wal::{LogCheck, SegmentName, SyncedEnd, Wal};

use crate::model::*;

const LAST: u64 = 12;

/// Returns an open log of three segments.
fn sample() -> (MemDisk, Wal, Vec<SegmentName>) {
    let disk = new_disk();
    let mut wal = create(&disk, small());
    (1..=LAST).for_each(|index| append(&mut wal, index));
    let names: Vec<_> =
        disk.list(dir()).unwrap().iter().filter_map(|name| SegmentName::parse(name)).collect();
    assert_eq!(names.len(), 3);
    (disk, wal, names)
}

fn append(wal: &mut Wal, index: u64) {
    wal.append(Some(&state(1, 42, index)), &[entry(1, index, 380)]).unwrap();
    wal.sync().unwrap();
}

fn finish(mut check: LogCheck, disk: &MemDisk) -> Vec<SegmentName> {
    let mut bad = Vec::new();
    while !check.is_finished() {
        bad.extend(check.step(disk, 500).unwrap().map(|bad| bad.name));
    }
    bad
}

fn bad_segments(disk: &MemDisk, end: SyncedEnd) -> Vec<SegmentName> {
    finish(LogCheck::begin(disk, dir(), Some(end)).unwrap(), disk)
}

#[test]
fn every_zeroed_or_unreadable_sector_is_found_below_the_cache() {
    for (number, sector) in (0..3).flat_map(|number| [(number, 0), (number, 512)]) {
        for stored in [Some(&[0; 512][..]), None] {
            let (disk, wal, names) = sample();
            let path = names[number].path_in(dir());
            match stored {
                Some(bytes) => disk.damage_device(&path, sector, bytes).unwrap(),
                None => disk.make_unreadable(&path, sector).unwrap(),
            }
            assert_eq!(bad_segments(&disk, wal.synced_end()), [names[number]], "at {sector}");
        }
    }
}

#[test]
fn a_missing_segment_and_a_lost_end_are_found() {
    let (disk, wal, names) = sample();
    disk.remove_file(&names[1].path_in(dir())).unwrap();
    disk.open(&names[2].path_in(dir()), OpenMode::ReadWrite).unwrap().set_len(0).unwrap();
    assert_eq!(bad_segments(&disk, wal.synced_end()), [names[0], names[2]]);
}

#[test]
fn writes_and_purges_during_a_check_are_no_damage() {
    let (disk, mut wal, _) = sample();
    let mut check = LogCheck::begin(&disk, dir(), Some(wal.synced_end())).unwrap();
    assert!(check.step(&disk, 500).unwrap().is_none());
    (LAST + 1..2 * LAST).for_each(|index| append(&mut wal, index));
    wal.release_to(Index(LAST));
    assert!(wal.purge(3).unwrap() > 0);
    assert_eq!(finish(check, &disk), []);

    let end = wal.synced_end();
    let tail = disk.open(&end.segment.path_in(dir()), OpenMode::ReadWrite).unwrap();
    tail.write_at(b"half of a write", end.offset).unwrap();
    assert_eq!(bad_segments(&disk, end), []);
}

#[test]
fn the_current_segment_is_set_aside_only_after_a_later_snapshot_and_no_power_cut_loses_the_log() {
    let (disk, mut wal, names) = sample();
    disk.start_recording();
    assert!(!wal.set_aside(names[2], Index(LAST)).unwrap());
    wal.leave_segment(names[2]).unwrap();
    wal.save_snapshot(&snapshot(1, LAST)).unwrap();
    assert!(!wal.set_aside(names[2], Index(LAST)).unwrap(), "a start from this snapshot reads the segment");
    append(&mut wal, LAST + 1);
    wal.save_snapshot(&snapshot(1, LAST + 1)).unwrap();
    assert!(wal.set_aside(names[2], Index(LAST + 1)).unwrap());
    for name in names {
        assert!(!disk.exists(&name.path_in(dir())).unwrap());
        assert!(disk.exists(&dir().join(format!("{name}.aside.broken"))).unwrap());
    }
    let recording = disk.recording();
    for point in 0..=recording.last_point() {
        for image in recording.crash_at(point).images(4, 4, 1) {
            let (wal, recovered) = open(&image.disk, small()).unwrap();
            assert!(wal.last_index() >= Index(LAST), "point {point}, {image:?}");
            assert_eq!(recovered.hard_state.vote, Some(42));
        }
    }
}
