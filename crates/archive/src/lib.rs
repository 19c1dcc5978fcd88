//! The files of backups: their names, formats and retention, and the restore from them.
//!
//! The archive has one *timeline* for each life of a cluster. Its files lie below `archive/<timeline>/`:
//!
//! | folder | holds |
//! |---|---|
//! | `bases` | compressed snapshots |
//! | `log/<hour>` | *pieces*: committed log entries, and *stamps* that give them a time |
//! | `marks` | digests of the cluster's state at one index, with which a replay is compared |
//! | `changes` | tables of the keys that each entry changed |
//!
//! Every file is written once. Names hold all that a writer needs, so it can continue an archive that it cannot decrypt.

mod catalog;
pub mod changes;
mod choice;
mod coverage;
mod encoding;
mod entries;
mod error;
mod export;
mod mark;
mod names;
pub mod options;
mod piece;
mod point;
pub mod proof;
#[cfg(test)]
mod reading_tests;
mod restore;
pub mod retention;
mod run;
pub mod snapshots;
pub mod time;

pub use catalog::{Archive, Catalog, Stored};
pub use choice::{ChoiceError, Moment, choose};
pub use coverage::Span;
pub use encoding::{Encoding, Keys};
pub use entries::{Entries, TimedEntry};
pub use error::Error;
pub use export::{Finishing, export};
pub use mark::{Digest, Mark};
pub use names::{BaseName, LastEntry, MarkName, Name, PieceName, Timeline};
pub use piece::{Piece, Stamp};
pub use point::Point;
pub use restore::{Restored, open_snapshot};
pub use run::{Report, Run, Scratch, Step};
