//! Computes, from a database file, the hash that members use to compare their key histories.

use std::fmt;
use std::path::Path;

use mvcc::{Checksum, KEY_BUCKET, MvccError, ReadAt, Revision};

use crate::history::{self, HistoryError};
use crate::open::{Access, LockWait, open};
use crate::progress::Progress;

/// The values that `etcdutl hashkv` prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashKv {
    pub hash: u32,
    /// The last revision included in the hash.
    pub revision: i64,
    /// -1 when the file was never compacted.
    pub compact_revision: i64,
}

#[derive(Debug)]
pub enum HashKvError {
    History(HistoryError),
    Revision(MvccError),
}

impl fmt::Display for HashKvError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HashKvError::History(error) => error.fmt(f),
            HashKvError::Revision(MvccError::Compacted { .. }) => {
                f.write_str("mvcc: required revision has been compacted")
            }
            HashKvError::Revision(MvccError::FutureRevision { .. }) => {
                f.write_str("mvcc: required revision is a future revision")
            }
            HashKvError::Revision(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for HashKvError {}

/// Hashes the records up to `revision`; 0 means the latest. Compat: for a negative revision, etcd hashes no
/// records.
///
/// Opens the file read-only. etcd's tool opens it for writing, which invalidates a snapshot's checksum.
pub fn hash_kv(file: &Path, revision: i64, wait: LockWait) -> Result<HashKv, HashKvError> {
    let db = open(file, Access::Read, wait, None)
        .map_err(|error| HashKvError::History(HistoryError::Open(error)))?;
    let _progress = Progress::of("hashing keys", 0);
    let store = history::load(&db).map_err(HashKvError::History)?;
    let view = store.cell().load();
    let compact_revision = view.compact_revision().map_or(-1, Revision::to_wire);
    if revision < 0 {
        let mut nothing = Checksum::default();
        nothing.write(KEY_BUCKET);
        return Ok(HashKv { hash: nothing.sum(), revision, compact_revision });
    }
    let hash = mvcc::hash_kv(&view, ReadAt::from_wire(revision)).map_err(HashKvError::Revision)?;
    Ok(HashKv { hash: hash.hash, revision: hash.revision.to_wire(), compact_revision })
}
