//! The contents of a member's files: the buckets of the database file, `.snap` files with their v2 store, the
//! first log entries, and the marker of a repair. The server and the offline tools share this crate, and with it one
//! way to replace the database file and one verifier of snapshots.
//!
//! The crate is a core: no waiting, no threads, no clock. It accesses files through the `disk` traits.

mod database_file;
mod first_log;
pub mod repair_marker;
mod schema;
mod snap_file;
pub mod snapshot;
mod source;
pub mod v2_store;

pub use database_file::{
    DEFRAG_COPY_NAME, ReplaceError, purge_received_snapshots, received_snapshot, replace_database,
    verify_received,
};
pub use first_log::first_entries;
pub use schema::{
    Applied, Bucket, Buckets, CONF_STATE, CONSISTENT_INDEX, FINISHED_COMPACT, Item, NOT_HASHED,
    SCHEDULED_COMPACT, STORAGE_VERSION, TERM, Write, applied, compactions, conf_state_json, for_each_item,
    make_buckets, meta, pairs, revision, seal, storage_version, verify_without_keys,
};
pub use snap_file::{SnapFile, purge as purge_snap_files, read_v2_store};
pub use source::FileSource;
