//! Starts members with a hole in the log, with and without evidence that the hole was once synced.

use std::path::PathBuf;
use std::sync::Arc;

use bolt::Db;
use disk::{Disk, MemDisk, OpenMode};
use raft::{ConfChange, ConfState, Entry, HardState, Index, Term};
use storage::{Bucket, Buckets, CONSISTENT_INDEX, TERM, Write};
use wal::{Damage, Evidence, SegmentName, SnapshotRecord, Wal};

use super::{BootError, Booted, boot};
use crate::config::Config;
use crate::state::environment::Environment;

/// The entry in which a sector is zeroed, and the last entry of the log.
const HOLE: u64 = 10;
const LAST: u64 = 20;

#[derive(Clone, Copy, PartialEq)]
enum Writer {
    Etcd,
    Kelson,
}

struct Site {
    config: Config,
    disk: MemDisk,
}

fn entry(index: u64) -> Entry {
    Entry { term: Term(2), index: Index(index), data: vec![index as u8; 1500].into(), ..Entry::default() }
}

fn state(commit: u64) -> HardState {
    HardState { term: Term(2), vote: None, commit: Index(commit) }
}

/// Appends each entry with a hard state that commits the entry before it, as a busy member does.
fn append_one_by_one(wal: &mut Wal) {
    for index in wal.last_index().0 + 1..=LAST {
        wal.append(Some(&state(index - 1)), &[entry(index)]).unwrap();
    }
}

/// Appends all entries with one hard state.
fn append_at_once(wal: &mut Wal, commit: u64) {
    let entries: Vec<_> = (wal.last_index().0 + 1..=LAST).map(entry).collect();
    wal.append(Some(&state(commit)), &entries).unwrap();
}

impl Site {
    /// Founds a cluster of `members`, lets `write` fill the log, and zeroes a sector of the entry [`HOLE`].
    fn with_hole(members: u16, write: impl FnOnce(&mut Wal)) -> Site {
        let url = |n: u16| format!("http://127.0.0.1:{n}");
        let mut config = Config::single("m1", "/data".into());
        config.initial_advertise_peer_urls = vec![url(1)];
        config.initial_cluster = (1..=members).map(|n| (format!("m{n}"), url(n))).collect();
        config.auto_repair = false;
        let site = Site { config, disk: MemDisk::new() };
        let mut wal = site.boot().unwrap().wal;
        write(&mut wal);
        wal.close().unwrap();
        let mut bytes = site.log();
        let at = bytes.windows(100).position(|part| part == [HOLE as u8; 100]).unwrap().next_multiple_of(512);
        bytes[at..at + 512].fill(0);
        site.disk.write(&site.segment(), &bytes).unwrap();
        site
    }

    fn segment(&self) -> PathBuf {
        SegmentName::FIRST.path_in(&self.config.wal_dir())
    }

    fn log(&self) -> Vec<u8> {
        self.disk.read(&self.segment()).unwrap()
    }

    fn boot(&self) -> Result<Booted, BootError> {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let log = wal::Options { segment_bytes: 64 << 10, zero_ahead_bytes: 0 };
        let environment = Environment { disk: Arc::new(self.disk.clone()), log, ..Environment::default() };
        boot(&self.config, &environment, runtime.handle())
    }

    /// Commits to the database file. The file is created anew, because a signed file stays signed, and the test needs
    /// an unsigned file for etcd.
    fn commit(&self, writer: Writer, writes: impl IntoIterator<Item = Write>) {
        let path = self.config.snap_dir().join("db");
        self.disk.remove_file(&path).unwrap();
        let options = bolt::Options { sign: writer == Writer::Kelson, ..bolt::Options::default() };
        let db = Db::open(self.disk.open(&path, OpenMode::Create).unwrap(), options).unwrap();
        storage::make_buckets(&db).unwrap();
        let mut tx = db.begin_write().unwrap();
        let buckets = Buckets::open(&mut tx).unwrap();
        writes.into_iter().for_each(|write| buckets.apply(&mut tx, &write).unwrap());
        tx.commit().unwrap();
    }

    fn set_applied(&self, writer: Writer, index: u64) {
        let members =
            membership::initial_members(&self.config.initial_cluster, &self.config.initial_cluster_token);
        let mut cluster = membership::Cluster::default();
        let added =
            members.unwrap().into_iter().flat_map(|new| cluster.apply(membership::MemberChange::Add(new)));
        let applied = [(CONSISTENT_INDEX, index), (TERM, 2)];
        let applied = applied.map(|(key, value)| Write::meta(key, value.to_be_bytes().to_vec()));
        self.commit(writer, added.map(Write::from).chain(applied));
    }

    /// Expects a start to fail and to leave the log's directory as it was. Returns the error.
    fn refusal(&self) -> BootError {
        let files = || (self.log(), self.disk.list(&self.config.wal_dir()).unwrap());
        let before = files();
        let error = self.boot().err().expect("the start fails");
        assert!(files() == before, "the failed start changed the log");
        match error {
            BootError::Unrepaired { error, .. } => *error,
            error => error,
        }
    }

