//! The errors of requests.
//!
//! There is one variant for each error that etcd distinguishes. `api` maps them to gRPC codes and etcd's
//! texts.

use std::fmt;

use auth::AuthError;

/// Why a request failed. Fields hold only the data that the message needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The requested revision has already been compacted.
    Compacted,
    /// The requested revision is newer than the store's.
    FutureRevision,
    /// The quota is reached, or a NOSPACE alarm is active.
    NoSpace,
    /// A CORRUPT alarm is active, or the database file is unreadable.
    Corrupt,
    /// The request needs a damaged page of this member's database file. Another member can answer it.
    Damaged,
    /// This member is being repaired. It has not begun the request, so a retry at another member is safe.
    Repairing,
    /// `ignore_value` or `ignore_lease` on a key that is not there, or an empty txn operation.
    KeyNotFound,
    LeaseNotFound,
    LeaseExists,
    LeaseTtlTooLarge,
    RequestTooLarge,
    /// The gap between committed and applied entries, or a queue, is at its limit.
    TooManyRequests,
    NoLeader,
    NotLeader,
    LeaderChanged,
    /// The proposal may or may not be applied later.
    Timeout,
    /// No leader accepted the proposal in time. It will never be applied, so a retry is safe.
    NeverProposed,
    TimeoutLeaderFailure,
    TimeoutConnectionLost,
    TimeoutWaitAppliedIndex,
    Stopped,
    Unhealthy,
    NotCapable,
    /// This member is a learner.
    LearnerNotSupported,
    /// A lease operation that only the leader's lessor may answer.
    NotPrimaryLessor,
    MemberNotFound,
    MemberExists,
    PeerUrlExists,
    /// The peer URLs are missing or malformed.
    BadMemberUrls,
    MemberNotLearner,
    LearnerNotReady,
    TooManyLearners,
    NotEnoughStartedMembers,
    /// The target of a leadership transfer is not a voter.
    BadLeaderTransferee,
    TimeoutLeaderTransfer,
    WrongDowngradeVersionFormat,
    /// The target is not exactly one minor release below the cluster version.
    InvalidDowngradeTargetVersion,
    ClusterVersionUnavailable,
    DowngradeInProcess,
    /// A request of a kind that this build never proposes was found in the log.
    UnknownMethod,
    /// Authentication or a permission check failed, or a change to users or roles is invalid.
    Auth(AuthError),
    /// A password of more than [`auth::password::LEN_MAX`] bytes.
    PasswordTooLong,
    /// The password was correct, but this member cannot sign a token.
    TokenNotSigned {
        reason: String,
    },
    /// The database file could not be copied, and is unchanged.
    DefragmentFailed {
        reason: String,
    },
}

impl Error {
    /// Returns whether the error is the result of applying the request, rather than a failure to replicate
    /// the request.
    pub fn is_outcome(&self) -> bool {
        matches!(
            self,
            Error::Compacted
                | Error::FutureRevision
                | Error::NoSpace
                | Error::Corrupt
                | Error::KeyNotFound
                | Error::LeaseNotFound
                | Error::LeaseExists
                | Error::LeaseTtlTooLarge
                | Error::Auth(_)
        )
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Error::Compacted => "mvcc: required revision has been compacted",
            Error::FutureRevision => "mvcc: required revision is a future revision",
            Error::NoSpace => "mvcc: database space exceeded",
            Error::Corrupt => "etcdserver: corrupt cluster",
            Error::Damaged => "etcdserver: this member's database file is damaged",
            Error::Repairing => "etcdserver: this member is repairing its data",
            Error::KeyNotFound => "etcdserver: key not found",
            Error::LeaseNotFound => "lease not found",
            Error::LeaseExists => "lease already exists",
            Error::LeaseTtlTooLarge => "too large lease TTL",
            Error::RequestTooLarge => "etcdserver: request is too large",
            Error::TooManyRequests => "etcdserver: too many requests",
            Error::NoLeader => "etcdserver: no leader",
            Error::NotLeader => "etcdserver: not leader",
            Error::LeaderChanged => "etcdserver: leader changed",
            Error::Timeout => "etcdserver: request timed out",
            Error::NeverProposed => "context deadline exceeded",
            Error::TimeoutLeaderFailure => {
                "etcdserver: request timed out, possibly due to previous leader failure"
            }
            Error::TimeoutConnectionLost => "etcdserver: request timed out, possibly due to connection lost",
            Error::TimeoutWaitAppliedIndex => {
                "etcdserver: request timed out, waiting for the applied index took too long"
            }
            Error::Stopped => "etcdserver: server stopped",
            Error::Unhealthy => "etcdserver: unhealthy cluster",
            Error::NotCapable => "etcdserver: not capable",
            Error::LearnerNotSupported => "etcdserver: rpc not supported for learner",
            Error::NotPrimaryLessor => "not a primary lessor",
            Error::MemberNotFound => "membership: ID not found",
            Error::MemberExists => "membership: ID exists",
            Error::PeerUrlExists => "membership: peerURL exists",
            Error::BadMemberUrls => "etcdserver: given member URLs are invalid",
            Error::MemberNotLearner => "membership: can only promote a learner member",
            Error::LearnerNotReady => {
                "etcdserver: can only promote a learner member which is in sync with leader"
            }
            Error::TooManyLearners => "membership: too many learner members in cluster",
            Error::NotEnoughStartedMembers => {
                "etcdserver: re-configuration failed due to not enough started members"
            }
            Error::BadLeaderTransferee => "etcdserver: bad leader transferee",
            Error::WrongDowngradeVersionFormat => "etcdserver: wrong downgrade target version format",
            Error::InvalidDowngradeTargetVersion => "etcdserver: invalid downgrade target version",
            Error::ClusterVersionUnavailable => "etcdserver: cluster version not found during downgrade",
            Error::DowngradeInProcess => "etcdserver: cluster has a downgrade job in progress",
            Error::TimeoutLeaderTransfer => "etcdserver: request timed out, leader transfer took too long",
            Error::UnknownMethod => "etcdserver: unknown method",
            Error::Auth(error) => return error.fmt(f),
            Error::PasswordTooLong => "bcrypt: password length exceeds 72 bytes",
            Error::TokenNotSigned { reason } | Error::DefragmentFailed { reason } => reason,
        })
    }
}

impl std::error::Error for Error {}

impl From<AuthError> for Error {
    fn from(error: AuthError) -> Error {
        Error::Auth(error)
    }
}

impl From<membership::ConfChangeError> for Error {
    fn from(error: membership::ConfChangeError) -> Error {
        use membership::ConfChangeError;
        match error {
            // Compat: a removed member is reported as not found.
            ConfChangeError::IdRemoved | ConfChangeError::IdNotFound => Error::MemberNotFound,
            ConfChangeError::IdExists => Error::MemberExists,
            ConfChangeError::PeerUrlExists => Error::PeerUrlExists,
            ConfChangeError::NotLearner => Error::MemberNotLearner,
            ConfChangeError::TooManyLearners => Error::TooManyLearners,
        }
    }
}
