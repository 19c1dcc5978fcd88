//! The data and queues that stages, requests and tasks share. [`shared::Shared`] holds them for one member.

pub mod allowance;
pub mod answers;
pub mod clock;
pub mod conditions;
pub mod environment;
pub mod failure;
pub mod image;
pub mod inlet;
pub mod inputs;
pub mod lessor;
pub mod metrics;
pub mod passwords;
pub mod process_metrics;
pub mod progress;
pub mod quota;
pub mod read_waiters;
pub mod request_id;
pub mod shared;
pub mod size;
pub mod slow_syncs;
pub mod space;
pub mod streak;
pub mod tokens;
pub mod usage;
pub mod version;
pub mod waiters;
