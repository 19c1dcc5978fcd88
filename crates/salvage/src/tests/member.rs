//! A lone member without threads, which writes real files and remembers what its clients were told.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use apply::{Command, Request};
use auth::Caller;
use bolt::{Db, Layout, Position, RawFile, Seen};
use bytes::Bytes;
use disk::{Disk, MemDisk, OpenMode};
use membership::{Attributes, MemberChange, MemberId};
use mvcc::{Record, RecordKey, Revision, compact_revision_to_bytes};
use prost::Message;
use proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, compare, request_op,
};
use proto::walpb;
use raft::{ConfChange, ConfState, Entry, EntryKind, HardState, Index, Term};
use storage::{Applied, Bucket, Buckets, FINISHED_COMPACT, STORAGE_VERSION, SnapFile, Write, v2_store};
use wal::{SnapshotRecord, Wal};

use crate::image::Image;
use crate::members::cluster_of;
use crate::replay::Replay;
use crate::{Diagnosis, Error, Options, Others, Paths, Report};

pub const PAGE_BYTES: usize = 1024;
pub const IDS: walpb::Metadata = walpb::Metadata { node_id: 1, cluster_id: 77 };

pub type Keys = BTreeMap<String, String>;

/// The program that a member stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Writer {
    Kelson,
    /// Writes no checksums.
    Etcd,
}

pub struct Member {
    disk: MemDisk,
    wal: Wal,
    db: Db,
    pins: Vec<bolt::ReadTx>,
    replay: Replay,
    applied: Applied,
    pub revision: u64,
    /// What clients were told.
    pub keys: Keys,
    pub caller: Caller,
}

pub fn paths() -> Paths {
    Paths::of(Path::new("/data"))
}

