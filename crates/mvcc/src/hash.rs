//! Checksums by which members compare their data.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use crate::error::MvccError;
use crate::index::KeyIndex;
use crate::key_range::KeyRange;
use crate::range::ReadAt;
use crate::revision::{RecordKey, Revision, RevisionPair};
use crate::source::SourceError;
use crate::view::View;

/// A running CRC-32C, compatible with Go's `hash/crc32`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Checksum {
    sum: u32,
}

impl Checksum {
    pub fn write(&mut self, bytes: &[u8]) {
        self.sum = crc32c::crc32c_append(self.sum, bytes);
    }

    pub fn sum(self) -> u32 {
        self.sum
    }
}

/// Name of the bucket that holds the records; the checksum starts with it.
pub const KEY_BUCKET: &[u8] = b"key";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
    pub hash: u32,
    /// The revision up to which records were hashed.
    pub revision: Revision,
    pub compact_revision: Option<Revision>,
}

/// Computes the hash for `HashKV`. It is equal on all members that have the same records up to `at` and the
/// same compact revision, whether or not the garbage has been deleted from their files.
///
/// A record at or before the compact revision is hashed only if it is visible at the hashed revision. Compat:
/// if no key exists at that revision, all records are hashed (etcd `storage/mvcc/hash.go`). As in etcd, the
/// hash then depends on how much garbage the file still holds.
pub fn hash_kv(view: &View, at: ReadAt) -> Result<KvHash, MvccError> {
    hash_kv_with(view, at, &mut || ())
}

/// Works like [`hash_kv`], and calls `pause` after each small step.
pub fn hash_kv_with(view: &View, at: ReadAt, pause: &mut dyn FnMut()) -> Result<KvHash, MvccError> {
    let revision = view.reader().resolve(at)?;
    let kept = Kept::at(&view.index, view.compact_revision(), revision, SomeExist::Live, pause);
    Ok(kept.hash(view, pause)?)
}

/// A hash skips old records only if some key exists at its revision. Etcd defines "exists" in two ways.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SomeExist {
    /// Only live keys count. Source: etcd `storage/mvcc/index.go`, `Keep`.
    Live,
    /// Compat: a key deleted at exactly this revision counts too, so every revision has such a key. Source:
    /// `Compact` in the same file.
    LiveOrDeletedThen,
}

/// The hashes of the latest compactions. They serve `HashKV` and peer requests for exactly these revisions,
/// which may be impossible to compute again.
#[derive(Clone, Debug, Default)]
pub struct CompactionHashes {
    /// Ascending by revision.
    hashes: VecDeque<KvHash>,
}

/// Source: etcd `storage/mvcc/hash.go` hashStorageMaxSize.
const COMPACTION_HASHES_MAX: usize = 10;

impl CompactionHashes {
    pub fn insert(&mut self, hash: KvHash) {
        let at = self.hashes.partition_point(|one| one.revision <= hash.revision);
        self.hashes.insert(at, hash);
        if self.hashes.len() > COMPACTION_HASHES_MAX {
            self.hashes.pop_front();
        }
    }

    /// Returns the hashes after `revision`, newest first.
    pub fn newer_than(&self, revision: Revision) -> Vec<KvHash> {
        self.hashes.iter().rev().take_while(|hash| hash.revision > revision).copied().collect()
    }

    pub fn get(&self, revision: Revision) -> Option<KvHash> {
        self.hashes.iter().find(|hash| hash.revision == revision).copied()
    }
}

/// The records that a hash covers, as selected from the index.
pub(crate) struct Kept {
    revision: Revision,
    compact_revision: Option<Revision>,
    /// Whether any key exists at the hashed revision.
    some_exist: bool,
    /// The records visible at the hashed revision that are at or before the compact revision, sorted.
    old: Vec<RevisionPair>,
}

impl Kept {
    /// Calls `pause` for each key.
    pub(crate) fn at(
        index: &KeyIndex,
        compact_revision: Option<Revision>,
        revision: Revision,
        some_exist: SomeExist,
        pause: &mut dyn FnMut(),
    ) -> Kept {
        let mut kept = Kept { revision, compact_revision, some_exist: false, old: Vec::new() };
        index.walk(&KeyRange::all(), &mut |_, entry| {
            pause();
            match entry.at(revision) {
                Some(found) if found.is_tombstone() => {
                    kept.some_exist |= some_exist == SomeExist::LiveOrDeletedThen && found.main() == revision;
                }
                Some(found) => {
                    kept.some_exist = true;
                    if Some(found.main()) <= compact_revision {
                        kept.old.push(found.revision());
                    }
                }
                None => {}
            }
            ControlFlow::Continue(())
        });
        kept.old.sort_unstable();
        kept
    }

    /// Reads the records' bytes from `view`. Calls `pause` for each record.
    pub(crate) fn hash(&self, view: &View, pause: &mut dyn FnMut()) -> Result<KvHash, SourceError> {
        let mut checksum = Checksum::default();
        checksum.write(KEY_BUCKET);
        view.scan_records(RevisionPair::default(), &mut |key, value| {
            if key.revision.main > self.revision {
                return ControlFlow::Break(());
            }
            pause();
            if self.counts(key) {
                checksum.write(&key.to_bytes());
                checksum.write(value);
            }
            ControlFlow::Continue(())
        })?;
        Ok(KvHash { hash: checksum.sum(), revision: self.revision, compact_revision: self.compact_revision })
    }

    fn counts(&self, key: RecordKey) -> bool {
        let main = Some(key.revision.main);
        // Compat: etcd before 3.5.16 deletes a tombstone at the compact revision itself.
        if main == self.compact_revision && key.tombstone {
            return false;
        }
        main > self.compact_revision || !self.some_exist || self.old.binary_search(&key.revision).is_ok()
    }
}

impl View {
    /// Visits all folded and pending records at or after `from`, in revision order.
    pub(crate) fn scan_records(
        &self,
        from: RevisionPair,
        visit: &mut dyn FnMut(RecordKey, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), SourceError> {
        let mut outcome = Ok(ControlFlow::Continue(()));
        self.source.scan(&from.to_bytes(), &mut |key, value| {
            match SourceError::parse_key(key) {
                // Switch to the pending chunks here. The file has at most the same records as they do.
                Ok(key) if self.pending.holds(key.revision) => return ControlFlow::Break(()),
                Ok(key) => outcome = Ok(visit(key, value)),
                Err(error) => outcome = Err(error),
            }
            match outcome {
                Ok(flow) => flow,
                Err(_) => ControlFlow::Break(()),
            }
        })?;
        if outcome?.is_continue() {
            for record in self.pending.records_from(from) {
                if visit(record.key, &record.value).is_break() {
                    break;
                }
            }
        }
        Ok(())
    }
}