    fn evidence(&self) -> Evidence {
        match self.refusal() {
            BootError::Wal(wal::Error::Corrupt { damage: Damage::Hole(evidence), .. }) => evidence,
            other => panic!("{other}"),
        }
    }

    /// Expects a start to succeed and to keep a copy of the last entry. Returns the last index of the log.
    fn start(&self) -> u64 {
        let last_index = self.boot().unwrap().wal.last_index().0;
        let dir = self.config.wal_dir();
        let names = self.disk.list(&dir).unwrap();
        let copy = names.iter().find(|name| name.extension().is_some_and(|end| end == "broken")).unwrap();
        assert!(self.disk.read(&dir.join(copy)).unwrap().windows(1500).any(|part| part == entry(LAST).data));
        last_index
    }
}

#[test]
fn a_follower_cuts_off_a_torn_write_of_many_entries_and_states() {
    let site = Site::with_hole(3, append_one_by_one);
    site.set_applied(Writer::Kelson, HOLE - 1);
    assert_eq!(site.start(), HOLE - 1);
}

#[test]
fn a_lone_member_cuts_off_a_torn_write_that_commits_only_earlier_entries() {
    let site = Site::with_hole(1, |wal| append_at_once(wal, HOLE - 1));
    assert_eq!(site.start(), HOLE - 1);
}

#[test]
fn a_lone_member_cuts_off_a_torn_write_of_etcd_3_5_that_commits_itself() {
    let site = Site::with_hole(1, |wal| append_at_once(wal, LAST));
    assert_eq!(site.start(), HOLE - 1);
}

#[test]
fn a_lone_member_refuses_a_hole_in_committed_entries_unless_it_is_forced() {
    let mut site = Site::with_hole(1, append_one_by_one);
    assert_eq!(site.evidence(), Evidence::Committed(Index(LAST - 1)));
    site.config.force_new_cluster = true;
    assert_eq!(site.start(), HOLE - 1);
}

#[test]
fn a_member_that_was_adding_a_voter_is_not_taken_for_lone() {
    let site = Site::with_hole(1, |wal| {
        let change = Entry { term: Term(2), index: Index(2), ..ConfChange::add_node(7).to_entry() };
        wal.append(None, &[change]).unwrap();
        append_one_by_one(wal);
    });
    assert_eq!(site.start(), HOLE - 1);
}

#[test]
fn a_hole_in_applied_entries_is_refused() {
    for writer in [Writer::Kelson, Writer::Etcd] {
        let site = Site::with_hole(3, append_one_by_one);
        site.set_applied(writer, HOLE);
        assert_eq!(site.evidence(), Evidence::Applied(Index(HOLE)));
    }
}

#[test]
fn only_etcd_may_have_applied_entries_of_the_torn_write() {
    let site = Site::with_hole(3, |wal| append_at_once(wal, HOLE + 2));
    site.set_applied(Writer::Kelson, HOLE + 2);
    assert_eq!(site.evidence(), Evidence::Applied(Index(HOLE + 2)));
    site.set_applied(Writer::Etcd, HOLE + 2);
    assert_eq!(site.start(), HOLE + 2);
}

#[test]
fn a_hole_before_a_synced_snapshot_record_is_refused() {
    let site = Site::with_hole(3, |wal| {
        append_one_by_one(wal);
        let conf_state = Some(ConfState::of_voters([1, 2, 3]));
        wal.save_snapshot(&SnapshotRecord { index: Index(5), term: Term(2), conf_state }).unwrap();
        wal.append(None, &[entry(LAST + 1)]).unwrap();
    });
    assert_eq!(site.evidence(), Evidence::LaterWrites);
}

#[test]
fn a_start_that_fails_on_a_damaged_record_leaves_the_log_alone() {
    let revision = mvcc::RevisionPair::new(mvcc::Revision::FIRST, 0).to_bytes();
    let records: [(Bucket, &[u8]); 8] = [
        (Bucket::Key, &revision),
        (Bucket::Lease, &[0, 0, 0, 0, 0, 0, 0, 7]),
        (Bucket::AuthUsers, b"root"),
        (Bucket::AuthRoles, b"root"),
        (Bucket::Members, b"7"),
        (Bucket::Cluster, b"clusterVersion"),
        (Bucket::Meta, CONSISTENT_INDEX),
        (Bucket::Meta, storage::FINISHED_COMPACT),
    ];
    for (bucket, key) in records {
        let mut site = Site::with_hole(3, append_one_by_one);
        site.config.force_new_cluster = true;
        site.commit(
            Writer::Kelson,
            [Write { bucket, key: key.to_vec().into(), value: Some(vec![0; 5].into()) }],
        );
        let error = site.refusal().to_string();
        assert!(error.contains("snap/db"), "{bucket:?}: {error}");
    }
}
