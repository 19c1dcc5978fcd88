//! Checks a snapshot file's integrity and summarises its contents.

use std::collections::HashSet;
use std::fmt;
use std::path::Path;

use bolt::{Finding, ReadTx};
use golang::quote::quote;
use membership::Version;
use mvcc::{Checksum, Revision};
use storage::snapshot::{self, Leaks, MalformedRecord};
use storage::{Bucket, Item, STORAGE_VERSION};

use crate::open::{Access, LockWait, OpenError, open};
use crate::progress::Progress;

/// The values that `etcdutl snapshot status` prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// CRC-32C over all buckets: their names, keys and values.
    pub hash: u32,
    /// The revision of the last record, or 0 if there is none.
    pub revision: Revision,
    /// The number of keys that are not deleted.
    pub total_keys: u64,
    /// The size of the database, excluding the trailing checksum.
    pub total_size_bytes: u64,
    /// The storage version, or `None` for files older than 3.6.
    pub version: Option<Version>,
}

#[derive(Debug)]
pub enum StatusError {
    Open(OpenError),
    Database(bolt::Error),
    Damaged(Vec<Finding>),
    Record(MalformedRecord),
    Version(String),
}

impl fmt::Display for StatusError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StatusError::Open(error) => error.fmt(f),
            StatusError::Database(error) => error.fmt(f),
            StatusError::Damaged(findings) => write_findings(f, findings),
            StatusError::Record(record) => write_malformed(f, record),
            StatusError::Version(text) => {
                write!(f, "{} is not a valid storage version", quote(text.as_bytes()))
            }
        }
    }
}

impl std::error::Error for StatusError {}

impl From<bolt::Error> for StatusError {
    fn from(error: bolt::Error) -> StatusError {
        StatusError::Database(error)
    }
}

/// Limits the output, so that the summary line does not scroll off the screen.
const FINDINGS_SHOWN: usize = 20;

pub fn write_findings(f: &mut fmt::Formatter<'_>, findings: &[Finding]) -> fmt::Result {
    write!(f, "snapshot file integrity check failed. {} errors found.", findings.len())?;
    findings.iter().take(FINDINGS_SHOWN).try_for_each(|finding| write!(f, "\n{finding}"))?;
    if findings.len() > FINDINGS_SHOWN { write!(f, "\n…") } else { Ok(()) }
}

pub fn write_malformed(f: &mut fmt::Formatter<'_>, record: &MalformedRecord) -> fmt::Result {
    f.write_str("error during bucket key iteration, name: \"key\" err: ")?;
    match record {
        MalformedRecord::Key(key) => write!(f, "cannot parse revision key: {}", quote(key)),
        MalformedRecord::Value { key } => write!(f, "cannot unmarshal value, key: {}", quote(key)),
    }
}

/// Checks the file's structure, then hashes and counts its contents. Never modifies the file.
pub fn status(file: &Path, wait: LockWait) -> Result<Status, StatusError> {
    let db = open(file, Access::Read, wait, None).map_err(StatusError::Open)?;
    let tx = db.begin_read();
    {
        let _progress = Progress::of("checking the snapshot file", 0);
        snapshot::verify_pages(&tx, Leaks::Refused).map_err(StatusError::Damaged)?;
    }
    let _progress = Progress::of("hashing the snapshot file", 0);
    let version = match storage::meta(&tx, STORAGE_VERSION)?.map(String::from_utf8_lossy) {
        None => None,
        Some(text) => Some(text.parse().map_err(|_| StatusError::Version(text.into_owned()))?),
    };
    let mut status =
        Status { hash: 0, revision: Revision::ZERO, total_keys: 0, total_size_bytes: tx.size(), version };
    read_all(&tx, &mut status)?;
    Ok(status)
}

fn read_all(tx: &ReadTx, status: &mut Status) -> Result<(), StatusError> {
    let mut checksum = Checksum::default();
    let mut live: HashSet<&[u8]> = HashSet::new();
    storage::for_each_item(tx, |item| {
        match item {
            Item::Bucket { name } => checksum.write(name),
            Item::Pair { bucket, key, value } => {
                checksum.write(key);
                checksum.write(value);
                if bucket == Bucket::Key.name() {
                    let (at, record) = snapshot::decode_record(key, value).map_err(StatusError::Record)?;
                    status.revision = at.revision.main;
                    match at.tombstone {
                        true => live.remove(record.key),
                        false => live.insert(record.key),
                    };
                }
            }
        }
        Ok::<(), StatusError>(())
    })?;
    (status.hash, status.total_keys) = (checksum.sum(), live.len() as u64);
    Ok(())
}
