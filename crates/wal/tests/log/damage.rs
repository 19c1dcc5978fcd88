//! Truncated and corrupted logs must yield a prefix or an error, never a panic or a wrong record.

use disk::mem::{Fault, FaultPoint};
use disk::{Disk, MemDisk};
use proptest::prelude::*;
use raft::EntryId;
use wal::{Damage, Error, Options, Recovery, SegmentName};

use crate::model::*;

/// Returns a log of several segments, and its records.
fn sample() -> (MemDisk, Vec<Record>) {
    let disk = new_disk();
    let mut wal = create(&disk, small());
    let mut records = Vec::new();
    for index in 1..=12 {
        let hard_state = state(1, 42, index - 1);
        let entry = entry(1, index, 40 * (index as usize * 5 % 13));
        wal.append(Some(&hard_state), std::slice::from_ref(&entry)).unwrap();
        wal.sync().unwrap();
        records.extend([Record::Entry(entry), Record::State(hard_state)]);
    }
    wal.close().unwrap();
    (disk, records)
}

fn segments(disk: &MemDisk) -> Vec<SegmentName> {
    disk.list(dir()).unwrap().iter().filter_map(|name| SegmentName::parse(name)).collect()
}

/// Returns whether the recovered state matches a prefix of `records`.
fn is_prefix(recovered: &wal::Recovered, records: &[Record]) -> bool {
    (0..=records.len()).any(|len| expected(&records[..len]) == found(recovered))
}

fn begin(disk: &MemDisk, options: Options) -> (Recovery, wal::Recovered) {
    Recovery::begin(std::sync::Arc::new(disk.clone()), dir(), EntryId::default(), options).unwrap()
}

fn trimmed(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
}

fn copies(disk: &MemDisk) -> Vec<Vec<u8>> {
    let names = disk.list(dir()).unwrap().into_iter();
    let names = names.filter(|name| name.extension().is_some_and(|end| end == "broken"));
    names.map(|name| disk.read(&dir().join(name)).unwrap()).collect()
}

const ROOMY: Options = Options { segment_bytes: 64 << 10, zero_ahead_bytes: 0 };

/// Returns a log of one segment, and the offsets at which its entries start. The last offset is the log's end.
fn one_segment(count: u64) -> (MemDisk, Vec<usize>) {
    let disk = new_disk();
    let mut wal = create(&disk, ROOMY);
    wal.set_reserving(wal::Reserving::Segments).unwrap();
    wal.reserve().unwrap();
    let end = || trimmed(&disk.read(&SegmentName::FIRST.path_in(dir())).unwrap()).len().next_multiple_of(8);
    // The first snapshot record ends in zeros.
    wal.append(Some(&state(1, 42, 1)), &[entry(1, 1, 300)]).unwrap();
    wal.sync().unwrap();
    let mut starts = vec![0, 0, end()];
    for index in 2..=count {
        wal.append(Some(&state(1, 42, index - 1)), &[entry(1, index, 300)]).unwrap();
        wal.sync().unwrap();
        starts.push(end());
    }
    drop(wal);
    (disk, starts)
}

fn overwrite(disk: &MemDisk, name: SegmentName, at: usize, bytes: &[u8]) -> Vec<u8> {
    let mut all = disk.read(&name.path_in(dir())).unwrap();
    all[at..at + bytes.len()].copy_from_slice(bytes);
    disk.write(&name.path_in(dir()), &all).unwrap();
    all
}

#[test]
fn the_records_after_a_hole_are_reported_and_stay_until_they_are_copied() {
    let (disk, starts) = one_segment(20);
    let damaged = overwrite(&disk, SegmentName::FIRST, starts[6], &[0; 512]);
    let (recovery, recovered) = begin(&disk, ROOMY);
    let repair = recovered.repair.unwrap();
    assert_eq!((recovered.entries.len(), repair.offset), (5, starts[6] as u64));
    assert_eq!((repair.later.last_index.0, repair.later.commit.0), (20, 19));
    assert_eq!(disk.read(&repair.segment).unwrap(), damaged);
    recovery.finish().unwrap();
    assert_eq!(copies(&disk), [&damaged[starts[6]..starts[21]]]);
}

#[test]
fn foreign_bytes_after_the_last_record_are_cut_off() {
    for foreign in [&b"text of a deleted file\n"[..], &[0xff; 8], &[0xa5, 0x5a, 0x3c]] {
        let (disk, starts) = one_segment(20);
        overwrite(&disk, SegmentName::FIRST, starts[21], &foreign.repeat(100));
        let (_, recovered) = open(&disk, ROOMY).unwrap();
        assert_eq!(recovered.entries.len(), 20);
        assert_eq!(trimmed(&copies(&disk)[0]), foreign.repeat(100));
    }
}

#[test]
fn old_records_and_those_of_another_log_do_not_count_as_later_ones() {
    let (other, offsets) = one_segment(150);
    let other = other.read(&SegmentName::FIRST.path_in(dir())).unwrap();
    for (first, last) in [(5, 10), (145, 148)] {
        let (disk, starts) = one_segment(20);
        overwrite(&disk, SegmentName::FIRST, starts[21] + 8, &other[offsets[first]..offsets[last]]);
        assert_eq!(begin(&disk, ROOMY).1.repair.unwrap().later, wal::LaterRecords::default(), "{first}");
    }
}

