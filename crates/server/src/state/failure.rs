//! The errors that stop a running member. The `etcd` binary chooses the title and the advice of its error
//! report by the [`FailureKind`].

use std::fmt;

use membership::MemberId;

/// An error after which continuing would risk data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub kind: FailureKind,
    pub error: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The write-ahead log or a `.snap` file cannot be written.
    Log,
    /// The database file cannot be read or written.
    Database,
    /// A write needs a damaged page of the database file. The next start finds the damage, and may repair it.
    Damage,
    /// A committed entry cannot be applied.
    Apply,
    /// A snapshot from the leader cannot be installed.
    Snapshot,
    /// The cluster's version is newer than this release.
    ClusterTooNew,
    /// The cluster, which lists this member as `listed_as`, relies on data that the member no longer has.
    LostData { listed_as: MemberId },
    /// A leader relies on entries that this restored or forced member lacks. That leader may belong to the
    /// cluster from before the restore or the forced start.
    BehindAfterReset,
    /// The damaged files hold committed entries that the leader lacks, so a repair would give up acknowledged writes.
    AheadOfCluster,
    /// The data directory or the log's directory was removed, moved or replaced.
    DirectoryGone,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.error)
    }
}
