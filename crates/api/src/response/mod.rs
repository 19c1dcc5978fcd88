//! Builds and delivers the responses that carry keys and values.

pub(crate) mod delivery;
pub(crate) mod draft;
pub(crate) mod list;
pub(crate) mod lookup_pool;
mod pacing;
mod segments;
pub(crate) mod wire;
