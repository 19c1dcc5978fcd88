//! Follows a log that is being written.

use disk::MemDisk;
use raft::{EntryId, Index, Term};
use wal::{LogFollower, Wal};

use crate::model::*;

const NOTHING: EntryId = EntryId { term: Term(0), index: Index(0) };

/// Appends entries of one term, and then a commit index.
fn append(wal: &mut Wal, term: u64, indexes: impl Iterator<Item = u64>, commit: u64) {
    let entries: Vec<_> = indexes.map(|index| entry(term, index, 380)).collect();
    wal.append(Some(&state(term, 42, commit)), &entries).unwrap();
    wal.sync().unwrap();
}

/// Returns the term and index of each entry up to the log's end.
fn read(follower: &mut LogFollower, disk: &MemDisk, wal: &Wal, committed: EntryId) -> Vec<(u64, u64)> {
    let mut found = Vec::new();
    loop {
        let followed = follower.read(disk, wal.synced_end(), committed, 500).unwrap();
        found.extend(followed.entries.iter().map(|entry| (entry.term.0, entry.index.0)));
        if followed.is_at_end {
            return found;
        }
    }
}

fn begin(from: u64) -> (MemDisk, Wal, LogFollower) {
    let disk = new_disk();
    let wal = create(&disk, small());
    let follower = LogFollower::begin(&disk, dir(), Index(from)).unwrap();
    (disk, wal, follower)
}

#[test]
fn an_entry_that_a_newer_leader_overwrites_is_never_handed_out() {
    let (disk, mut wal, mut follower) = begin(2);
    append(&mut wal, 1, 1..=7, 3);
    // The member has applied entries of the new leader ahead of its own log.
    let applied = EntryId::new(Term(2), Index(5));
    assert_eq!(read(&mut follower, &disk, &wal, applied), [(1, 2), (1, 3)]);
    append(&mut wal, 2, 5..=9, 3);
    assert_eq!(read(&mut follower, &disk, &wal, applied), [(1, 4), (2, 5)]);
    append(&mut wal, 2, 10..=10, 8);
    assert_eq!(read(&mut follower, &disk, &wal, applied), [(2, 6), (2, 7), (2, 8)]);
    assert!(wal.synced_end().segment.sequence > 0, "the entries span segments");
}

#[test]
fn a_leaders_snapshot_does_not_commit_the_entries_that_it_replaces() {
    let (disk, mut wal, mut follower) = begin(1);
    append(&mut wal, 1, 1..=4, 2);
    wal.save_snapshot(&snapshot(2, 9)).unwrap();
    append(&mut wal, 2, 0..0, 9);
    append(&mut wal, 2, 10..=10, 10);
    assert_eq!(read(&mut follower, &disk, &wal, NOTHING), [(1, 1), (1, 2), (2, 10)]);
}

#[test]
fn a_snapshot_that_a_crash_abandoned_replaces_nothing() {
    let (disk, mut wal, mut follower) = begin(1);
    append(&mut wal, 1, 1..=2, 1);
    wal.save_snapshot(&snapshot(3, 4)).unwrap();
    append(&mut wal, 2, 3..=5, 5);
    assert_eq!(read(&mut follower, &disk, &wal, NOTHING), [(1, 1), (1, 2), (2, 3), (2, 4), (2, 5)]);
}

#[test]
fn a_purge_keeps_what_is_needed_and_a_purged_position_is_an_error() {
    let (disk, mut wal, mut early) = begin(1);
    (1..=12).for_each(|index| append(&mut wal, 1, index..=index, index));
    wal.release_to(Index(13));
    let second = wal::segments(&disk, dir()).unwrap()[1].first_index;
    assert_eq!(wal::purge_before(&disk, dir(), 1, Index(second.0 - 1)).unwrap(), 0);
    assert_eq!(wal::purge_before(&disk, dir(), 1, second).unwrap(), 1);
    assert!(early.read(&disk, wal.synced_end(), NOTHING, 500).is_err());
    let mut late = LogFollower::begin(&disk, dir(), Index(1)).unwrap();
    assert!(read(&mut late, &disk, &wal, NOTHING).into_iter().eq((second.0..=12).map(|index| (1, index))));
}
