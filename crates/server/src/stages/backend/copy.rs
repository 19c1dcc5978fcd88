//! Makes a defragmented copy of the database file and updates it while writes continue.
//!
//! During the copy the `key` bucket is append-only, because revisions grow and compactions pause. So the copy
//! lacks only the records that are newer than its last record. The other buckets can change anywhere, but are
//! small and are compared once, at the end.

use std::cmp::Ordering;
use std::ops::ControlFlow;
use std::path::Path;

use bolt::{BucketId, Cursor, Db, Entry, Options, ReadTx, WriteTx};
use disk::{Disk, OpenMode};
use storage::Bucket;

use super::defrag::io_error;

/// The most bytes of keys and values per transaction on the copy. Bounds the transaction's memory use and the
/// size of each sync.
const SLICE_BYTES: usize = 1 << 20;

/// Called between slices. It may sleep, or return `Break` to cancel the copy.
pub type AfterSlice<'a> = &'a mut dyn FnMut() -> ControlFlow<()>;

/// Writes the live pages of `tx` to a new file, complete and durable.
pub fn copy_to(disk: &dyn Disk, tx: &ReadTx, path: &Path, after_slice: AfterSlice<'_>) -> bolt::Result<()> {
    if disk.exists(path).unwrap_or(false) {
        disk.remove_file(path).map_err(|error| io_error("remove an older copy", error))?;
    }
    let file = disk.open(path, OpenMode::CreateNew).map_err(|error| io_error("make the copy", error))?;
    bolt::copy::compact_into(tx, file.as_ref(), &mut |_| after_slice()).map(|_| ())
}

/// A copy that may lack recent writes. After a crash the next start deletes it.
pub struct Copy {
    db: Db,
    /// Key of the copy's newest record; `None` if the copy has no records.
    newest: Option<Vec<u8>>,
}

impl Copy {
    /// Copies the contents of `tx` to `path`.
    pub fn make(
        disk: &dyn Disk,
        tx: &ReadTx,
        path: &Path,
        options: Options,
        after_slice: AfterSlice<'_>,
    ) -> bolt::Result<Copy> {
        copy_to(disk, tx, path, after_slice)?;
        let file = disk.open(path, OpenMode::ReadWrite).map_err(|error| io_error("open the copy", error))?;
        let db = Db::open(file, options)?;
        let newest = match tx.bucket(Bucket::Key.name())? {
            Some(records) => records.cursor().last()?.map(|record| record.key().to_vec()),
            None => None,
        };
        Ok(Copy { db, newest })
    }

    /// Appends the records of `tx` that are newer than the copy. Returns their size in bytes.
    pub fn add_records(&mut self, tx: &ReadTx, after_slice: AfterSlice<'_>) -> bolt::Result<u64> {
        let Some(records) = tx.bucket(Bucket::Key.name())? else { return Ok(0) };
        let mut cursor = records.cursor();
        let mut next = match &self.newest {
            None => cursor.first()?,
            Some(newest) => match cursor.seek(newest)? {
                Some(record) if record.key() == &newest[..] => cursor.next()?,
                other => other,
            },
        };
        let mut writer = SliceWriter::new(&self.db, Bucket::Key.name());
        let mut newest = None;
        while let Some(record) = next {
            writer.put(record.key(), record.value(), after_slice)?;
            cursor.recheck()?;
            newest = Some(record.key());
            next = cursor.next()?;
        }
        let bytes = writer.finish()?;
        if let Some(newest) = newest {
            self.newest = Some(newest.to_vec());
        }
        Ok(bytes)
    }

