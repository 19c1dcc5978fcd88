//! One member of a cluster. [`Member`] starts and stops it, and [`Server`] takes its requests.
//!
//! The crate has six layers. Each imports only the layers below it, which `cargo xtask tidy` checks.
//!
//! | layer | role |
//! |---|---|
//! | `boot` | reads the data directory and assembles the member |
//! | `tasks` | work beside requests: lease expiry, automatic compaction, the scrubber, corruption checks, versions, usage |
//! | `requests` | the methods of [`Server`] |
//! | `stages` | the pipeline: raft, log, apply, backend, watch history |
//! | `state` | the data and queues that the layers above share |
//! | `background` | low-priority threads, and how they are paused and stopped |

mod background;
mod boot;
mod config;
mod error;
mod network;
mod requests;
mod stages;
mod state;
mod tasks;

pub use background::{low_priority, offload};
pub use boot::BootError;
pub use boot::member::{Member, Stage, Stages};
pub use config::{AutoCompaction, ClusterState, Config, DEFAULT_QUOTA_BYTES, Maintenance};
pub use error::Error;
pub use jwt::Jwt;
pub use lease::{CHECKPOINT_INTERVAL as LEASE_CHECKPOINT_INTERVAL, LeaseId};
pub use membership::{Machine, MemberId, Repair};
pub use network::{AskError, Asked, ConnectionLoss, Network, NoNetwork, Note, RemoteCluster, RemoteVersion};
pub use requests::access::Credentials;
pub use requests::from_peers::{ReceiveError, SnapshotWriter};
pub use requests::leases::{LeaseKeys, LeaseTimes};
pub use requests::members::JoinAs;
pub use requests::reads::ReadMode;
pub use requests::server::Server;
pub use space::Activity;
pub use state::answers::{HashKvAnswer, KeptHashes};
pub use state::clock::Clock;
pub use state::conditions::{Condition, ConditionKind, Conditions, FailuresExplained};
pub use state::environment::Environment;
pub use state::failure::{Failure, FailureKind};
pub use state::file_hash::FileHash;
pub use state::metrics::Metrics;
pub use state::pins::{FilePin, FilePins};
pub use state::process_metrics::ProcessMetrics;
pub use state::progress::{FileProgress, RaftProgress};
pub use state::repair::{Fitness, Obstacle, is_marked as is_marked_for_repair};
pub use state::shared::StopReason;
pub use state::size::size;
pub use state::snapshot_reader::SnapshotReader;
pub use state::tokens::TokenKind;
