use std::sync::Arc;

use auth::Caller;
use mvcc::{RecordWriter, RevisionPair};
use proto::etcdserverpb::{RequestOp, TxnRequest};
use raft::{EntryKind, Term};

use super::*;
use crate::{Archive, Keys, Stored, Timeline};

fn at(secs: u64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + secs as i64).unwrap()
}

fn archive() -> (tempfile::TempDir, Archive, Timeline) {
    let dir = tempfile::tempdir().unwrap();
    let archive = Archive { blobs: Arc::new(blobs::Directory::new(dir.path())), keys: Keys::default() };
    (dir, archive, Timeline { began: at(0), cluster_id: membership::ClusterId(1), nonce: 1 })
}

fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..PutRequest::default() }
}

fn entry(index: u64, command: Command) -> Entry {
    let data = Request { id: index, caller: Caller::default(), command }.encode();
    Entry { term: Term(1), index: Index(index), kind: EntryKind::Normal, data }
}

fn change(revision: u64, key: &str, value: &str) -> Change {
    let record = Record { key: key.as_bytes(), value: value.as_bytes(), ..Record::default() };
    Change {
        revision: RevisionPair::new(Revision::new(revision).unwrap(), 0),
        key: key.to_owned().into(),
        kv: RecordWriter::default().write(&record),
        kind: ChangeKind::Put { created: false },
        previous: None,
    }
}

/// Adds puts whose key depends on the index.
fn feed(builder: &mut Builder<'_>, indexes: std::ops::RangeInclusive<u64>, key: impl Fn(u64) -> String) {
    for index in indexes {
        let key = key(index);
        builder
            .add(&entry(index, Command::Put(put(&key, "v"))), at(index), &[change(index + 1, &key, "v")])
            .unwrap();
    }
}

fn tables(archive: &Archive, timeline: Timeline) -> Vec<Stored<TableName>> {
    archive.list(timeline, None).unwrap()
}

fn ranges(archive: &Archive, timeline: Timeline) -> Vec<(u64, u64)> {
    tables(archive, timeline).iter().map(|table| (table.name.first.0, table.name.last.0)).collect()
}

#[test]
fn a_row_finds_the_value_of_the_branch_that_ran() {
    let op = |request| RequestOp { request: Some(request) };
    let nested =
        TxnRequest { success: vec![op(Op::RequestPut(put("k", "nested")))], ..TxnRequest::default() };
    let keep = PutRequest { ignore_value: true, ..put("k", "") };
    let success = vec![op(Op::RequestPut(put("other", "else"))), op(Op::RequestPut(put("k", "then")))];
    let failure =
        vec![op(Op::RequestTxn(nested)), op(Op::RequestPut(keep)), op(Op::RequestPut(put("k", "else")))];
    let entry = entry(1, Command::Txn(TxnRequest { compare: Vec::new(), success, failure }));
    let action = |value| Row::all_of(&entry, at(0), [&change(2, "k", value)]).next().unwrap().1.action;
    for value in ["then", "else", "nested"] {
        let Action::Put { position, .. } = action(value) else { panic!("{value} was not found") };
        assert_eq!(value_at(&entry, position, b"k").unwrap(), value);
    }
    assert_eq!([action("older"), action("")], [Action::Keep; 2]);
    assert_eq!(value_at(&entry, 0, b"k"), None);
}

#[test]
fn a_lookup_reads_only_the_blocks_of_its_keys() {
    let (dir, archive, timeline) = archive();
    let key = |index| format!("/registry/kind{}/space{}/{:0>200}", index % 3, index % 50, index % 1500);
    let mut builder = Builder::new(&archive, timeline).unwrap();
    feed(&mut builder, 1..=3000, key);
    builder.finish().unwrap();
    let table = &tables(&archive, timeline)[0];
    // Damage the first block, which begins with `space0`.
    let path = dir.path().join(&table.blob.name);
    let mut file = std::fs::read(&path).unwrap();
    file[100] ^= 1;
    std::fs::write(&path, file).unwrap();
    assert!(archive.read_rows(table, &[Selector::Parent("space0".into())]).is_err());

    for space in 30..50 {
        let found = archive.read_rows(table, &[Selector::Parent(format!("space{space}").into())]).unwrap();
        assert_eq!((found.len(), found.values().flatten().count()), (30, 60));
    }
    let row = |index: u64| Row {
        index: Index(index),
        revision: Revision::new(index + 1).unwrap(),
        time: at(index),
        action: Action::Put { position: 0, is_creation: false },
    };
    let found =
        archive.read_rows(table, &[Selector::Key(key(7).into()), Selector::Key("z/z/z".into())]).unwrap();
    assert_eq!(Vec::from_iter(found), [(key(7).into(), vec![row(7), row(1507)])]);
}

#[test]
fn a_later_replay_adds_only_what_the_tables_lack() {
    let (_dir, archive, timeline) = archive();
    for indexes in [21..=45, 1..=60] {
        let mut builder = Builder::new(&archive, timeline).unwrap();
        feed(&mut builder, indexes, |_| "k".to_owned());
        builder.finish().unwrap();
    }
    assert_eq!(ranges(&archive, timeline), [(1, 20), (21, 45), (46, 60)]);
}

#[test]
fn a_full_table_is_stored_at_once_and_can_be_discarded() {
    let (_dir, archive, timeline) = archive();
    let mut builder = Builder::new(&archive, timeline).unwrap();
    builder.memory_limit_bytes = 10_000;
    feed(&mut builder, 1..=5, |index| format!("{index:5000}"));
    assert_eq!(ranges(&archive, timeline), [(1, 2), (3, 4)]);
    assert_eq!(tables(&archive, timeline)[1].name.revision.get(), 5);
    builder.discard().unwrap();
    assert_eq!(ranges(&archive, timeline), []);
}
