//! Reads and writes the replicated state that lies in *tables*: the buckets other than `key`.

use apply::Alarms;
use bolt::ReadTx;
use membership::{Cluster, Version};
use raft::ConfState;
use storage::{Bucket, SCHEDULED_COMPACT, Write};

use crate::error::Error;

/// The newest storage version that this release reads.
pub const STORAGE_VERSION_MAX: Version = Version::new(3, 7);

/// A database file, or what was salvaged of one.
pub trait Tables {
    /// Returns the keys and values of a bucket, in key order.
    fn read(&self, bucket: Bucket) -> bolt::Result<Vec<(&[u8], &[u8])>>;
}

impl Tables for ReadTx {
    fn read(&self, bucket: Bucket) -> bolt::Result<Vec<(&[u8], &[u8])>> {
        storage::pairs(self, bucket)
    }
}

/// Reads the members and the cluster version.
pub fn cluster(tables: &dyn Tables) -> Result<Cluster, Error> {
    let mut records = Vec::new();
    for kind in [membership::Bucket::Members, membership::Bucket::MembersRemoved, membership::Bucket::Cluster]
    {
        records.extend(tables.read(kind.into())?.into_iter().map(|(key, value)| (kind, key, value)));
    }
    Cluster::restore(records).map_err(|error| Error::Table { reason: error.to_string() })
}

pub fn auth(tables: &dyn Tables) -> Result<auth::Store, Error> {
    let mut records = Vec::new();
    for kind in [auth::Bucket::Auth, auth::Bucket::AuthUsers, auth::Bucket::AuthRoles] {
        records.extend(tables.read(kind.into())?.into_iter().map(|(key, value)| (kind, key, value)));
    }
    auth::Store::restore(records).map_err(|error| Error::Table { reason: error.to_string() })
}

pub fn alarms(tables: &dyn Tables) -> Result<Alarms, Error> {
    Alarms::restore(tables.read(Bucket::Alarm)?.into_iter().map(|(key, _)| key))
        .map_err(|error| Error::Table { reason: format!("read alarm: {error}") })
}

pub fn leases(tables: &dyn Tables) -> Result<Vec<lease::Record>, Error> {
    let records =
        tables.read(Bucket::Lease)?.into_iter().map(|(key, value)| lease::Record::decode(key, value));
    records.collect::<Result<_, _>>().map_err(|error| Error::Table { reason: format!("read lease: {error}") })
}

/// Returns the raft configuration for a member list. The list is saved in the same transaction as the applied
/// index, so it is the configuration at that index. The configuration in a snapshot record may be older.
/// Source: etcd 3.7 `server/etcdserver/bootstrap.go`.
pub fn conf_state_of(cluster: &Cluster) -> ConfState {
    let ids = |are_learners: bool| {
        cluster.members().filter(move |member| member.is_learner == are_learners).map(|member| member.id.0)
    };
    ConfState { learners: ids(true).collect(), ..ConfState::of_voters(ids(false)) }
}

/// Converts the effect of an entry to a write of the database file.
pub fn file_write(write: apply::Write) -> Write {
    match write {
        apply::Write::Membership(write) => write.into(),
        apply::Write::Lease { key, value } => Write { bucket: Bucket::Lease, key, value },
        apply::Write::Auth(write) => write.into(),
        apply::Write::Alarm { key, value } => Write { bucket: Bucket::Alarm, key, value },
        apply::Write::ScheduledCompaction { value } => Write::meta(SCHEDULED_COMPACT, value),
    }
}
