//! Restore errors. Those that etcd also reports use its texts, because scripts may match them.

use std::fmt;
use std::io;
use std::path::PathBuf;

use bolt::Finding;
use golang::quote::quote;
use golang::system_error;
use membership::InitialClusterError;
use storage::snapshot::{MalformedRecord, VerifyError};

use crate::status::{write_findings, write_malformed};

#[derive(Debug)]
pub enum RestoreError {
    InitialCluster(InitialClusterError),
    DataDirInUse(PathBuf),
    /// The data directory contains the remains of an interrupted restore.
    Unfinished(PathBuf),
    /// An interrupted restore left this directory inside `--wal-dir`.
    UnfinishedLog(PathBuf),
    WalDirExists(PathBuf),
    /// The operation `call` failed on the snapshot file.
    Snapshot {
        call: &'static str,
        path: PathBuf,
        error: io::Error,
    },
    /// The pipe was closed before its first byte.
    EmptyPipe(PathBuf),
    SnapshotShrank(PathBuf),
    HashMissing,
    HashMismatch {
        expected: Vec<u8>,
        got: Vec<u8>,
    },
    Database(bolt::Error),
    Damaged(Vec<Finding>),
    /// The database has no `key` bucket, so it is not etcd's.
    NoKeys,
    Record(MalformedRecord),
    /// The bumped revision would reach or exceed the maximum.
    BumpTooLarge {
        latest: i64,
        amount: u64,
    },
    Wal(wal::Error),
    Io {
        call: &'static str,
        path: PathBuf,
        error: io::Error,
    },
}

impl RestoreError {
    pub(super) fn io(call: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> RestoreError {
        let path = path.into();
        move |error| RestoreError::Io { call, path, error }
    }
}

impl From<bolt::Error> for RestoreError {
    fn from(error: bolt::Error) -> RestoreError {
        RestoreError::Database(error)
    }
}

impl From<VerifyError> for RestoreError {
    fn from(error: VerifyError) -> RestoreError {
        match error {
            VerifyError::Database(error) => RestoreError::Database(error),
            VerifyError::Damaged(findings) => RestoreError::Damaged(findings),
            VerifyError::NoKeys => RestoreError::NoKeys,
            VerifyError::Record(record) => RestoreError::Record(record),
        }
    }
}

impl From<wal::Error> for RestoreError {
    fn from(error: wal::Error) -> RestoreError {
        RestoreError::Wal(error)
    }
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |path: &PathBuf| quote(path.to_string_lossy().as_bytes());
        match self {
            RestoreError::InitialCluster(error) => error.fmt(f),
            RestoreError::DataDirInUse(path) => {
                write!(f, "data-dir {} not empty or could not be read", quoted(path))
            }
            RestoreError::UnfinishedLog(path) => {
                write!(f, "{} was left by an interrupted restore; remove it and try again", quoted(path))
            }
            RestoreError::Unfinished(path) => write!(
                f,
                "data-dir {} not empty: an earlier restore was interrupted; remove it and try again",
                quoted(path)
            ),
            RestoreError::WalDirExists(path) => write!(f, "wal-dir {} exists", quoted(path)),
            RestoreError::Snapshot { call, path, error } | RestoreError::Io { call, path, error } => {
                f.write_str(&system_error::on_path(call, path, error))
            }
            RestoreError::EmptyPipe(path) => {
                write!(f, "{} is empty: the command that writes to the pipe sent no snapshot", path.display())
            }
            RestoreError::SnapshotShrank(path) => {
                write!(f, "{} became shorter while it was read", path.display())
            }
            RestoreError::HashMissing => f.write_str("snapshot missing hash but --skip-hash-check=false"),
            RestoreError::HashMismatch { expected, got } => {
                write!(f, "expected sha256 {}, got {}", bytes(expected), bytes(got))
            }
            RestoreError::Database(error) => write!(f, "snapshot: {error}"),
            RestoreError::Damaged(findings) => write_findings(f, findings),
            RestoreError::NoKeys => f.write_str("snapshot: not an etcd database: it has no key bucket"),
            RestoreError::Record(record) => {
                f.write_str("snapshot: ")?;
                write_malformed(f, record)
            }
            RestoreError::BumpTooLarge { latest, amount } => {
                write!(f, "--bump-revision {amount} is too large: the snapshot is at revision {latest}")
            }
            RestoreError::Wal(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for RestoreError {}

/// Formats bytes as Go prints a slice: `[1 2 3]`.
fn bytes(bytes: &[u8]) -> String {
    let numbers: Vec<String> = bytes.iter().map(u8::to_string).collect();
    format!("[{}]", numbers.join(" "))
}
