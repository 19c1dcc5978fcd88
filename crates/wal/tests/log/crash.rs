//! Cuts the power at every point of a scripted history, with torn writes. The recovered log must contain all
//! acknowledged records, only records that were written, and must accept new ones.

use disk::mem::CrashImage;
use disk::{Disk, MemDisk};
use proptest::prelude::*;
use raft::{Entry, HardState, Index};
use wal::{Options, Presence, SnapshotRecord, Wal};

use crate::model::*;

/// A log with the history of its records and syncs.
struct History {
    disk: MemDisk,
    wal: Wal,
    records: Vec<Record>,
    syncs: Vec<SyncSpan>,
}

/// The disk's operation counts at the start and end of a sync, and the number of records durable after it.
#[derive(Clone, Copy)]
struct SyncSpan {
    start: usize,
    end: usize,
    records: usize,
}

impl History {
    fn begin(options: Options) -> History {
        let disk = new_disk();
        disk.start_recording();
        let wal = create(&disk, options);
        History { disk, wal, records: Vec::new(), syncs: Vec::new() }
    }

    fn append(&mut self, hard_state: HardState, entries: &[Entry]) {
        self.wal.append(Some(&hard_state), entries).unwrap();
        self.records.extend(entries.iter().cloned().map(Record::Entry));
        self.records.push(Record::State(hard_state));
    }

    fn spanning(&mut self, work: impl FnOnce(&mut Wal)) {
        let start = self.disk.op_count();
        work(&mut self.wal);
        let end = self.disk.op_count();
        self.syncs.push(SyncSpan { start, end, records: self.records.len() });
    }

    fn sync(&mut self) {
        self.spanning(|wal| wal.sync().unwrap());
    }

    fn snapshot(&mut self, snapshot: SnapshotRecord) {
        self.records.push(Record::Snapshot(snapshot.clone()));
        self.spanning(|wal| wal.save_snapshot(&snapshot).unwrap());
    }

    fn term_at(&self, index: u64) -> u64 {
        let term_of = |record: &Record| match record {
            Record::Entry(entry) if entry.index.0 == index => Some(entry.term.0),
            Record::Snapshot(snapshot) if snapshot.index.0 == index => Some(snapshot.term.0),
            Record::Entry(_) | Record::Snapshot(_) | Record::State(_) => None,
        };
        self.records.iter().rev().find_map(term_of).unwrap()
    }

    fn purge(&mut self, below: u64, segments_max: usize) {
        self.wal.release_to(Index(below));
        self.wal.purge(segments_max).unwrap();
    }

    fn prepare(&mut self) {
        self.wal.set_reserving(wal::Reserving::Segments).unwrap();
        let mut preparation = self.wal.start_preparation().unwrap().unwrap();
        while !preparation.step().unwrap() {}
        self.wal.finish_preparation(preparation).unwrap();
    }

    /// Returns how many records must survive a power cut at `point`, and how many may.
    fn bounds(&self, point: usize) -> (usize, usize) {
        let acked = self.syncs.iter().rev().find(|sync| sync.end <= point).map_or(0, |sync| sync.records);
        let asked = self.syncs.iter().rev().find(|sync| sync.start < point).map_or(0, |sync| sync.records);
        (acked, asked.max(acked))
    }

    /// Checks one crash image. Returns false if the log was absent or unborn.
    fn check(&self, disk: &MemDisk, point: usize, options: Options, what: &CrashImage) -> bool {
        let (acked, asked) = self.bounds(point);
        let place = format!("crash point {point}, {acked} acked, {asked} asked, {what:?}");
        match wal::probe(disk, dir()).unwrap() {
            Presence::Present => {}
            unborn @ (Presence::Absent | Presence::Unborn) => {
                assert_eq!(acked, 0, "{unborn:?} at {place}");
                if unborn == Presence::Unborn {
                    assert!(wal::discard_unborn(disk, dir()).unwrap());
                }
                create(disk, options);
                return false;
            }
        }
        let (mut wal, recovered) = open(disk, options).unwrap_or_else(|error| panic!("{error} at {place}"));
        assert_eq!(recovered.metadata, METADATA, "{place}");
        let seen = found(&recovered);
        assert!(
            (acked..=asked).any(|len| expected(&self.records[..len]) == seen),
            "recovered {seen:?}\nat {place}\nwith {:?}",
            &self.records[..asked]
        );

        // The recovered log must accept a write and keep it when reopened.
        let next = entry(9, recovered.snapshot.index.0 + recovered.entries.len() as u64 + 1, 600);
        let hard_state = state(9, 7, recovered.hard_state.commit.0);
        wal.append(Some(&hard_state), std::slice::from_ref(&next)).unwrap();
        wal.sync().unwrap();
        drop(wal);
        let (_, again) = open(disk, options).unwrap_or_else(|error| panic!("{error} again at {place}"));
        assert_eq!(again.repair, None, "{place}");
        assert_eq!(again.hard_state, hard_state, "{place}");
        assert_eq!(again.entries.split_last(), Some((&next, &recovered.entries[..])), "{place}");
        true
    }

