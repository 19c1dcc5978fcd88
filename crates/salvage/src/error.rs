//! Why a directory cannot be salvaged.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use golang::number::human_bytes;
use golang::system_error;

pub(crate) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug)]
pub enum Error {
    Io {
        action: &'static str,
        path: PathBuf,
        error: io::Error,
    },
    Database(bolt::Error),
    Wal(wal::Error),
    /// Another process has locked this file.
    InUse(PathBuf),
    /// Neither a database file nor a log holds anything.
    NoData {
        data_dir: PathBuf,
    },
    /// This database file holds no usable state, and the log no entry.
    NoState(PathBuf),
    /// The database file has this storage version, which is newer than this release.
    NewerRelease(String),
    /// The backup cannot be used, for this reason.
    Backup {
        path: PathBuf,
        reason: String,
    },
    /// Authentication is or may be on, and no source gives a state that keeps it on with its users and roles.
    AuthLost,
    /// The cluster has these other voters. The list is empty if the list of members is lost.
    OtherVoters(Vec<String>),
    /// The log is lost, so only a name can tell which of these members the directory belongs to.
    UnknownMember(Vec<String>),
    NoRoom {
        path: PathBuf,
        needed_bytes: u64,
        free_bytes: u64,
    },
    /// The intact records of the database cannot be loaded, for this reason.
    Unloadable(String),
    /// A record read differently the second time.
    Unstable,
    /// The revision cannot be raised any further.
    RevisionTooLarge(u64),
}

impl Error {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        let path = path.to_owned();
        move |error| match error.kind() {
            io::ErrorKind::WouldBlock => Error::InUse(path),
            _ => Error::Io { action, path, error },
        }
    }
}

impl From<bolt::Error> for Error {
    fn from(error: bolt::Error) -> Error {
        Error::Database(error)
    }
}

impl From<wal::Error> for Error {
    fn from(error: wal::Error) -> Error {
        Error::Wal(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Io { action, path, error } => f.write_str(&system_error::on_path(action, path, error)),
            Error::Database(error) => error.fmt(f),
            Error::Wal(error) => error.fmt(f),
            Error::InUse(path) => write!(f, "{} is in use by another process", path.display()),
            Error::NoData { data_dir } => {
                write!(f, "{} has no database file and no log with readable data", data_dir.display())
            }
            Error::NoState(path) => {
                write!(f, "{} has no usable state, and there is no log with readable data", path.display())
            }
            Error::NewerRelease(version) => {
                write!(f, "the database file has storage version {version}, which this release cannot read")
            }
            Error::Backup { path, reason } => write!(f, "cannot use the backup {}: {reason}", path.display()),
            Error::AuthLost => {
                f.write_str("users, roles or the enabling of authentication are lost, so a recovery could turn authentication off or change it")
            }
            Error::OtherVoters(names) if names.is_empty() => {
                f.write_str("the list of members is lost, so this member may have had other voters")
            }
            Error::OtherVoters(names) => write!(f, "this member has other voters: {}", names.join(", ")),
            Error::UnknownMember(names) => write!(
                f,
                "the log is lost, so it is unknown which member this is; the database file lists: {}",
                names.join(", ")
            ),
            Error::NoRoom { path, needed_bytes, free_bytes } => write!(
                f,
                "the new files need {} in {}, but only {} are free",
                human_bytes(*needed_bytes),
                path.display(),
                human_bytes(*free_bytes)
            ),
            Error::Unloadable(reason) => write!(f, "cannot load the intact records: {reason}"),
            Error::Unstable => f.write_str("the database file changed while it was read"),
            Error::RevisionTooLarge(revision) => write!(f, "revision {revision} is too large to be raised"),
        }
    }
}

impl std::error::Error for Error {}