    /// Brings all buckets up to date with `tx`. The result can replace the database file.
    pub fn complete(mut self, tx: &ReadTx) -> bolt::Result<Db> {
        let after_slice: AfterSlice<'_> = &mut || ControlFlow::Continue(());
        self.add_records(tx, after_slice)?;
        let before = self.db.begin_read();
        let mut buckets = tx.root().cursor();
        let mut bucket = buckets.first()?;
        while let Some(entry) = bucket {
            let name = entry.key();
            if name != Bucket::Key.name() {
                let mut writer = SliceWriter::new(&self.db, name);
                let mut here = before.bucket(name)?.map(|bucket| bucket.cursor());
                let mut there = tx.bucket_at(entry.bucket()?).cursor();
                carry_over(&mut there, here.as_mut(), &mut writer, after_slice)?;
                writer.finish()?;
            }
            bucket = buckets.next()?;
        }
        drop(before);
        storage::seal(&self.db)?;
        if self.db.stats().commits > 0 {
            // The earlier commits may hold records beyond their applied index.
            self.db.forget_previous_commit()?;
        }
        Ok(self.db)
    }
}

/// Writes the puts and deletes that make `here` equal to `there`.
fn carry_over(
    there: &mut Cursor<'_>,
    here: Option<&mut Cursor<'_>>,
    writer: &mut SliceWriter<'_>,
    after_slice: AfterSlice<'_>,
) -> bolt::Result<()> {
    let mut wanted = there.first()?;
    let (mut here, mut present) = match here {
        Some(cursor) => {
            let first = cursor.first()?;
            (Some(cursor), first)
        }
        None => (None, None),
    };
    loop {
        let order = match (&wanted, &present) {
            (None, None) => return Ok(()),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(wanted), Some(present)) => wanted.key().cmp(present.key()),
        };
        if let Some(pair) = wanted.filter(|_| order.is_le()) {
            if present.filter(|_| order.is_eq()).map(|pair| pair.value()) != Some(pair.value()) {
                writer.put(pair.key(), pair.value(), after_slice)?;
                there.recheck()?;
            }
            wanted = there.next()?;
        }
        if let Some(pair) = present.filter(|_| order.is_ge()) {
            if order.is_gt() {
                writer.delete(pair.key(), after_slice)?;
            }
            present = advance(here.as_deref_mut())?;
        }
    }
}

fn advance<'tx>(cursor: Option<&mut Cursor<'tx>>) -> bolt::Result<Option<Entry<'tx>>> {
    cursor.map_or(Ok(None), Cursor::next)
}

/// Writes changes to one bucket of the copy, and commits them after every [`SLICE_BYTES`].
struct SliceWriter<'a> {
    db: &'a Db,
    bucket: &'a [u8],
    slice: Option<(WriteTx, BucketId)>,
    slice_bytes: usize,
    bytes: u64,
}

