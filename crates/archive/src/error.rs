//! Why a backup could not be written or read.

use std::path::{Path, PathBuf};
use std::{fmt, io};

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

    pub(crate) fn damaged(name: &str, reason: impl ToString) -> Error {
        Error::Damaged { name: name.to_owned(), reason: reason.to_string() }
    }
}

impl From<blobs::Error> for Error {
    fn from(error: blobs::Error) -> Error {
        Error::Blobs(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Blobs(error) => error.fmt(f),
            Error::Io { action, path, source } => write!(f, "{action} {}: {source}", path.display()),
            Error::Damaged { name, reason } => write!(f, "{name} is damaged: {reason}"),
            Error::NoIdentity => f.write_str("encrypted, and no identity here"),
            Error::WrongIdentity { name } => write!(f, "{name} is encrypted for another identity"),
        }
    }
}

impl std::error::Error for Error {}
