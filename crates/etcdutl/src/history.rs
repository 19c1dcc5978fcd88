//! Loads the key history of a database file, as a member does at its start.

use std::fmt;
use std::sync::Arc;

use bolt::Db;
use mvcc::{SourceError, Store};
use storage::FileSource;

use crate::open::OpenError;

#[derive(Debug)]
pub enum HistoryError {
    Open(OpenError),
    Database(bolt::Error),
    Records(SourceError),
}

impl fmt::Display for HistoryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HistoryError::Open(error) => error.fmt(f),
            HistoryError::Database(error) => error.fmt(f),
            HistoryError::Records(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for HistoryError {}

/// Checks the file's pages, and builds the key index on all cores.
pub fn load(db: &Db) -> Result<Store, HistoryError> {
    let tx = db.begin_read();
    storage::verify_without_keys(&tx).map_err(HistoryError::Database)?;
    let compactions = storage::compactions(&tx).map_err(HistoryError::Database)?;
    let source = Arc::new(FileSource::new(tx).map_err(HistoryError::Database)?);
    let workers = |limit, work: &mvcc::Work<'_>| disk::on_all_cores("index", limit, &|| work(&mut || ()));
    let restored = Store::restore_on(source, compactions, &mut |_, _| {}, &workers);
    Ok(restored.map_err(HistoryError::Records)?.store)
}