impl<'a> SliceWriter<'a> {
    fn new(db: &'a Db, bucket: &'a [u8]) -> SliceWriter<'a> {
        SliceWriter { db, bucket, slice: None, slice_bytes: 0, bytes: 0 }
    }

    fn put(&mut self, key: &[u8], value: &[u8], after_slice: AfterSlice<'_>) -> bolt::Result<()> {
        let (tx, bucket) = self.slice()?;
        tx.put(*bucket, key, value)?;
        self.count(key.len() + value.len(), after_slice)
    }

    fn delete(&mut self, key: &[u8], after_slice: AfterSlice<'_>) -> bolt::Result<()> {
        let (tx, bucket) = self.slice()?;
        tx.delete(*bucket, key)?;
        self.count(key.len(), after_slice)
    }

    fn slice(&mut self) -> bolt::Result<&mut (WriteTx, BucketId)> {
        let slice = match self.slice.take() {
            Some(slice) => slice,
            None => {
                let mut tx = self.db.begin_write()?;
                let bucket = tx.create_bucket_if_missing(self.bucket)?;
                if self.bucket == Bucket::Key.name() {
                    tx.set_fill_percent(bucket, bolt::FILL_PERCENT_APPEND)?;
                }
                (tx, bucket)
            }
        };
        Ok(self.slice.insert(slice))
    }

    fn count(&mut self, bytes: usize, after_slice: AfterSlice<'_>) -> bolt::Result<()> {
        self.bytes += bytes as u64;
        self.slice_bytes += bytes;
        if self.slice_bytes < SLICE_BYTES {
            return Ok(());
        }
        self.commit()?;
        after_slice().continue_value().ok_or(bolt::Error::Stopped)
    }

    fn commit(&mut self) -> bolt::Result<()> {
        self.slice_bytes = 0;
        match self.slice.take() {
            Some((tx, _)) => tx.commit(),
            None => Ok(()),
        }
    }

    /// Commits the last slice. Returns the total bytes of keys and values written.
    fn finish(mut self) -> bolt::Result<u64> {
        self.commit()?;
        Ok(self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use disk::MemDisk;

    use super::super::options;
    use super::*;
    use crate::config::Config;
    use storage::{Buckets, Write, make_buckets, pairs};

    /// A seeded pseudo-random generator.
    struct Choices(u64);

    impl Choices {
        fn below(&mut self, bound: u64) -> u64 {
            self.0 ^= self.0 << 13;
            self.0 ^= self.0 >> 7;
            self.0 ^= self.0 << 17;
            self.0 % bound
        }
    }

    /// Imitates a fold: appends records and changes the other buckets at random.
    fn fold(db: &Db, choices: &mut Choices, revision: &mut u64) {
        let mut tx = db.begin_write().unwrap();
        let buckets = Buckets::open(&mut tx).unwrap();
        for _ in 0..choices.below(20) {
            *revision += 1 + choices.below(2);
            let value = vec![7; choices.below(60_000) as usize];
            tx.put(buckets.id(Bucket::Key), &revision.to_be_bytes(), &value).unwrap();
        }
        for bucket in [Bucket::Lease, Bucket::Meta, Bucket::Members] {
            for _ in 0..choices.below(40) {
                let key = choices.below(30).to_be_bytes().to_vec().into();
                let value = (choices.below(3) > 0).then(|| vec![8; choices.below(300) as usize].into());
                buckets.apply(&mut tx, &Write { bucket, key, value }).unwrap();
            }
        }
        tx.commit().unwrap();
    }

    #[test]
    fn a_completed_copy_equals_the_original() {
        let config = Config::single("m", "/".into());
        for seed in 1..=40 {
            let mut choices = Choices(seed);
            let disk = MemDisk::new();
            let file = disk.open(Path::new("db"), OpenMode::CreateNew).unwrap();
            let db = Db::open(file, options(&config)).unwrap();
            make_buckets(&db).unwrap();
            let mut revision = 0;
            (0..choices.below(4)).for_each(|_| fold(&db, &mut choices, &mut revision));

            let first = db.begin_read();
            let mut after_slice = || ControlFlow::Continue(());
            let mut copy =
                Copy::make(&disk, &first, Path::new("copy"), options(&config), &mut after_slice).unwrap();
            for _ in 0..choices.below(4) {
                fold(&db, &mut choices, &mut revision);
                copy.add_records(&db.begin_read(), &mut after_slice).unwrap();
            }
            (0..choices.below(3)).for_each(|_| fold(&db, &mut choices, &mut revision));

            let copied = copy.complete(&db.begin_read()).unwrap();
            let (wanted, found) = (db.begin_read(), copied.begin_read());
            for bucket in Bucket::ALL {
                assert_eq!(pairs(&found, bucket).unwrap(), pairs(&wanted, bucket).unwrap(), "{bucket:?}");
            }
            assert!(copied.check().unwrap().is_empty(), "seed {seed}");
        }
    }

    #[test]
    fn a_copy_stops_between_slices() {
        let config = Config::single("m", "/".into());
        let disk = MemDisk::new();
        let file = disk.open(Path::new("db"), OpenMode::CreateNew).unwrap();
        let db = Db::open(file, options(&config)).unwrap();
        make_buckets(&db).unwrap();
        let (mut choices, mut revision) = (Choices(5), 0);
        let mut go_on = || ControlFlow::Continue(());
        let mut copy =
            Copy::make(&disk, &db.begin_read(), Path::new("copy"), options(&config), &mut go_on).unwrap();
        (0..20).for_each(|_| fold(&db, &mut choices, &mut revision));
        let stopped = copy.add_records(&db.begin_read(), &mut || ControlFlow::Break(()));
        assert!(matches!(stopped, Err(bolt::Error::Stopped)));
    }
}
