//! A mark: what the cluster's state was at one index, in a few bytes.
//!
//! HashKV can be compared only at the same compact revision, and Kubernetes compacts every five minutes. So a replay
//! is compared with a mark when it passes the mark's index, and never with the live store.

use bolt::ReadTx;
use mvcc::KvHash;
use serde::{Deserialize, Serialize};
use storage::Bucket;

use crate::names::MarkName;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub name: MarkName,
    pub digest: Digest,
}

/// The content of a mark's file, as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    pub revision: i64,
    /// 0 if the store was never compacted.
    pub compact_revision: i64,
    /// As `etcdctl endpoint hashkv` prints it.
    pub keys: u32,
    /// Covers only the ids, because the shortest TTL and the stored remaining TTLs depend on a member's flags.
    pub leases: u32,
    pub users: u32,
    pub roles: u32,
}

impl Digest {
    /// Takes the hash of the keys at the state that `tx` reads.
    pub fn of(tx: &ReadTx, keys: KvHash) -> bolt::Result<Digest> {
        let leases = storage::pairs(tx, Bucket::Lease)?;
        let whole = |bucket| {
            storage::pairs(tx, bucket).map(|pairs| checksum(pairs.iter().flat_map(|it| [it.0, it.1])))
        };
        Ok(Digest {
            revision: keys.revision.to_wire(),
            compact_revision: keys.compact_revision.unwrap_or_default().to_wire(),
            keys: keys.hash,
            leases: checksum(leases.iter().map(|(id, _)| *id)),
            users: whole(Bucket::AuthUsers)?,
            roles: whole(Bucket::AuthRoles)?,
        })
    }
}

fn checksum<'a>(parts: impl Iterator<Item = &'a [u8]>) -> u32 {
    parts.fold(0, crc32c::crc32c_append)
}
