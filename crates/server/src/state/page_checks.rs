//! Limits the time for which reads rely on a page's last check.

use bolt::{CheckExpiry, Db};
use parking_lot::Mutex;

/// The database file, and the replaced files that slow responses still read.
#[derive(Default)]
pub struct PageChecks(Mutex<Vec<CheckExpiry>>);

impl PageChecks {
    pub fn add(&self, db: &Db) {
        self.0.lock().push(db.check_expiry());
    }

    /// Makes the next read of each page check it again.
    pub fn expire(&self) {
        self.0.lock().retain(CheckExpiry::expire);
    }
}