#[test]
fn the_newest_five_copies_are_kept_and_so_is_the_copy_of_etcd() {
    let (disk, starts) = one_segment(3);
    disk.write(&dir().join(format!("{}.broken", SegmentName::FIRST)), &[0xff; 8]).unwrap();
    for byte in 1..=12 {
        overwrite(&disk, SegmentName::FIRST, starts[4], &[byte; 8]);
        open(&disk, ROOMY).unwrap();
    }
    let mut copies = copies(&disk);
    copies.sort();
    assert_eq!(copies, [8, 9, 10, 11, 12, 0xff].map(|byte| [byte; 8]));
}

#[test]
fn a_full_disk_does_not_prevent_recovery() {
    let no_copy = |point| Fault::enospc(point).on(".broken");
    let cases = [
        (vec![no_copy(FaultPoint::Write)], 1),
        (vec![no_copy(FaultPoint::Write), no_copy(FaultPoint::Write)], 0),
        (vec![no_copy(FaultPoint::Open), no_copy(FaultPoint::Sync)], 0),
        (vec![Fault::enospc(FaultPoint::SetLen).after(1)], 1),
    ];
    for (faults, expected_copies) in cases {
        let (disk, starts) = one_segment(3);
        overwrite(&disk, SegmentName::FIRST, starts[4], &[0xff; 64]);
        faults.iter().for_each(|fault| disk.inject(fault.clone()));
        let (mut wal, _) = open(&disk, ROOMY).unwrap();
        assert_eq!(copies(&disk).len(), expected_copies, "{faults:?}");
        wal.append(None, &[entry(1, 4, 9)]).unwrap();
        wal.close().unwrap();
        let (_, again) = open(&disk, ROOMY).unwrap();
        assert_eq!((again.entries.len(), again.repair), (4, None), "{faults:?}");
    }
}

#[test]
fn a_hole_in_an_earlier_segment_is_reported_in_that_segment() {
    let (disk, _) = sample();
    overwrite(&disk, SegmentName::FIRST, 16, &[0; 512]);
    match open_from(&disk, EntryId::default(), small()).err().unwrap() {
        Error::Corrupt { path, offset: 16, damage: Damage::Hole(_) } => {
            assert_eq!(path, SegmentName::FIRST.path_in(dir()));
        }
        other => panic!("{other}"),
    }
}

/// etcd ignores most bits of this byte.
#[test]
fn damage_to_the_top_byte_of_a_length_field_is_harmless() {
    let (disk, starts) = one_segment(5);
    overwrite(&disk, SegmentName::FIRST, starts[3] + 7, &[0x10]);
    assert_eq!(open(&disk, ROOMY).unwrap().1.entries.len(), 5);
}

#[test]
fn a_cut_tail_is_repaired_once_and_kept_aside() {
    let (disk, records) = sample();
    let tail = *segments(&disk).last().unwrap();
    let path = tail.path_in(dir());
    let whole = disk.read(&path).unwrap();
    let used = whole.iter().rposition(|&byte| byte != 0).unwrap();
    for cut in (0..used).step_by(3) {
        disk.write(&path, &whole[..cut]).unwrap();
        let (recovery, recovered) = begin(&disk, small());
        let (mut wal, copy) = recovery.finish().unwrap();
        assert!(is_prefix(&recovered, &records), "cut at {cut}");
        assert_eq!(copy.is_some(), recovered.repair.is_some());
        if let (Some(repair), Some(copy)) = (&recovered.repair, copy) {
            assert_eq!(trimmed(&disk.read(&copy).unwrap()), trimmed(&whole[repair.offset as usize..cut]));
        }
        let next = wal.last_index().next().0;
        wal.append(Some(&state(2, 42, 1)), &[entry(2, next, 9)]).unwrap();
        wal.close().unwrap();
        let (_, again) = open(&disk, small()).unwrap();
        assert_eq!(again.repair, None);
        assert_eq!(again.entries.last(), Some(&entry(2, next, 9)), "cut at {cut}");
    }
}

#[test]
fn a_write_that_stopped_anywhere_is_cut_off() {
    let (disk, records) = sample();
    let path = segments(&disk).last().unwrap().path_in(dir());
    let whole = disk.read(&path).unwrap();
    let used = whole.iter().rposition(|&byte| byte != 0).unwrap();
    let mut refused = 0;
    for end in 0..used {
        let mut torn = whole.clone();
        torn[end..].fill(0);
        disk.write(&path, &torn).unwrap();
        match open(&disk, small()) {
            Ok((_, recovered)) => assert!(is_prefix(&recovered, &records), "stopped at {end}"),
            Err(_) => refused += 1,
        }
    }
    // A record that lacks only its last byte cannot be distinguished from a corrupt one.
    assert!(refused <= records.len(), "{refused} of {used}");
}

