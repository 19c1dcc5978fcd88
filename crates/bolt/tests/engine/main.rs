//! Tests the engine against a reference model, power cuts and damaged files.

#![allow(clippy::unwrap_used)] // clippy does not treat test helpers as tests

mod checksums;
mod concurrent;
mod copies;
mod crash;
mod faults;
mod fixed_in_bbolt;
mod hostile;
mod model;
mod random;
mod read_ahead;
mod salvage;
mod verify;
