//! Verifies a snapshot as `etcdctl snapshot save` writes it: a database file, followed by its SHA-256.
//!
//! [`read_database`] finds damage since the snapshot was taken. [`verify`] finds older damage, which the checksum
//! covers like any other bytes. Each tool words the results itself, because scripts match etcd's texts.

use bolt::{Finding, ReadTx};
use mvcc::{Record, RecordKey, Revision};
use sha2::{Digest, Sha256};

use crate::schema::{Bucket, compactions};

/// The size of the SHA-256 that follows a snapshot's last page.
pub const CHECKSUM_BYTES: u64 = 32;
/// Page sizes are multiples of this, so the bytes after the last whole sector are no part of a page.
const SECTOR_BYTES: u64 = 512;
const CHUNK_BYTES: usize = 1 << 20;

/// The result of comparing a snapshot's pages with its checksum.
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Checksum {
    Matches,
    Differs { expected: Vec<u8>, got: Vec<u8> },
    Missing,
}

/// Why the database in a snapshot cannot be restored.
#[derive(Debug)]
pub enum VerifyError {
    Database(bolt::Error),
    Damaged(Vec<Finding>),
    /// The database has no `key` bucket, so it is not etcd's.
    NoKeys,
    Record(MalformedRecord),
}

impl From<bolt::Error> for VerifyError {
    fn from(error: bolt::Error) -> VerifyError {
        VerifyError::Database(error)
    }
}

/// An entry of the `key` bucket whose key or value cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MalformedRecord {
    Key(Vec<u8>),
    Value { key: Vec<u8> },
}

/// Whether a page that is neither in use nor free counts as damage. Such a page only wastes space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leaks {
    Tolerated,
    Refused,
}

/// Returns the number of bytes after the last whole sector of a file.
pub fn trailing_bytes(size_bytes: u64) -> u64 {
    size_bytes % SECTOR_BYTES
}

/// Returns whether a file of this size ends in a checksum. Source: etcd `hasChecksum`.
pub fn has_checksum(size_bytes: u64) -> bool {
    trailing_bytes(size_bytes) == CHECKSUM_BYTES
}

/// Reads a snapshot in one pass, gives all bytes except the checksum to `write`, and compares the checksum.
///
/// Both functions receive the offset in the snapshot. `read` returns the number of bytes read, and 0 at the end.
pub fn read_database<E>(
    mut read: impl FnMut(&mut [u8], u64) -> Result<usize, E>,
    mut write: impl FnMut(&[u8], u64) -> Result<(), E>,
) -> Result<Checksum, E> {
    let mut sha = Sha256::new();
    let mut buffer = vec![0; CHUNK_BYTES];
    // An incomplete sector is held at the start of the buffer, because it may be the checksum.
    let (mut written, mut held) = (0, 0);
    while let count @ 1.. = read(&mut buffer[held..], written + held as u64)? {
        let filled = held + count;
        held = filled % SECTOR_BYTES as usize;
        let sectors = &buffer[..filled - held];
        sha.update(sectors);
        write(sectors, written)?;
        written += sectors.len() as u64;
        buffer.copy_within(filled - held..filled, 0);
    }
    if !has_checksum(written + held as u64) {
        write(&buffer[..held], written)?;
        return Ok(Checksum::Missing);
    }
    let (expected, got) = (buffer[..held].to_vec(), sha.finalize().to_vec());
    Ok(if expected == got { Checksum::Matches } else { Checksum::Differs { expected, got } })
}

/// Checks that a member can start from the database: verifies all pages, and decodes every record for `visit`.
/// Returns the store's revision, which is 0 if nothing was ever written.
pub fn verify(tx: &ReadTx, mut visit: impl FnMut(&Record<'_>)) -> Result<Revision, VerifyError> {
    verify_pages(tx, Leaks::Tolerated).map_err(VerifyError::Damaged)?;
    let keys = tx.bucket(Bucket::Key.name())?.ok_or(VerifyError::NoKeys)?;
    let compactions = compactions(tx)?;
    let mut latest = compactions.scheduled.max(compactions.finished).unwrap_or_default();
    let mut scan = keys.scan(b"")?;
    while let Some(pair) = scan.next_entry()? {
        let (key, record) = decode_record(pair.key(), pair.value()).map_err(VerifyError::Record)?;
        latest = latest.max(key.revision.main);
        visit(&record);
    }
    Ok(latest)
}

/// Checks the structure of all pages. The first step of [`verify`], for a caller that walks the records itself.
pub fn verify_pages(tx: &ReadTx, leaks: Leaks) -> Result<(), Vec<Finding>> {
    let mut findings = bolt::check(tx);
    findings.retain(|finding| leaks == Leaks::Refused || !finding.is_leak());
    if findings.is_empty() { Ok(()) } else { Err(findings) }
}

/// Decodes an entry of the `key` bucket.
pub fn decode_record<'v>(key: &[u8], value: &'v [u8]) -> Result<(RecordKey, Record<'v>), MalformedRecord> {
    let record_key = RecordKey::from_bytes(key).ok_or_else(|| MalformedRecord::Key(key.to_vec()))?;
    let record = Record::parse(value).map_err(|_| MalformedRecord::Value { key: key.to_vec() })?;
    Ok((record_key, record))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads `snapshot` in pieces of at most `piece` bytes. Returns the result and the bytes written.
    fn read(snapshot: &[u8], piece: usize) -> (Checksum, Vec<u8>) {
        let mut database = Vec::new();
        let checksum = read_database::<()>(
            |buffer, at| {
                let rest = &snapshot[at as usize..];
                let count = rest.len().min(piece);
                buffer[..count].copy_from_slice(&rest[..count]);
                Ok(count)
            },
            |bytes, at| {
                assert_eq!(at, database.len() as u64);
                database.extend_from_slice(bytes);
                Ok(())
            },
        );
        (checksum.unwrap(), database)
    }

    #[test]
    fn the_checksum_is_split_off_wherever_the_reads_end() {
        let pages: Vec<u8> = (0..2048).map(|at| (at % 251) as u8).collect();
        let whole = [&pages[..], &Sha256::digest(&pages)[..]].concat();
        let mut changed = whole.clone();
        changed[7] ^= 1;
        for piece in [1, 31, 512, 513, 4096] {
            assert_eq!(read(&whole, piece), (Checksum::Matches, pages.clone()));
            assert_eq!(read(&whole[..2079], piece), (Checksum::Missing, whole[..2079].to_vec()));
            assert!(matches!(read(&changed, piece).0, Checksum::Differs { .. }));
        }
    }
}
