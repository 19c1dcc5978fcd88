//! Why a call failed.

use std::path::Path;
use std::{fmt, io};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The blob does not exist. A missing bucket is [`ErrorKind::Failed`].
    NotFound,
    /// The caller's [`crate::Progress`] ended the call.
    Stopped,
    Failed,
}

/// Displays as the request and its answer, on one line and without secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    pub kind: ErrorKind,
    pub text: String,
}

impl Error {
    pub(crate) fn of_file(action: &str, path: &Path, error: &io::Error) -> Error {
        let kind =
            if error.kind() == io::ErrorKind::NotFound { ErrorKind::NotFound } else { ErrorKind::Failed };
        Error { kind, text: format!("{action} {}: {error}", path.display()) }
    }

    pub(crate) fn stopped() -> Error {
        Error { kind: ErrorKind::Stopped, text: "the upload was stopped".to_owned() }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Error {}
