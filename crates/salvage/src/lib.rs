//! Rebuilds a member's state from what is left of its damaged files, without other members.
//!
//! [`correct`] does only what loses nothing, so a starting member calls it by itself. [`plan`] is the first half of
//! `etcdutl recover`. It changes no file, and returns a [`Plan`] whose [`Report`] names what is lost:
//!
//! 1. `log` reads the write-ahead log past its holes.
//! 2. `choice` looks for an intact `image` of the database that the log continues, and `replay` applies the entries.
//! 3. Otherwise `patch` and `reproduce` fill the gaps of a damaged image, from copies and from the log.
//! 4. `losses` names the keys that the remaining gaps concern, and withholds their outdated values.
//! 5. `accounts` rejects a state that would turn authentication off.
//! 6. With an [`Archive`], steps 2 to 5 run again if it can add anything, with its newest state as a further image.
//!
//! [`Plan::carry_out`] then writes new files (`result`, `export`) and puts them in place (`install`).
//!
//! The log is held in memory. Values of the database file stay in its mapping; each record costs 56 bytes
//! in each of up to three images.
//! The crate is a core: it reaches files only through the traits of `disk`.

mod accounts;
mod archived;
mod choice;
mod correct;
mod database;
mod error;
mod export;
mod files;
mod image;
mod install;
mod log;
mod losses;
mod members;
mod patch;
mod plan;
mod replay;
mod report;
mod reproduce;
mod requests;
mod result;
#[cfg(test)]
mod tests;

pub use archived::{Archive, Archived, Clues, Commit};
pub use correct::correct;
pub use error::Error;
pub use files::Paths;
pub use install::{finish_interrupted, is_interrupted};
pub use plan::{Diagnosis, Options, Others, Plan, Progress, plan, plan_with};
pub use report::{Fate, Report};
