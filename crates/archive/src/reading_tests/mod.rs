//! Tests of restoring, proving and retention, on a timeline that [`Cluster`] writes into a directory.

mod looking_up;
mod proving;
mod restoring;
mod retaining;

use std::collections::BTreeMap;
use std::io::Read;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use apply::{Command, Request};
use bolt::{Db, Layout, Options};
use jiff::Timestamp;
use membership::ClusterId;
use mvcc::{KeyRange, RangeQuery, Record, Revision};
use proto::etcdserverpb::PutRequest;
use raft::{Entry, Index, Term};
use replay::Replay;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use crate::{
    Archive, BaseName, Catalog, Digest, Error, Keys, LastEntry, Mark, MarkName, Moment, Piece, PieceName,
    Restored, Run, Scratch, Stamp, Timeline,
};

/// Returns the time `secs` after the beginning of the tests' timelines.
fn at(secs: i64) -> Timestamp {
    Timestamp::from_second(1_700_000_000 + secs).unwrap()
}

fn revision(number: u64) -> Revision {
    Revision::new(number).unwrap()
}

fn with_run<T>(work: impl FnOnce(&mut Run<'_>) -> T) -> T {
    work(&mut Run::foreground(&mut |_| ControlFlow::Continue(())))
}

/// Stands for a cluster and its writer. Times are in seconds, for [`at`].
struct Cluster {
    dir: TempDir,
    archive: Archive,
    timeline: Timeline,
    state: Replay,
    _file: Scratch,
    log: Vec<Entry>,
    stamps: Vec<Stamp>,
    /// The last entry that a piece holds.
    archived: usize,
}

impl Cluster {
    fn new() -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Arc::new(blobs::Directory::new(dir.path().join("bucket")));
        let file = Scratch::create(&dir.path().join("db")).unwrap();
        let options = Options { layout: Layout::Flat, no_sync: true, ..Options::default() };
        storage::make_buckets(&Db::open(file.file.clone(), options).unwrap()).unwrap();
        Cluster {
            archive: Archive { blobs, keys: Keys::default() },
            timeline: Timeline { began: at(0), cluster_id: ClusterId(1), nonce: 0 },
            state: with_run(|run| run.open_replay(&file)).unwrap(),
            _file: file,
            dir,
            log: Vec::new(),
            stamps: Vec::new(),
            archived: 0,
        }
    }

    /// Puts `secs` under the key `k` at every multiple of 5 s up to `end`. Writes a piece every 10 s, and a base at
    /// each time in `bases`. So the put at 5 s is entry 1 and revision 2.
    fn steady(end: i64, bases: &[i64]) -> Cluster {
        let mut cluster = Cluster::new();
        for secs in (5..=end).step_by(5) {
            cluster.put(secs);
            if secs % 10 == 0 {
                cluster.piece(secs);
            }
            if bases.contains(&secs) {
                cluster.base(secs);
            }
        }
        cluster
    }

    fn put(&mut self, secs: i64) {
        let put = PutRequest { key: "k".into(), value: secs.to_string().into(), ..PutRequest::default() };
        self.commit(secs, Command::Put(put));
    }

    fn commit(&mut self, secs: i64, command: Command) {
        let index = Index(self.log.len() as u64 + 1);
        let data = Request { id: index.0, caller: Default::default(), command }.encode();
        self.log.push(Entry { index, term: Term(2), data, ..Entry::default() });
        self.state.apply(&self.log[self.log.len() - 1]).unwrap();
        self.stamps.push(Stamp { time: at(secs), index, revision: self.state.revision(), since: at(secs) });
    }

    fn piece(&mut self, secs: i64) {
        let first = std::mem::replace(&mut self.archived, self.log.len());
        self.overlapping_piece(secs, first + 1, self.log.len());
    }

    fn overlapping_piece(&self, secs: i64, first: usize, last: usize) {
        let (entries, stamps) = (self.log[first - 1..last].to_vec(), self.stamps[first - 1..last].to_vec());
        let (revision, last) = (self.stamps[last - 1].revision, LastEntry::of(&self.log[last - 1]).unwrap());
        let name = PieceName { time: at(secs), first: Index(first as u64), last, revision };
        self.archive.write_piece(self.timeline, &name, &Piece { entries, stamps }).unwrap();
    }

    fn digest(&mut self) -> Digest {
        let keys = self.state.hash(&mut || ()).unwrap();
        Digest::of(&self.state.commit().unwrap(), keys).unwrap()
    }

    fn mark(&mut self, secs: i64, change: impl FnOnce(&mut Digest)) {
        let mut digest = self.digest();
        change(&mut digest);
        let name = MarkName { time: at(secs), index: self.state.applied().index };
        self.archive.write_mark(self.timeline, &Mark { name, digest }).unwrap();
    }

    fn base(&mut self, secs: i64) {
        self.mark(secs, |_| {});
        let mut bytes = Vec::new();
        bolt::copy::snapshot(&self.state.commit().unwrap()).read_to_end(&mut bytes).unwrap();
        bytes.extend(Sha256::digest(&bytes));
        let (index, revision) = (self.state.applied().index, self.state.revision());
        let name = BaseName { time: at(secs), index, revision, size_bytes: bytes.len() as u64 };
        self.archive.write(self.timeline, &name, &bytes).unwrap();
    }

    fn catalog(&self) -> Catalog {
        self.archive.catalog(self.timeline).unwrap()
    }

    fn path_of(&self, blob: &blobs::Blob) -> PathBuf {
        self.dir.path().join("bucket").join(&blob.name)
    }

    fn piece_at(&self, secs: i64) -> PathBuf {
        self.path_of(&self.catalog().pieces.iter().find(|piece| piece.name.time == at(secs)).unwrap().blob)
    }

    fn base_at(&self, secs: i64) -> PathBuf {
        self.path_of(&self.catalog().bases.iter().find(|base| base.name.time == at(secs)).unwrap().blob)
    }

    fn restore(&self, moment: Moment) -> Result<(Restored, Scratch), Error> {
        let scratch = Scratch::create(&self.dir.path().join("restored"))?;
        Ok((with_run(|run| self.archive.restore(&self.catalog(), moment, &scratch, run))?, scratch))
    }

    /// Returns the time of the last put that `moment` holds.
    fn value_at(&self, moment: Moment) -> Result<i64, Error> {
        Ok(values(&mut self.restore(moment)?.0.replay)["k"].parse().unwrap())
    }
}

fn values(replay: &mut Replay) -> BTreeMap<String, String> {
    let result = replay.view().range(&RangeQuery::latest(KeyRange::all())).unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let records = (0..result.records.len()).map(|at| Record::parse(result.record(at)).unwrap());
    records.map(|record| (text(record.key), text(record.value))).collect()
}

fn damage(path: PathBuf) {
    let mut bytes = std::fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
    std::fs::write(path, bytes).unwrap();
}
