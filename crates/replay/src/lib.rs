//! Applies log entries to a database file, without a member.
//!
//! A member would lead, and revoke the leases that expire meanwhile. A [`Replay`] has no clock, so it ends in exactly
//! the state that the cluster had after the same entry. The server and `salvage` share [`tables`] with it.

mod error;
mod file;
mod machine;
pub mod tables;
#[cfg(test)]
mod tests;

pub use error::Error;
pub use file::Replay;
pub use machine::Machine;
