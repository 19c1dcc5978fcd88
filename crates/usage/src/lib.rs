//! Counts the store's contents by kind or prefix, namespace, key, writer and client.
//!
//! A write only offers its client to a sample. The key index holds the size of each record and the newest revision of each
//! subtree, so the [`Tracker`] finds the writes since its last turn there. It walks the whole index only in a
//! recount. It reads values only for small samples. `docs/usage.md` describes the metrics by kind.
//!
//! | by | objects and bytes | writes and growth |
//! |---|---|---|
//! | kind, prefix, namespace, part | exact | exact while the name is among the 4,096 that a table tracks |
//! | key, of at most 1 KiB | exact | exact once a sample of 200 written keys per turn has picked the key, or it is among the 200 largest |
//! | writer | estimated from 1,024 records, picked by size and read in 16 turns | estimated from 16 puts per turn |
//! | client | not known | estimated from 256 requests per turn |
//!
//! The writer is the manager of the newest entry in `metadata.managedFields`, whose times have whole seconds.
//! Deletes, encrypted objects and objects without that field count as `other`.
//!
//! The crate is a core: no IO, threads, clocks, randomness or unordered maps.

mod census;
mod clients;
mod counts;
mod details;
mod frequent;
mod groups;
mod hot_keys;
mod large_keys;
mod object;
mod place;
mod report;
mod sample;
mod tracker;
mod walk;
mod writers;

pub use clients::ClientWrites;
pub use place::Place;
pub use report::{Figures, Ranking, Report};
pub use tracker::{Tracker, count_once};
pub use walk::Pause;