#[test]
fn a_cut_before_the_tail_is_corruption() {
    let (disk, _) = sample();
    let first = SegmentName::FIRST.path_in(dir());
    let bytes = disk.read(&first).unwrap();
    disk.write(&first, &bytes[..bytes.len() - 8]).unwrap();
    let before = disk.read(&first).unwrap();
    let refused = open_from(&disk, EntryId::default(), small()).err().unwrap();
    assert!(matches!(refused, Error::Corrupt { damage: Damage::Truncated, .. }), "{refused}");
    assert_eq!(disk.read(&first).unwrap(), before, "nothing is changed");
    // The checksum chain detects a truncation between records.
    disk.write(&first, &bytes[..16]).unwrap();
    let refused = open_from(&disk, EntryId::default(), small()).err().unwrap();
    assert!(matches!(refused, Error::Corrupt { damage: Damage::Checksum { .. }, .. }), "{refused}");
}

#[test]
fn a_segment_of_another_member_is_refused() {
    let (disk, _) = sample();
    let other = new_disk();
    let metadata = bytes::Bytes::from_static(b"other");
    let mut wal = wal::Wal::create(std::sync::Arc::new(other.clone()), dir(), metadata, small()).unwrap();
    wal.append(Some(&state(1, 0, 0)), &[]).unwrap();
    wal.close().unwrap();
    // Replace our second segment with the other member's first. Its checksum chain differs, too.
    let second = segments(&disk)[1];
    disk.write(&second.path_in(dir()), &other.read(&SegmentName::FIRST.path_in(dir())).unwrap()).unwrap();
    assert!(open_from(&disk, EntryId::default(), small()).is_err());
}

#[test]
fn a_tail_without_its_header_is_begun_again() {
    let (disk, records) = sample();
    let tail = *segments(&disk).last().unwrap();
    for left in [&[][..], &[0; 4096][..], &[1, 2, 3][..]] {
        disk.write(&tail.path_in(dir()), left).unwrap();
        let (mut wal, recovered) = open(&disk, small()).unwrap();
        assert!(is_prefix(&recovered, &records));
        let next = wal.last_index().next().0;
        wal.append(Some(&state(2, 42, 1)), &[entry(2, next, 9)]).unwrap();
        wal.close().unwrap();
        let (_, again) = open(&disk, small()).unwrap();
        assert_eq!(again.entries.last(), Some(&entry(2, next, 9)));
        assert_eq!(again.hard_state, state(2, 42, 1));
    }
}

#[test]
fn leftovers_after_the_last_record_are_zeroed() {
    let (disk, _) = sample();
    let path = segments(&disk).last().unwrap().path_in(dir());
    let mut bytes = disk.read(&path).unwrap();
    let used = bytes.iter().rposition(|&byte| byte != 0).unwrap().next_multiple_of(8);
    bytes.resize(used + 3_000_000, 0);
    for at in [used + 8, used + 999_999, used + 2_999_999] {
        bytes[at] = 0xff;
    }
    disk.write(&path, &bytes).unwrap();
    open(&disk, small()).unwrap();
    assert!(disk.read(&path).unwrap()[used..].iter().all(|&byte| byte == 0));
}

#[test]
fn a_flipped_bit_yields_a_prefix_or_an_error() {
    let (disk, records) = sample();
    for name in segments(&disk) {
        let path = name.path_in(dir());
        let whole = disk.read(&path).unwrap();
        for at in (0..whole.len()).step_by(7) {
            let mut flipped = whole.clone();
            flipped[at] ^= 1 << (at % 8);
            disk.write(&path, &flipped).unwrap();
            if let Ok((_, recovered)) = open_from(&disk, EntryId::default(), small()) {
                assert!(is_prefix(&recovered, &records), "{name} flipped at {at}");
            }
        }
        disk.write(&path, &whole).unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(128) })]
    #[test]
    fn random_bytes_never_panic(
        mut bytes in proptest::collection::vec(any::<u8>(), 0..2000),
        keep_header: bool,
        fields in proptest::collection::vec((0..250_usize, 0..300_u64, any::<bool>()), 0..5),
    ) {
        let disk = new_disk();
        create(&disk, Options { segment_bytes: 104, zero_ahead_bytes: 0 }).close().unwrap();
        let path = SegmentName::FIRST.path_in(dir());
        for (at, len, padded) in fields {
            // Insert valid length fields, so that the bytes after them are decoded.
            let field = if padded { len | (0x80 | ((8 - len % 8) % 8)) << 56 } else { len & !7 };
            if let Some(place) = bytes.get_mut(at * 8..at * 8 + 8) {
                place.copy_from_slice(&field.to_le_bytes());
            }
        }
        if keep_header {
            let header = disk.read(&path).unwrap();
            bytes.splice(..0, header.into_iter().chain([0; 72]).take(72));
        }
        disk.write(&path, &bytes).unwrap();
        let _ = wal::probe(&disk, dir());
        let _ = wal::valid_snapshots(&disk, dir());
        let _ = wal::read(&disk, dir(), EntryId::default());
        if let Ok((_, recovered)) = open_from(&disk, EntryId::default(), small()) {
            prop_assert!(recovered.entries.is_empty(), "random bytes passed for entries");
        }
    }
}