pub fn options() -> Options {
    Options { paths: paths(), backup: None, others: Others::Refuse, name: None }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub fn put_request(key: &str, value: &str) -> PutRequest {
    PutRequest { key: bytes(key), value: bytes(value), ..PutRequest::default() }
}

fn voter(id: u64) -> membership::Member {
    membership::Member {
        id: MemberId(id),
        peer_urls: vec![format!("http://m{id}:2380")],
        is_learner: false,
        attributes: Attributes { name: format!("m{id}"), client_urls: Vec::new() },
    }
}

impl Member {
    pub fn new(writer: Writer) -> Member {
        Member::of_cluster(writer, 1)
    }

    pub fn of_cluster(writer: Writer, voters: u64) -> Member {
        let disk = MemDisk::new();
        disk::make_dirs(&disk, &paths().snap_dir()).unwrap();
        let log = wal::Options { segment_bytes: 4096, zero_ahead_bytes: 0 };
        let wal =
            Wal::create(Arc::new(disk.clone()), &paths().wal_dir, IDS.encode_to_vec().into(), log).unwrap();
        let file = disk.open(&paths().database(), OpenMode::Create).unwrap();
        let options = bolt::Options {
            page_size: PAGE_BYTES as u32,
            layout: Layout::Flat,
            checksums: writer == Writer::Kelson,
            reserve_bytes: 1 << 24,
            ..bolt::Options::default()
        };
        let db = Db::open(file, options).unwrap();
        let mut tables = Image::empty("").tables;
        tables.apply(Write::meta(STORAGE_VERSION, "3.7.0"));
        let replay = Replay::new(&Arc::default(), 0, tables).unwrap();
        let (applied, keys, caller) = (Applied::default(), Keys::new(), Caller::default());
        let mut member =
            Member { disk, wal, db, pins: Vec::new(), replay, applied, revision: 1, keys, caller };
        let founders: Vec<_> = (1..=voters).map(voter).collect();
        storage::first_entries(&founders).into_iter().for_each(|entry| member.apply(entry));
        member
    }

    fn log(&mut self, entry: &Entry) {
        let state = HardState { term: entry.term, vote: Some(1), commit: entry.index };
        self.wal.append(Some(&state), std::slice::from_ref(entry)).unwrap();
        self.wal.sync().unwrap();
        self.applied = Applied { index: entry.index, term: entry.term };
    }

    fn apply(&mut self, entry: Entry) {
        self.log(&entry);
        let before = self.replay.tables.clone();
        let Ok(slots) = self.replay.apply(&entry) else { panic!("entry {} is unappliable", entry.index) };
        self.replay.tables.set_applied(self.applied);
        let mut tx = self.db.begin_write().unwrap();
        let buckets = Buckets::open(&mut tx).unwrap();
        for slot in slots {
            tx.put(buckets.id(Bucket::Key), &slot.at.to_bytes(), &slot.value).unwrap();
            self.revision = slot.main().get();
        }
        for (bucket, table) in &self.replay.tables.0 {
            for (key, value) in table {
                if before.get(*bucket, key) != Some(value) || entry.index == Index(1) {
                    tx.put(buckets.id(*bucket), key, value).unwrap();
                }
            }
            for (key, _) in before.pairs(*bucket).filter(|(key, _)| !table.contains_key(*key)) {
                tx.delete(buckets.id(*bucket), key).unwrap();
            }
        }
        tx.set_position(Position { applied_index: entry.index.0, revision: self.revision });
        tx.commit().unwrap();
    }

    fn entry(&self, command: Command) -> Entry {
        let data = Request { id: 0, caller: self.caller.clone(), command }.encode();
        Entry { term: Term(2), index: self.applied.index.next(), kind: EntryKind::Normal, data }
    }

    pub fn propose(&mut self, command: Command) {
        self.apply(self.entry(command));
    }

    /// Logs a request that a crash then keeps from reaching the database file.
    pub fn only_log(&mut self, command: Command) {
        self.log(&self.entry(command));
    }

    pub fn put(&mut self, key: &str, value: &str) {
        self.propose(Command::Put(put_request(key, value)));
        self.keys.insert(key.to_owned(), value.to_owned());
    }

    /// Puts `count` keys of about 100 bytes, which begin with `prefix`.
    pub fn fill(&mut self, prefix: &str, count: usize) {
        for number in 0..count {
            self.put(&format!("{prefix}{number:02}"), &format!("{prefix}{number}-{}", "v".repeat(90)));
        }
    }

    pub fn delete(&mut self, key: &str) {
        self.propose(Command::DeleteRange(DeleteRangeRequest { key: bytes(key), ..Default::default() }));
        self.keys.remove(key);
    }

    pub fn add_voter(&mut self, id: u64) {
        let context = MemberChange::context(&voter(id)).into();
        self.change_members(ConfChange { context, ..ConfChange::add_node(id) });
    }

    pub fn remove_voter(&mut self, id: u64) {
        self.change_members(ConfChange::remove_node(id));
    }

    fn change_members(&mut self, change: ConfChange) {
        self.apply(Entry { term: Term(2), index: self.applied.index.next(), ..change.to_entry() });
    }

    pub fn can_compact(&self) -> bool {
        self.replay.tables.compactions().scheduled.is_none_or(|last| last.get() < self.revision)
    }

    /// Applies a compaction, but deletes no record yet.
    pub fn schedule_compaction(&mut self) {
        self.propose(Command::Compaction(CompactionRequest {
            revision: self.revision as i64,
            physical: true,
        }));
    }

    pub fn compact(&mut self) {
        self.schedule_compaction();
        let (read, mut newest, mut garbage) = (self.db.begin_read(), BTreeMap::new(), Vec::new());
        for (at, value) in storage::pairs(&read, Bucket::Key).unwrap() {
            garbage.extend(newest.insert(Record::parse(value).unwrap().key, at));
            garbage.extend(Some(at).filter(|at| RecordKey::from_bytes(at).unwrap().tombstone));
        }
        let mut tx = self.db.begin_write().unwrap();
        let buckets = Buckets::open(&mut tx).unwrap();
        garbage.into_iter().for_each(|at| _ = tx.delete(buckets.id(Bucket::Key), at).unwrap());
        let revision = compact_revision_to_bytes(Revision::new(self.revision).unwrap());
        buckets.apply(&mut tx, &Write::meta(FINISHED_COMPACT, revision.to_vec())).unwrap();
        tx.commit().unwrap();
    }

    /// Writes a snapshot record, which leaves the log complete.
    pub fn checkpoint(&mut self) {
        let (Applied { index, term }, conf_state) = (self.applied, ConfState::of_voters([1]));
        let v2_store = v2_store::dump(&cluster_of(&self.replay.tables).unwrap(), index);
        SnapFile::new(self.applied, &conf_state, &v2_store).save(&self.disk, &paths().snap_dir()).unwrap();
        self.wal.save_snapshot(&SnapshotRecord { index, term, conf_state: Some(conf_state) }).unwrap();
    }

    /// Deletes the log up to here: all segments but the last one, which begins with a snapshot record.
    pub fn purge(&mut self) {
        let tail = self.wal.tail();
        while self.wal.tail() == tail {
            self.propose(Command::Range(proto::etcdserverpb::RangeRequest {
                key: vec![1; 900].into(),
                ..Default::default()
            }));
        }
        self.propose(Command::Range(Default::default()));
        self.checkpoint();
        self.wal.release_to(self.applied.index.next());
        self.wal.purge(1).unwrap();
    }

    /// Keeps the pages of the latest commit from being reused, so that they end up as free pages with their content.
    pub fn pin(&mut self) {
        self.pins.push(self.db.begin_read());
    }

    pub fn database(&self) -> Vec<u8> {
        self.disk.read(&paths().database()).unwrap()
    }

    pub fn stop(self) -> Dir {
        Dir { disk: self.disk, keys: self.keys }
    }
}

/// Returns a request that puts a key if its last change was at `revision`.
pub fn update(key: &str, revision: u64, value: &str) -> Command {
    let target_union = Some(compare::TargetUnion::ModRevision(revision as i64));
    let compare = Compare {
        key: bytes(key),
        target: compare::CompareTarget::Mod as i32,
        target_union,
        ..Default::default()
    };
    let put = RequestOp { request: Some(request_op::Request::RequestPut(put_request(key, value))) };
    Command::Txn(TxnRequest { compare: vec![compare], success: vec![put], failure: Vec::new() })
}

/// The directory of a stopped member.
pub struct Dir {
    pub disk: MemDisk,
    /// What clients were told.
    pub keys: Keys,
}

impl Dir {
    /// Returns the same files on another disk.
    pub fn copy(&self) -> Dir {
        let disk = MemDisk::new();
        for dir in [paths().snap_dir(), paths().wal_dir] {
            disk::make_dirs(&disk, &dir).unwrap();
            for path in self.disk.list(&dir).unwrap().iter().map(|name| dir.join(name)) {
                disk.write(&path, &self.disk.read(&path).unwrap()).unwrap();
            }
        }
        Dir { disk, keys: self.keys.clone() }
    }

    /// Logs the first request after a recovery.
    pub fn append_to_log(&self, command: Command) {
        let snapshot = wal::valid_snapshots(&self.disk, &paths().wal_dir).unwrap().pop().unwrap();
        let options = wal::Options { segment_bytes: 4096, zero_ahead_bytes: 0 };
        let (mut wal, _) =
            Wal::open(Arc::new(self.disk.clone()), &paths().wal_dir, snapshot.id(), options).unwrap();
        let data = Request { id: 0, caller: Caller::default(), command }.encode();
        let entry = Entry { term: Term(9), index: snapshot.index.next(), kind: EntryKind::Normal, data };
        wal.append(Some(&HardState { term: entry.term, vote: Some(1), commit: entry.index }), &[entry])
            .unwrap();
        wal.close().unwrap();
    }

    pub fn change(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = self.disk.read(path).unwrap();
        change(&mut bytes);
        self.disk.write(path, &bytes).unwrap();
        self.disk.open(path, OpenMode::ReadWrite).unwrap().sync_data().unwrap();
    }

    fn walk(&self, mut visit: impl FnMut(&[u8], bolt::RawRecord<'_>)) -> bolt::Reached {
        let raw = RawFile::open(self.disk.open(&paths().database(), OpenMode::ReadOnly).unwrap()).unwrap();
        raw.walk(&raw.commits()[0], &mut |seen| {
            if let Seen::Record { bucket, record } = seen {
                visit(bucket, record);
            }
        })
    }

    /// Returns the page with the newest record that contains `text`, and the offset of that text in the file.
    pub fn locate(&self, text: &str) -> (usize, usize) {
        let mut found = None;
        self.walk(|_, record| {
            if let Some(at) = record.value.windows(text.len()).position(|part| part == text.as_bytes()) {
                let page = record.page as usize;
                found = Some((page, page * PAGE_BYTES + record.value_offset.unwrap_or(0) as usize + at));
            }
        });
        found.expect("no record has that text")
    }

    /// Returns the page that lists the buckets.
    pub fn root_page(&self) -> usize {
        let mut root = 0;
        self.walk(|bucket, record| root = if bucket == b"auth" { record.page as usize } else { root });
        root
    }

    pub fn zero_page(&self, page: usize) {
        self.change(&paths().database(), |bytes| bytes[page * PAGE_BYTES..][..PAGE_BYTES].fill(0));
    }

    /// Zeroes the free leaves, so that no copy of a record is left.
    pub fn zero_free_pages(&self) {
        let (reached, mut pages) = (self.walk(|_, _| {}), Vec::new());
        let raw = RawFile::open(self.disk.open(&paths().database(), OpenMode::ReadOnly).unwrap()).unwrap();
        raw.loose_leaves(Some(&reached), &mut |leaf| pages.push(leaf.id as usize));
        pages.into_iter().for_each(|page| self.zero_page(page));
    }

    pub fn segments(&self) -> Vec<PathBuf> {
        wal::segment_paths(&self.disk, &paths().wal_dir).unwrap()
    }

    /// Returns the segment that contains `text`, and the text's offset.
    pub fn locate_in_log(&self, text: &str) -> (PathBuf, usize) {
        let find = |path: PathBuf| {
            let at = self
                .disk
                .read(&path)
                .unwrap()
                .windows(text.len())
                .position(|part| part == text.as_bytes())?;
            Some((path, at))
        };
        self.segments().into_iter().find_map(find).expect("no segment has that text")
    }

    pub fn recover_with(&self, options: &Options) -> Result<Option<Report>, Error> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let Diagnosis::Damaged(plan) = crate::plan(&disk, options, &|_, _, _| {})? else { return Ok(None) };
        plan.carry_out(&|_, _, _| {})?;
        Ok(Some(plan.report))
    }

    pub fn recover(&self) -> Report {
        self.recover_with(&options()).unwrap().expect("no damage was found")
    }

    pub fn open(&self) -> Db {
        let file = self.disk.open(&paths().database(), OpenMode::ReadOnly).unwrap();
        Db::open(file, bolt::Options { read_only: true, layout: Layout::Flat, ..Default::default() }).unwrap()
    }

    /// Returns the keys in the database file, which must be intact.
    pub fn stored(&self) -> Keys {
        let (tx, mut keys) = (self.open().begin_read(), Keys::new());
        tx.verify(None).unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        for (at, value) in
            storage::pairs(&tx, Bucket::Key).unwrap().into_iter().filter(|(_, value)| !value.is_empty())
        {
            let record = Record::parse(value).unwrap();
            match RecordKey::from_bytes(at).unwrap().tombstone {
                true => keys.remove(&text(record.key)),
                false => keys.insert(text(record.key), text(record.value)),
            };
        }
        keys
    }

    pub fn export(&self) -> String {
        String::from_utf8(self.disk.read(Path::new("/data/member.before-recover/export.jsonl")).unwrap())
            .unwrap()
    }
}
