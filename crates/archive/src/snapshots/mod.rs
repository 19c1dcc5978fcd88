//! Scheduled and on-demand snapshots: their schedule, names, timelines and retention.
//!
//! They lie at the top of a bucket's folder or of a directory. A file gets its name only after it was checked, and
//! the name holds all that retention needs. So there is no index to keep up to date, and no file is read to prune.

mod check;
mod listing;
mod name;
mod schedule;
#[cfg(test)]
mod tests;

pub use check::check;
pub use listing::{Listing, Snapshot};
pub use name::{Position, Series, SnapshotName};
pub use schedule::Schedule;

/// Begins the names of files and directories in which a snapshot is written before it counts. Members remove old ones.
pub const WORK_PREFIX: &str = "kelson-unfinished-";
