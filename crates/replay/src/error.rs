//! Why a replay failed.

use std::fmt;

use membership::Version;
use mvcc::SourceError;
use raft::Index;

use crate::tables::STORAGE_VERSION_MAX;

#[derive(Debug)]
pub enum Error {
    Database(bolt::Error),
    Records(SourceError),
    /// A lease, alarm, member, user or role cannot be decoded.
    Table {
        reason: String,
    },
    /// The file has this storage version, which a newer release wrote.
    TooNew(Version),
    /// The entry is malformed, unknown to this release, or not the next one.
    Entry {
        index: Index,
        reason: String,
    },
}

impl From<bolt::Error> for Error {
    fn from(error: bolt::Error) -> Error {
        Error::Database(error)
    }
}

impl From<SourceError> for Error {
    fn from(error: SourceError) -> Error {
        Error::Records(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Database(error) => error.fmt(f),
            Error::Records(error) => error.fmt(f),
            Error::Table { reason } => f.write_str(reason),
            Error::TooNew(version) => {
                write!(
                    f,
                    "the storage version is {version}, and this release reads up to {STORAGE_VERSION_MAX}"
                )
            }
            Error::Entry { index, reason } => write!(f, "entry {index} cannot be applied: {reason}"),
        }
    }
}

impl std::error::Error for Error {}
