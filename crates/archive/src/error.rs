//! Why a backup could not be written or read.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use mvcc::Revision;
use raft::Index;

use crate::choice::ChoiceError;
use crate::names::MarkName;
use crate::time;

#[derive(Debug)]
pub enum Error {
    Blobs(blobs::Error),
    /// A local file.
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// A stored file is cut off, changed, or not what its name says.
    Damaged {
        name: String,
        reason: String,
    },
    Choice(ChoiceError),
    /// No piece holds this entry.
    MissingEntry(Index),
    Unappliable {
        index: Index,
        reason: String,
    },
    /// A replay has reached `revision`, and cannot go on because of damage.
    LogEnds {
        revision: Revision,
        cause: Box<Error>,
    },
    /// A replay differs from the mark in these parts of the state.
    Mismatch {
        mark: MarkName,
        parts: Vec<&'static str>,
    },
    NoRoom {
        dir: PathBuf,
        needed_bytes: u64,
        free_bytes: u64,
    },
    /// The caller has ended a [`crate::Run`].
    Stopped,
    NoIdentity,
    WrongIdentity {
        name: String,
    },
}

impl Error {
    pub fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        move |source| Error::Io { action, path: path.to_path_buf(), source }
    }

    /// Converts an error of a reader that decodes the stored file `name`.
    pub fn of_reader(name: &str, error: io::Error) -> Error {
        error.downcast().map_or_else(|error| Error::damaged(name, error), Error::Blobs)
    }

    /// Returns whether a stored file is damaged or missing, so that another attempt would fail, too.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            Error::Damaged { .. }
                | Error::MissingEntry(_)
                | Error::Unappliable { .. }
                | Error::LogEnds { .. }
                | Error::Blobs(blobs::Error { kind: blobs::ErrorKind::NotFound, .. })
        )
    }

    /// Adds to an error of damage the revision that the replay has reached.
    pub(crate) fn after(self, revision: Revision) -> Error {
        if self.is_damage() { Error::LogEnds { revision, cause: Box::new(self) } } else { self }
    }

    pub(crate) fn damaged(name: &str, reason: impl ToString) -> Error {
        Error::Damaged { name: name.to_owned(), reason: reason.to_string() }
    }
}

impl From<blobs::Error> for Error {
    fn from(error: blobs::Error) -> Error {
        Error::Blobs(error)
    }
}

impl From<ChoiceError> for Error {
    fn from(error: ChoiceError) -> Error {
        Error::Choice(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Blobs(error) => error.fmt(f),
            Error::Io { action, path, source } => write!(f, "{action} {}: {source}", path.display()),
            Error::Damaged { name, reason } => write!(f, "{name} is damaged: {reason}"),
            Error::Choice(error) => error.fmt(f),
            Error::MissingEntry(index) => write!(f, "entry {index} is missing"),
            Error::Unappliable { index, reason } => write!(f, "entry {index} cannot be applied: {reason}"),
            Error::LogEnds { revision, cause } => {
                write!(f, "the log breaks off after revision {revision}: {cause}")
            }
            Error::Mismatch { mark, parts } => {
                let (time, parts) = (time::show(mark.time), parts.join(", "));
                write!(
                    f,
                    "the restored state differs from the cluster's at {time} (entry {}): {parts}",
                    mark.index
                )
            }
            Error::NoRoom { dir, needed_bytes, free_bytes } => {
                let (needed, free) = (needed_bytes.div_ceil(1 << 20), free_bytes >> 20);
                write!(f, "the database needs {needed} MiB, and {} has {free} MiB free", dir.display())
            }
            Error::Stopped => f.write_str("stopped"),
            Error::NoIdentity => f.write_str("encrypted, and no identity here"),
            Error::WrongIdentity { name } => write!(f, "{name} is encrypted for another identity"),
        }
    }
}

impl std::error::Error for Error {}
