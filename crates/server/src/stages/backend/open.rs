//! Opening the database file: at a start, after a defragmentation, and for a received snapshot.

use bolt::{Db, Layout, Options};

use crate::config::Config;

/// Returns the options for opening the database file.
pub fn options(config: &Config) -> Options {
    Options {
        no_sync: config.unsafe_no_fsync,
        lock_memory: config.memory_mlock,
        layout: Layout::Flat,
        sign: true,
        quota_bytes: config.quota().map(i64::cast_unsigned),
        ..Options::default()
    }
}

/// Warns if the address space reserved for mapping the database file is smaller than the quota.
pub fn warn_of_small_mapping(db: &Db, config: &Config) {
    if let Some(quota) = config.quota().filter(|quota| quota.cast_unsigned() > db.reserved_bytes()) {
        tracing::warn!(
            reserved_bytes = db.reserved_bytes(),
            quota_size_bytes = quota,
            "the address space reserved for the database is smaller than the quota, and the member stops if \
             the file outgrows it; raise the limit (ulimit -v) or lower --quota-backend-bytes"
        );
    }
}
