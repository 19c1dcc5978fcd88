//! The check that a snapshot from a member's API passes before it gets its name.

use std::path::Path;

use bolt::{Db, Layout, Options};
use disk::{Disk, OpenMode, RealDisk};
use mvcc::Revision;
use storage::snapshot::{self, Checksum, VerifyError};

use super::name::Position;

/// Verifies the SHA-256, all pages and all records of a plain snapshot. The error says what is wrong with "it".
pub fn check(path: &Path) -> Result<Position, String> {
    let unreadable = |error| format!("it cannot be read: {error}");
    let file = RealDisk.open(path, OpenMode::ReadOnly).map_err(unreadable)?;
    match snapshot::read_database(|buffer, at| file.read_at(buffer, at), |_, _| Ok(())).map_err(unreadable)? {
        Checksum::Matches => {}
        Checksum::Differs { .. } => return Err("its checksum does not match".to_owned()),
        Checksum::Missing => return Err("it has no checksum, so it is cut off".to_owned()),
    }
    let options = Options { read_only: true, layout: Layout::Flat, ..Options::default() };
    let db = Db::open(file, options).map_err(|error| error.to_string())?;
    let tx = db.begin_read();
    let revision = snapshot::verify(&tx, |_| {}).map_err(|error| match error {
        VerifyError::Database(error) => error.to_string(),
        VerifyError::Damaged(_) => "its pages are damaged".to_owned(),
        VerifyError::NoKeys => "it is not a database of etcd".to_owned(),
        VerifyError::Record(_) => "a record is malformed".to_owned(),
    })?;
    let storage::Applied { index, term } = storage::applied(&tx).map_err(|error| error.to_string())?;
    // A store without any write is at revision 1.
    Ok(Position { index, term, revision: revision.max(Revision::FIRST) })
}
