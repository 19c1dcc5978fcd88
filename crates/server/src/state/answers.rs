//! The results that stages and requests return to their callers, such as a hash of the keys.

use std::time::Duration;

use membership::{ClusterId, MemberId};
use mvcc::{KvHash, Revision};
use raft::{Index, Term};

/// The hash of the keys, and the range of revisions that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashKvAnswer {
    pub hash: u32,
    /// -1 when the store was never compacted.
    pub compact_revision: i64,
    pub hash_revision: Revision,
    /// The store's revision at the time of the request.
    pub revision: Revision,
}

/// The hashes that a member has computed in its latest compactions, newest first. A restart or a snapshot from the
/// leader empties the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptHashes {
    pub cluster_id: ClusterId,
    pub member_id: MemberId,
    pub hashes: Vec<KvHash>,
}

/// The match indexes of a follower and of the leader itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Matched {
    pub follower: Index,
    pub leader: Index,
}

/// Records that a quorum confirmed this member as the leader.
#[derive(Clone, Copy, Debug)]
pub struct Confirmation {
    pub term: Term,
    /// When the confirmation was requested. The quorum confirmed at this time or later.
    pub asked: Duration,
}