    /// Checks every crash point. Returns the number of images from a first crash, and from a second during
    /// recovery.
    fn check_all(&self, options: Options) -> (usize, usize) {
        let recording = self.disk.recording();
        let (mut images, mut in_recovery) = (0, 0);
        for point in 0..=recording.last_point() {
            let crash = recording.crash_at(point);
            for (number, image) in crash.images(8, 40, point as u64 + 1).enumerate() {
                // For some images, cut the power again during recovery.
                if (point + number) % 13 == 0 {
                    let twice = crash.image(&image.survived).disk;
                    twice.start_recording();
                    if wal::probe(&twice, dir()).unwrap() == Presence::Present {
                        open(&twice, options).map(drop).unwrap_or_else(|error| panic!("{error} at {point}"));
                    }
                    let recovery = twice.recording();
                    for second in 0..=recovery.last_point() {
                        for image in recovery.crash_at(second).images(3, 3, second as u64) {
                            self.check(&image.disk, point, options, &image);
                            in_recovery += 1;
                        }
                    }
                }
                self.check(&image.disk, point, options, &image);
                images += 1;
            }
        }
        (images, in_recovery)
    }
}

fn entries(term: u64, indexes: std::ops::RangeInclusive<u64>, len: usize) -> Vec<Entry> {
    indexes.map(|index| entry(term, index, len)).collect()
}

/// Runs a script with a bootstrap, several segments, overwritten entries, local and received snapshots,
/// purges and batched appends.
fn scripted_history(options: Options, prepared: bool) -> History {
    let mut history = History::begin(options);
    history.append(state(1, 0, 3), &entries(1, 1..=3, 120));
    history.sync();
    history.append(state(2, 42, 3), &[]);
    history.sync();
    if prepared {
        history.prepare();
    }
    for index in 4..=12 {
        history.append(state(2, 42, index - 1), &entries(2, index..=index, 90 * (index as usize % 4)));
        if index % 3 == 0 {
            history.sync();
        }
    }
    history.append(state(3, 7, 9), &entries(3, 10..=11, 700));
    history.sync();
    history.snapshot(snapshot(2, 9));
    history.purge(9, 2);
    if prepared {
        history.prepare();
    }
    history.append(state(3, 7, 11), &[]);
    history.append(state(3, 7, 11), &entries(3, 12..=13, 1500));
    history.sync();
    history.snapshot(snapshot(4, 50));
    history.append(state(4, 0, 50), &entries(4, 51..=52, 30));
    history.sync();
    history.purge(50, 1);
    history.append(state(4, 0, 52), &entries(4, 53..=53, 1100));
    history.sync();
    history
}

#[test]
fn a_power_cut_at_any_moment_loses_nothing_that_was_promised() {
    let options = small();
    let (images, in_recovery) = scripted_history(options, false).check_all(options);
    assert!(images > 500 && in_recovery > 200, "{images} images, {in_recovery} in recovery");
}

#[test]
fn power_cuts_lose_nothing_with_prepared_segments_and_no_zeroing_ahead() {
    let options = Options { segment_bytes: 3000, zero_ahead_bytes: 0 };
    let (images, in_recovery) = scripted_history(options, true).check_all(options);
    assert!(images > 500 && in_recovery > 200, "{images} images, {in_recovery} in recovery");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(2) })]
    #[test]
    fn power_cuts_lose_nothing_in_random_histories(
        steps in proptest::collection::vec((0..9_u8, 0..5_u64, 0..1200_usize), 3..12),
        segments_eighth in 60..1200_u64,
        zero_ahead_bytes in 0..1500_u64,
    ) {
        let options = Options { segment_bytes: segments_eighth * 8, zero_ahead_bytes };
        let mut history = History::begin(options);
        let (mut term, mut last, mut commit, mut snapshot_at) = (1, 0, 0, 0);
        for (choice, count, len) in steps {
            match choice {
                0 if last > commit => {
                    term += 1;
                    last = commit;
                }
                1 if commit > snapshot_at => {
                    history.append(state(term, 42, commit), &[]);
                    let term_at_commit = history.term_at(commit);
                    history.snapshot(snapshot(term_at_commit, commit));
                    snapshot_at = commit;
                }
                2 => {
                    // A leader's snapshot, far ahead of the log.
                    term += 1;
                    last += 10 + count;
                    (commit, snapshot_at) = (last, last);
                    history.snapshot(snapshot(term, last));
                    history.append(state(term, 0, last), &[]);
                    history.sync();
                }
                3 => history.purge(snapshot_at, 1),
                4 => commit = last,
                _ => {
                    history.append(state(term, 42, commit), &entries(term, last + 1..=last + count, len));
                    last += count;
                    if choice > 5 {
                        history.sync();
                    }
                }
            }
        }
        history.sync();
        history.check_all(options);
    }
}

/// A process that dies between write and sync leaves records only in the page cache. Raft treats all
/// recovered records as durable, so opening the log must sync them.
#[test]
fn opening_syncs_the_records_of_the_previous_process() {
    let source = new_disk();
    let mut wal = create(&source, small());
    wal.append(Some(&state(1, 42, 0)), &entries(1, 1..=3, 200)).unwrap();
    wal.sync().unwrap();
    let path = wal.tail().path_in(dir());
    let bytes = source.read(&path).unwrap();

    let disk = new_disk();
    disk.create_dir_all(dir()).unwrap();
    disk.write(&path, &[]).unwrap();
    disk.start_recording();
    disk.write(&path, &bytes).unwrap();
    let (_, recovered) = open(&disk, small()).unwrap();
    assert_eq!(recovered.entries.len(), 3);
    let crash = disk.recording().crash_at(disk.op_count());
    let nothing_more = crash.image(&vec![false; crash.pending().len()]).disk;
    assert_eq!(found(&open(&nothing_more, small()).unwrap().1), found(&recovered));
}
