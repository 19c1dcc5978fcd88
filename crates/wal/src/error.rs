//! Errors of the write-ahead log.

use std::fmt;
use std::io;
use std::path::PathBuf;

use raft::{EntryId, Index};

#[derive(Debug)]
pub enum Error {
    /// A file operation failed.
    Io { action: &'static str, path: PathBuf, source: io::Error },
    /// The directory for a new log already holds one.
    Exists { dir: PathBuf },
    /// The directory for a new log holds other files. `name` is one of them.
    ForeignFile { dir: PathBuf, name: PathBuf },
    /// The directory holds no segment.
    NotFound { dir: PathBuf },
    /// All segments start after the requested snapshot; the earlier ones were purged.
    NoSegmentFor { index: Index },
    /// A segment between these two is missing.
    SequenceGap { before: PathBuf, after: PathBuf },
    /// Another process has the log open.
    Locked { path: PathBuf },
    /// The segment is damaged at this offset.
    Corrupt { path: PathBuf, offset: u64, damage: Damage },
    /// Segments of two different members or clusters lie in one directory.
    MetadataConflict { path: PathBuf },
    /// The first segment has no complete header. [`crate::probe`] determines whether it may be discarded.
    NoHeader { path: PathBuf },
    /// The log never recorded the snapshot to start from.
    SnapshotNotFound { snapshot: EntryId },
    /// The log recorded a snapshot of that index, but of another term.
    SnapshotMismatch { wanted: EntryId, found: EntryId },
    /// Entries between `last` and `found` are missing.
    IndexGap { last: Index, found: Index },
    /// An earlier write or flush of this log failed; the member must stop and recover.
    Failed,
}

/// The kind of corruption found in a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The length field is invalid.
    Length {
        field: u64,
    },
    /// A record extends past the end of a segment other than the last.
    Truncated,
    /// The record is not valid protobuf.
    Malformed,
    Checksum {
        recorded: u32,
        computed: u32,
    },
    UnknownType(i64),
    /// The checksum matches, but the data does not decode as the record's type.
    Content(&'static str),
    /// The readable records end here, but the log was once synced beyond this point.
    Hole(Evidence),
}

/// The reason why a hole in the log cannot be a torn write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    LaterSegment,
    /// The later records come from more than one write.
    LaterWrites,
    /// A later record of the cluster's only voter commits this entry.
    Committed(Index),
    /// The database file has applied this entry.
    Applied(Index),
    /// The running member has synced later records.
    Synced,
}

impl Error {
    /// Returns whether the volume is full. Unlike other IO errors, this does not suggest a faulty disk.
    pub fn is_storage_full(&self) -> bool {
        matches!(self, Error::Io { source, .. } if disk::is_full(source))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Io { action, path, source } => write!(f, "wal: {action} {}: {source}", path.display()),
            Error::Exists { dir } => write!(f, "wal: {} already holds a log", dir.display()),
            Error::ForeignFile { dir, name } => write!(
                f,
                "wal: {} holds {name:?}, which is not part of a log; move it away, or set --wal-dir to an empty directory",
                dir.display()
            ),
            Error::NotFound { dir } => write!(f, "wal: no segment in {}", dir.display()),
            Error::NoSegmentFor { index } => {
                write!(f, "wal: file not found which matches the snapshot index '{index}'")
            }
            Error::SequenceGap { before, after } => write!(
                f,
                "wal: file sequence numbers do not increase continuously: {} is followed by {}",
                before.display(),
                after.display()
            ),
            Error::Locked { path } => write!(f, "wal: {} is in use by another process", path.display()),
            Error::Corrupt { path, offset, damage } => {
                write!(f, "wal: {} is damaged at byte {offset}: {damage}", path.display())
            }
            Error::MetadataConflict { path } => {
                write!(f, "wal: conflicting metadata found in {}", path.display())
            }
            Error::NoHeader { path } => write!(f, "wal: {} ends before its header does", path.display()),
            Error::SnapshotNotFound { snapshot } => write!(f, "wal: snapshot not found: {snapshot}"),
            Error::SnapshotMismatch { wanted, found } => {
                write!(f, "wal: snapshot mismatch: wanted {wanted}, the log holds {found}")
            }
            Error::IndexGap { last, found } => {
                write!(f, "wal: entry {found} does not follow entry {last}")
            }
            Error::Failed => f.write_str("wal: an earlier write failed, so the log rejects further writes"),
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Damage::Length { field } => write!(f, "impossible length field {field:#018x}"),
            Damage::Truncated => f.write_str("the record extends past the end of the segment"),
            Damage::Malformed => f.write_str("not a record"),
            Damage::Checksum { recorded, computed } => {
                write!(f, "crc mismatch: expected {recorded:x}, computed {computed:x}")
            }
            Damage::UnknownType(kind) => write!(f, "unexpected block type {kind}"),
            Damage::Content(what) => write!(f, "not a valid {what}"),
            Damage::Hole(evidence) => {
                f.write_str("the records end here, but this is no torn write: ")?;
                match evidence {
                    Evidence::LaterSegment => f.write_str("another segment follows"),
                    Evidence::Synced => f.write_str("the member has synced later records"),
                    Evidence::LaterWrites => f.write_str("records of later writes follow"),
                    Evidence::Committed(index) => write!(f, "a later record commits entry {index}"),
                    Evidence::Applied(index) => write!(f, "the database file has applied entry {index}"),
                }
            }
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Error::Io { source, .. } => Some(source),
            _ => None,
        }
    }
}

/// Adds the action and the path to an IO error.
pub(crate) trait Context<T> {
    fn context(self, action: &'static str, path: &std::path::Path) -> Result<T, Error>;
}

impl<T> Context<T> for io::Result<T> {
    fn context(self, action: &'static str, path: &std::path::Path) -> Result<T, Error> {
        self.map_err(|source| Error::Io { action, path: path.to_path_buf(), source })
    }
}
