//! The space policy of `--maintenance=auto`. `docs/maintenance.md` shows its table of cases.
//!
//! [`Level`] and [`Room`] say how full the store and the disks are, and so which writes pass. [`Policy`] turns
//! observations into the actions that win space back. It does no IO, and revisions and member ids are plain numbers.

mod compaction;
mod defrag;
mod level;
mod pace;
mod policy;
mod room;

pub use compaction::{Retention, Sample};
pub use defrag::Activity;
pub use level::{Level, Tombstones, stored_bytes};
pub use pace::pause_after;
pub use policy::{Action, Observation, Policy};
pub use room::{Admission, Room, Store};
