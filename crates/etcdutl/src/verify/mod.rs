//! Checks the files of a stopped member, or a snapshot, and lists all damage. Never modifies a file.

mod database;
mod log;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::{fmt, io};

use disk::Disk;
use golang::system_error;
use membership::{ClusterId, MemberId};
use raft::{Index, Term};
use storage::repair_marker::Marker;
use storage::snapshot::{self, Checksum, Leaks};

use crate::progress::Progress;
use database::Contents;

/// The result of a check. A value is `None` if the files do not hold it, or only in a damaged place.
#[derive(Debug, Default)]
pub struct Report {
    pub member_id: Option<MemberId>,
    pub cluster_id: Option<ClusterId>,
    pub term: Option<Term>,
    pub last_index: Option<Index>,
    pub commit_index: Option<Index>,
    pub applied_index: Option<Index>,
    /// The revision of the database file. Entries after `applied_index` may raise it.
    pub revision: Option<u64>,
    /// The number of voters in the cluster.
    pub voters: Option<usize>,
    /// The number of values that no checksum of a page covers.
    pub unchecked_values: u64,
    /// Whether a repair from the other members is unfinished.
    pub is_repairing: bool,
    /// Whether that repair still waits for the other members, so that the member's own data is in place.
    pub is_waiting_with_data: bool,
    /// Whether the log's directory holds no segment.
    pub lacks_log: bool,
    /// Each text names a file and a place, but no key.
    pub damage: Vec<String>,
    /// Findings that are no damage.
    pub notes: Vec<String>,
}

/// Why the files could not be checked.
#[derive(Debug)]
pub enum VerifyError {
    NoMember(PathBuf),
    Locked(PathBuf),
    File { path: PathBuf, error: io::Error },
    Database { path: PathBuf, error: bolt::Error },
    Log(wal::Error),
}

impl fmt::Display for VerifyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            VerifyError::NoMember(dir) => {
                write!(
                    f,
                    "{} holds neither member/snap/db nor a write-ahead log; check --data-dir",
                    dir.display()
                )
            }
            VerifyError::Locked(path) => write!(
                f,
                "{} is held by another process, perhaps a running etcd. Stop the member first, or run etcdctl \
                 endpoint status to see what its own scrubber has found",
                path.display()
            ),
            VerifyError::File { path, error } => f.write_str(&system_error::on_path("open", path, error)),
            VerifyError::Database { path, error } => write!(f, "{}: {error}", path.display()),
            VerifyError::Log(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for VerifyError {}

/// Checks the database file and the log of a stopped member, and whether they fit together.
pub fn data_dir(disk: &dyn Disk, dir: &Path, wal_dir: &Path) -> Result<Report, VerifyError> {
    let mut report = Report::default();
    let db_path = dir.join("member").join("snap").join("db");
    // The file's lock keeps a member from starting until the log has been checked too.
    let opened = match database::open(disk, &db_path) {
        Err(VerifyError::File { error, .. }) if error.kind() == io::ErrorKind::NotFound => None,
        opened => Some(opened?),
    };
    let contents = opened.as_ref().map(|(_, raw)| database::check(raw, &db_path, &mut report));
    let intact = contents.filter(|_| report.damage.is_empty());
    report.is_repairing = disk.exists(&wal_dir.join(wal::REPAIR_MARKER)).unwrap_or(false);
    log::check(disk, wal_dir, intact.as_ref(), &db_path, &mut report)?;
    if report.is_repairing {
        report.is_waiting_with_data =
            matches!(Marker::read(disk, wal_dir), Ok(Some(marker)) if marker.has_data_in_place());
        return Ok(report);
    }
    if report.lacks_log && opened.is_none() {
        return Err(VerifyError::NoMember(dir.to_path_buf()));
    }
    if report.lacks_log {
        report.damage.push(format!("{} holds no write-ahead log", wal_dir.display()));
    }
    if opened.is_none() {
        report.damage.push(format!("{} is missing", db_path.display()));
    }
    Ok(report)
}

/// Checks a snapshot, or a copy of a database file.
pub fn snapshot(disk: &dyn Disk, path: &Path) -> Result<Report, VerifyError> {
    let mut report = Report::default();
    let (file, raw) = database::open(disk, path)?;
    let shown = path.display();
    let checksum = {
        let progress = Progress::of("checking the snapshot's checksum", raw.size_bytes());
        let note_progress = |_: &[u8], offset| {
            progress.set(offset);
            Ok(())
        };
        snapshot::read_database(|buf, offset| file.read_at(buf, offset), note_progress)
    };
    let Contents { has_keys, .. } = database::check(&raw, path, &mut report);
    if let Some(commit) = raw.commits().first().filter(|_| report.damage.is_empty()) {
        // A restore also checks the list of free pages, which a start would rebuild.
        let options = bolt::Options { layout: bolt::Layout::Flat, ..bolt::Options::default() };
        let db = raw
            .open_db(commit, options)
            .map_err(|error| VerifyError::Database { path: path.into(), error })?;
        let _progress = Progress::of("checking the list of free pages", 0);
        let findings = snapshot::verify_pages(&db.begin_read(), Leaks::Tolerated).err().unwrap_or_default();
        report.damage.extend(findings.iter().map(|finding| format!("{shown}: {finding}")));
        report.damage.extend((!has_keys).then(|| format!("{shown} is a database without etcd's buckets")));
    }
    match checksum {
        Ok(Checksum::Matches) => {}
        Ok(Checksum::Differs { .. }) => report.damage.push(format!("{shown} does not match its SHA-256")),
        Ok(Checksum::Missing) if snapshot::trailing_bytes(raw.size_bytes()) == 0 => {
            report.notes.push(format!(
                "{shown} has no SHA-256, like a copy of member/snap/db. A restore needs --skip-hash-check"
            ))
        }
        Ok(Checksum::Missing) => {
            report.damage.push(format!("{shown} ends neither with a page nor with a SHA-256"))
        }
        Err(error) => report.damage.push(format!("{shown} cannot be read: {}", system_error::reason(&error))),
    }
    Ok(report)
}
