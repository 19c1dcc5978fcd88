//! A database as nested maps, and how the file is compared with it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bolt::{Bucket, BucketId, Db, Error, Layout, Options, ReadTx, WriteTx};
use disk::{Disk, File, MemDisk, OpenMode};
use proptest::prelude::ProptestConfig;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Model {
    pub values: BTreeMap<Vec<u8>, Vec<u8>>,
    pub buckets: BTreeMap<Vec<u8>, Model>,
    pub sequence: u64,
}

impl Model {
    pub fn at(&mut self, path: &[Vec<u8>]) -> Option<&mut Model> {
        path.iter().try_fold(self, |model, name| model.buckets.get_mut(name))
    }

    /// Reads the whole database and checks that cursors, scans and all kinds of lookup agree.
    pub fn read(tx: &ReadTx) -> Result<Model, Error> {
        Model::read_bucket(tx, tx.root())
    }

    fn read_bucket(tx: &ReadTx, bucket: Bucket<'_>) -> Result<Model, Error> {
        let mut model = Model { sequence: bucket.sequence(), ..Model::default() };
        let mut cursor = bucket.cursor();
        let mut near = [0; 2];
        let mut keys = Vec::new();
        let mut entry = cursor.first()?;
        while let Some(found) = entry {
            keys.push(found.key().to_vec());
            if found.is_bucket() {
                let inner = Model::read_bucket(tx, tx.bucket_at(found.bucket()?))?;
                model.buckets.insert(found.key().to_vec(), inner);
                assert_eq!(bucket.get(found.key())?, None);
            } else {
                model.values.insert(found.key().to_vec(), found.value().to_vec());
                assert_eq!(bucket.get(found.key())?, Some(found.value()));
                assert_eq!(bucket.find_near(found.key(), &mut near)?, Some(found.value_ref()));
                assert_eq!(tx.bytes(found.value_ref()), found.value());
            }
            entry = cursor.next()?;
        }
        let mut entry = cursor.last()?;
        for key in keys.iter().rev() {
            assert_eq!(entry.map(|entry| entry.key()), Some(key.as_slice()));
            entry = cursor.prev()?;
        }
        assert!(entry.is_none());
        for pair in keys.windows(2).step_by(7) {
            let mut between = pair[0].clone();
            between.push(0);
            let found = cursor.seek(&between)?.map(|entry| entry.key().to_vec());
            assert!(found.as_ref() == Some(&between) || found.as_ref() == Some(&pair[1]));
            assert!(model.values.contains_key(&between) || bucket.find_near(&between, &mut near)?.is_none());
        }
        check_sorted_lookups(bucket, &keys)?;
        assert_scans(bucket, b"", &keys)?;
        if let [middle, rest @ ..] = &keys[keys.len() / 2..] {
            assert_scans(bucket, middle, &keys[keys.len() / 2..])?;
            assert_scans(bucket, &[middle, &[0][..]].concat(), rest)?;
        }
        Ok(model)
    }
}

/// Looks up dense and sparse selections of present, repeated and absent keys.
fn check_sorted_lookups(bucket: Bucket<'_>, keys: &[Vec<u8>]) -> Result<(), Error> {
    let around = keys.iter().flat_map(|key| [key.clone(), key.clone(), [key, &b"\0"[..]].concat()]);
    let candidates: Vec<_> = std::iter::once(Vec::new()).chain(around).collect();
    for step in [1, 50] {
        let wanted: Vec<_> = candidates.iter().step_by(step).collect();
        let one_by_one = wanted.iter().map(|key| bucket.find(key)).collect::<Result<Vec<_>, _>>()?;
        assert_eq!(bucket.find_sorted(&wanted)?, one_by_one);
    }
    Ok(())
}

/// Checks that the walks in key order and in file order find exactly `keys`.
fn assert_scans(bucket: Bucket<'_>, from: &[u8], keys: &[Vec<u8>]) -> Result<(), Error> {
    let mut scan = bucket.scan(from)?;
    for key in keys {
        assert_eq!(scan.next_entry()?.unwrap().key(), key);
    }
    assert!(scan.next_entry()?.is_none());
    let (leaves, mut found) = (bucket.leaves(from)?, Vec::new());
    leaves.scan(0..leaves.count(), |rank, entry| {
        found.push((rank, entry));
        ControlFlow::Continue(())
    })?;
    assert!(found.is_sorted_by_key(|(_, entry)| entry.key_ref().offset));
    found.sort_by_key(|(rank, _)| *rank);
    assert!(found.iter().map(|(_, entry)| entry.key()).eq(keys));
    Ok(())
}

pub fn options(page_size: u32) -> Options {
    Options { page_size, reserve_bytes: 64 << 20, layout: Layout::Nested, ..Options::default() }
}

pub fn file(disk: &MemDisk) -> Arc<dyn File> {
    disk.open(Path::new("db"), OpenMode::Create).unwrap()
}

pub fn open(disk: &MemDisk, options: &Options) -> Result<Db, Error> {
    Db::open(file(disk), *options)
}

/// Opens the bucket at `path`, which must exist.
pub fn bucket_at(tx: &mut WriteTx, path: &[Vec<u8>]) -> BucketId {
    path.iter().fold(BucketId::ROOT, |parent, name| tx.bucket_in(parent, name).unwrap().unwrap())
}

#[track_caller]
pub fn assert_clean(db: &Db) {
    let findings = db.check().unwrap();
    assert!(findings.is_empty(), "{findings:#?}");
    let findings = bolt::check(&db.begin_read());
    assert!(findings.is_empty(), "{findings:#?}");
}

/// Configures `usual` cases, unless `PROPTEST_CASES` overrides the number.
pub fn cases(usual: u32) -> ProptestConfig {
    let asked = ProptestConfig::default();
    let unasked = ProptestConfig::with_cases(256).cases == asked.cases;
    ProptestConfig { cases: if unasked { usual } else { asked.cases }, failure_persistence: None, ..asked }
}
