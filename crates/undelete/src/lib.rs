//! The commands `archive history` and `archive get`: past versions of one key, or of all objects in a namespace.
//!
//! A [`Question`] is read from the command line, and answered from a [`Source`]. The source for a database file is
//! here, that for the archive in `etcdutl`, and that for a live store in `etcdctl`.

mod deletion;
pub mod flags;
mod get;
mod history;
mod question;
mod source;
#[cfg(test)]
mod tests;

pub use question::{Answer, Question, Scope};
pub use source::{Change, Effect, Source, Stretch, compacted};
