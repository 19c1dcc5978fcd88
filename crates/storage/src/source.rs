//! Gives the store access to the `key` bucket through one read transaction.

use std::iter::StepBy;
use std::ops::Range;

use bolt::{Bucket as BoltBucket, BucketHandle, Checks, Leaves, ReadTx, ValueRef};
use mvcc::{
    FileRef, FindHint, RecordKey, RecordPages, RecordSource, RevisionPair, SourceError, Visit, VisitRanked,
};

use crate::schema::Bucket;

/// How much of a record is prefetched. The processor detects the sequential read of a longer one by itself.
const PREFETCH_BYTES: u32 = 2048;

/// A smaller file is taken to be in the page cache, where reading ahead would only cost system calls.
const READ_AHEAD_FILE_BYTES_MIN: u64 = 512 << 20;

/// Keeps its read transaction open, and with it every page that the transaction sees.
///
/// Lookups rely on recent checks of the pages, so a long-lived owner must expire those: see [`bolt::CheckExpiry`].
/// Scans check every page.
pub struct FileSource {
    tx: ReadTx,
    /// `None` in a file that has no `key` bucket yet.
    keys: Option<BucketHandle>,
    /// The same transaction with [`Checks::Always`]. `None` if `tx` is that one.
    strict: Option<Box<FileSource>>,
}

impl FileSource {
    pub fn new(tx: ReadTx) -> bolt::Result<FileSource> {
        let keys = tx.bucket(Bucket::Key.name())?.map(|bucket| bucket.handle());
        let strict = FileSource { tx: tx.with_checks(Checks::Always), keys, strict: None };
        Ok(FileSource { tx: tx.with_checks(Checks::UnlessRecent), keys, strict: Some(Box::new(strict)) })
    }

    fn strict_bucket(&self) -> Option<BoltBucket<'_>> {
        self.strict.as_deref().unwrap_or(self).bucket()
    }

    fn bucket(&self) -> Option<BoltBucket<'_>> {
        self.keys.map(|keys| self.tx.bucket_at(keys))
    }
}

fn file_ref(value: ValueRef) -> FileRef {
    FileRef { offset: value.offset, len: value.len }
}

fn unreadable(error: bolt::Error) -> SourceError {
    SourceError::Unreadable(error.to_string())
}

impl RecordSource for FileSource {
    fn find(&self, key: &[u8], hint: &mut FindHint) -> Result<Option<FileRef>, SourceError> {
        let Some(bucket) = self.bucket() else { return Ok(None) };
        // A hint is only valid in the transaction that produced it.
        if hint.words[0] != self.tx.txid() {
            hint.words = [self.tx.txid(), 0, 0, 0];
        }
        let [_, leaf, branch, _] = hint.words;
        let mut near = [leaf, branch];
        let found = bucket.find_near(key, &mut near).map_err(unreadable)?;
        [hint.words[1], hint.words[2]] = near;
        Ok(found.map(file_ref))
    }

    fn find_puts(&self, revisions: &[RevisionPair]) -> Result<Vec<Option<FileRef>>, SourceError> {
        let Some(bucket) = self.bucket() else { return Ok(vec![None; revisions.len()]) };
        self.read_ahead(revisions);
        let keys: Vec<_> = revisions.iter().map(|at| at.to_bytes()).collect();
        let found = bucket.find_sorted(&keys).map_err(unreadable)?;
        Ok(found.into_iter().map(|value| value.map(file_ref)).collect())
    }

    fn read_ahead(&self, revisions: &[RevisionPair]) {
        if let Some(bucket) = self.bucket().filter(|_| self.tx.size() >= READ_AHEAD_FILE_BYTES_MIN) {
            let keys: Vec<_> = revisions.iter().map(|at| at.to_bytes()).collect();
            // The lookups report any damage.
            bucket.prefetch(keys.iter().map(|key| &key[..])).ok();
        }
    }

    fn prefetch(&self, at: FileRef) {
        disk::prefetch_cache_lines(self.bytes(FileRef { len: at.len.min(PREFETCH_BYTES), ..at }));
    }

    fn bytes(&self, at: FileRef) -> &[u8] {
        self.tx.bytes(ValueRef { offset: at.offset, len: at.len })
    }

    fn recheck(&self, at: FileRef) -> Result<(), SourceError> {
        let value = ValueRef { offset: at.offset, len: at.len };
        if self.tx.is_recently_checked(value) || self.tx.seal().is_none() {
            return Ok(());
        }
        // A value follows its key. Looking that key up checks the pages on the way to it.
        let key_len = RecordKey::put(RevisionPair::default()).to_bytes().len() as u32;
        let key = self.tx.bytes(ValueRef { offset: at.offset - u64::from(key_len), len: key_len });
        match self.bucket().map(|bucket| bucket.find(key)).transpose().map_err(unreadable)?.flatten() {
            Some(found) if found == value => Ok(()),
            _ => {
                let page = at.offset / u64::from(self.tx.page_size());
                Err(unreadable(bolt::Error::Corrupt {
                    page,
                    what: "a key has changed since it was looked up",
                }))
            }
        }
    }

    fn strict(&self) -> Option<&dyn RecordSource> {
        self.strict.as_deref().map(|strict| strict as &dyn RecordSource)
    }

    fn scan(&self, from: &[u8], visit: &mut Visit<'_>) -> Result<(), SourceError> {
        let Some(bucket) = self.strict_bucket() else { return Ok(()) };
        let mut scan = bucket.scan(from).map_err(unreadable)?;
        while let Some(pair) = scan.next_entry().map_err(unreadable)? {
            if visit(pair.key(), pair.value()).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn pages<'s>(&'s self, from: &'s [u8]) -> Result<Box<dyn RecordPages + 's>, SourceError> {
        let leaves =
            self.strict_bucket().map(|bucket| bucket.leaves(from)).transpose().map_err(unreadable)?;
        Ok(Box::new(FilePages(leaves)))
    }
}

/// The leaves of the `key` bucket, if it exists.
struct FilePages<'tx>(Option<Leaves<'tx>>);

impl RecordPages for FilePages<'_> {
    fn count(&self) -> usize {
        self.0.as_ref().map_or(0, Leaves::count)
    }

    fn id(&self, rank: usize) -> Option<u64> {
        self.0.as_ref().map(|leaves| leaves.page_id(rank))
    }

    fn scan(&self, numbers: StepBy<Range<usize>>, visit: &mut VisitRanked<'_>) -> Result<(), SourceError> {
        let Some(leaves) = &self.0 else { return Ok(()) };
        leaves.scan(numbers, |rank, pair| visit(rank, pair.key(), pair.value())).map_err(unreadable)
    }
}
