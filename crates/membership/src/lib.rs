//! Cluster membership and the cluster version.
//!
//! [`Cluster`] mirrors the `members`, `members_removed` and `cluster` buckets of the database file. The apply
//! stage owns the authoritative copy, and only committed entries change it. The crate does no IO: each change
//! returns the database writes that make it durable.

mod cluster;
mod id;
mod initial_cluster;
mod member;
mod record;
mod repair;
mod version;

pub use cluster::{Cluster, ConfChangeError, MemberChange};
pub use id::{ClusterId, MemberId};
pub use initial_cluster::{InitialClusterError, initial_members, own_member};
pub use member::{Attributes, Member};
pub use record::{Bucket, DowngradeRecord, RecordError, Write, decode_members, encode_members};
pub use repair::{Machine, Repair};
pub use version::{ParseVersionError, Version};
