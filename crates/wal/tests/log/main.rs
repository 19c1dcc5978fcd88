//! Tests of the whole log on the in-memory disk: replay, damage and power cuts.

#![allow(clippy::unwrap_used)] // helpers of tests are not seen as tests

mod check;
mod crash;
mod damage;
mod directory;
mod follow;
mod golden;
mod life;
mod model;
