//! Compares replays onto a file with a state that stays in memory.

use std::sync::Arc;

use apply::{Command, Request};
use bolt::{Db, Layout, Options};
use disk::{Disk, File, MemDisk, OpenMode};
use membership::{Member, MemberChange, MemberId};
use mvcc::{KvHash, ReadAt, Workers};
use proto::etcdserverpb::{CompactionRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest};
use raft::{ConfChange, ConfChangeType, Entry, Index, Term};
use storage::{Bucket, FileSource};

use crate::{Error, Machine, Replay, tables};

const ONE_THREAD: &Workers<'static> = &|_, work| work(&mut || ());

fn empty_file() -> Arc<dyn File> {
    let disk = MemDisk::new();
    disk.create_dir_all("/dir".as_ref()).unwrap();
    let file = disk.open("/dir/db".as_ref(), OpenMode::CreateNew).unwrap();
    storage::make_buckets(&open(&file)).unwrap();
    file
}

fn open(file: &Arc<dyn File>) -> Db {
    Db::open(file.clone(), Options { layout: Layout::Flat, ..Options::default() }).unwrap()
}

fn log(commands: impl IntoIterator<Item = Command>) -> Vec<Entry> {
    let entries = (1..).zip(commands).map(|(index, command)| {
        let data = Request { id: index, caller: Default::default(), command }.encode();
        Entry { index: Index(index), term: Term(2), data, ..Entry::default() }
    });
    entries.collect()
}

fn put(key: u8, size_bytes: usize, lease: i64) -> Command {
    let value = vec![key; size_bytes].into();
    Command::Put(PutRequest { key: vec![b'k', key].into(), value, lease, ..PutRequest::default() })
}

fn compact(revision: i64) -> Command {
    Command::Compaction(CompactionRequest { revision, physical: false })
}

/// Returns the hash after each entry, from a store that neither writes nor deletes records.
fn hashes_in_memory(entries: &[Entry]) -> Vec<KvHash> {
    let tx = open(&empty_file()).begin_read();
    let source = Arc::new(FileSource::new(tx.clone()).unwrap());
    let (mut machine, _) = Machine::restore(&tx, Vec::new(), source, Default::default(), ONE_THREAD).unwrap();
    let hashes = entries.iter().map(|entry| {
        machine.apply(entry).unwrap();
        let _kept_in_memory = machine.state.store.publish();
        mvcc::hash_kv(&machine.state.store.cell().load(), ReadAt::Latest).unwrap()
    });
    hashes.collect()
}

#[test]
fn a_replay_can_go_on_from_the_file_of_any_entry() {
    let grant = Command::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 60 });
    let revoke = Command::LeaseRevoke(LeaseRevokeRequest { id: 7 });
    let rejected = put(4, 9, 8);
    let entries =
        log([put(1, 9, 0), grant, put(2, 9, 7), put(1, 5, 0), compact(4), rejected, revoke, put(3, 9, 0)]);
    let (expected, file) = (hashes_in_memory(&entries), empty_file());
    for count in 1..=entries.len() {
        let mut replay = Replay::open(file.clone(), ONE_THREAD).unwrap();
        let changes: Vec<_> =
            entries[..count].iter().flat_map(|entry| replay.apply(entry).unwrap()).collect();
        assert_eq!(changes.len(), [1, 0, 1, 1, 0, 0, 1, 1][count - 1], "only entry {count} is new");
        assert_eq!(replay.hash(&mut || ()).unwrap(), expected[count - 1]);
        assert_eq!(bolt::check(&replay.finish().unwrap().begin_read()).len(), 0);
    }
    let tx = open(&file).begin_read();
    assert_eq!(storage::pairs(&tx, Bucket::Key).unwrap().len(), 4, "the compaction deletes the first record");
    assert_eq!(storage::compactions(&tx).unwrap().finished.map(|it| it.get()), Some(4));
    assert_eq!(tables::leases(&tx).unwrap().len(), 0);
}

#[test]
fn neither_memory_nor_the_file_grows_with_the_log() {
    let rounds =
        (1..=8).flat_map(|round| (0..20).map(|_| put(1, 100_000, 0)).chain([compact(1 + round * 20)]));
    let entries = log(rounds.chain((0..50).map(|_| put(2, 100_000, 0))));
    let file = empty_file();
    let mut replay = Replay::open(file.clone(), ONE_THREAD).unwrap();
    entries.iter().for_each(|entry| drop(replay.apply(entry).unwrap()));
    let Replay { db, .. } = &replay;
    assert!(db.stats().size_bytes() < 8_000_000, "of 21 MB written, the file holds {:?}", db.stats());
    assert!(storage::applied(&db.begin_read()).unwrap().index > Index(200), "a large backlog is folded");
}

#[test]
fn members_are_added_and_removed() {
    let member = |id| Member {
        id: MemberId(id),
        peer_urls: vec![format!("http://example.com:{id}")],
        is_learner: false,
        attributes: Default::default(),
    };
    let mut replay = Replay::open(empty_file(), ONE_THREAD).unwrap();
    let (add, remove) = (ConfChangeType::AddNode, ConfChangeType::RemoveNode);
    for (index, (change, node_id)) in (1..).zip([(add, 1), (add, 2), (remove, 1), (add, 1)]) {
        let context = MemberChange::context(&member(node_id)).into();
        let entry = ConfChange { id: 0, change, node_id, context }.to_entry();
        replay.apply(&Entry { index: Index(index), ..entry }).unwrap();
    }
    let tx = replay.commit().unwrap();
    assert_eq!(tables::cluster(&tx).unwrap().members().collect::<Vec<_>>(), [&member(2)]);
    let conf_state = storage::meta(&tx, storage::CONF_STATE).unwrap().unwrap();
    assert_eq!(conf_state, br#"{"voters":[2],"auto_leave":false}"#);
}

#[test]
fn a_missing_or_malformed_entry_is_an_error() {
    let entries = log([put(1, 9, 0), put(2, 9, 0)]);
    let malformed = Entry { data: b"\xff\xff"[..].into(), ..entries[0].clone() };
    for entry in [&entries[1], &malformed] {
        let mut replay = Replay::open(empty_file(), ONE_THREAD).unwrap();
        assert!(matches!(replay.apply(entry), Err(Error::Entry { index, .. }) if index == entry.index));
    }
}
