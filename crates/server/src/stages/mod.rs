//! The pipeline. Each stage owns its data, and has one thread and an input queue.
//!
//! | stage | owns | sends |
//! |---|---|---|
//! | [`self::raft`] | the raft core | new entries to log, committed entries to apply |
//! | [`log`] | the write-ahead log | completed writes back to raft |
//! | [`self::apply`] | keys, leases, alarms, members, users | results to callers, events to watchers, batches to backend |
//! | [`backend`] | the database file | completed checkpoints to log |
//! | [`watch_history`] | no data | old events to slow watchers |
//!
//! The messages are in `state/inputs.rs`. A sender may run an idle stage itself: see `state/inlet.rs`.

pub mod apply;
pub mod backend;
mod commit_notices;
pub mod log;
mod log_load;
pub mod raft;
pub mod watch_history;
