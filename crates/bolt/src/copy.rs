//! Online copies of the database file, verbatim or compacted.

mod compact;
mod snapshot;

pub use compact::{Progress, compact_into};
pub use snapshot::{Snapshot, snapshot, snapshot_size};
