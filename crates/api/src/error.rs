//! Maps errors to gRPC codes and etcd's exact texts, which clients compare.

use auth::AuthError;
use server::Error;

use crate::grpc::{Code, Status};

impl From<Error> for Status {
    fn from(error: Error) -> Status {
        let (code, text) = match error {
            Error::Compacted => (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted"),
            Error::FutureRevision => {
                (Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision")
            }
            Error::NoSpace => (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
            Error::Corrupt => (Code::DataLoss, "etcdserver: corrupt cluster"),
            Error::Damaged => (Code::Unavailable, "etcdserver: this member's database file is damaged"),
            // Compat: Go's client retries even a write at another endpoint only after this text. Its clients so lose
            // no request to a member that is repairing, just as they lose none to a member that is down.
            Error::Repairing => (Code::Unavailable, "there is no connection available"),
            Error::KeyNotFound => (Code::InvalidArgument, "etcdserver: key not found"),
            Error::LeaseNotFound => (Code::NotFound, "etcdserver: requested lease not found"),
            Error::LeaseExists => (Code::FailedPrecondition, "etcdserver: lease already exists"),
            Error::LeaseTtlTooLarge => (Code::OutOfRange, "etcdserver: too large lease TTL"),
            Error::RequestTooLarge => (Code::InvalidArgument, "etcdserver: request is too large"),
            // Compat: etcd maps this one to a client-side error and so loses ResourceExhausted.
            Error::TooManyRequests => (Code::Unknown, "etcdserver: too many requests"),
            Error::NoLeader => (Code::Unavailable, "etcdserver: no leader"),
            Error::NotLeader => (Code::FailedPrecondition, "etcdserver: not leader"),
            Error::LeaderChanged => (Code::Unavailable, "etcdserver: leader changed"),
            Error::Timeout => (Code::Unavailable, "etcdserver: request timed out"),
            // Compat: Go's client retries on this status until its own deadline, so writes survive a period
            // without a leader. The retry is safe, because the request never reached a log.
            Error::NeverProposed => (Code::DeadlineExceeded, "context deadline exceeded"),
            Error::TimeoutLeaderFailure => {
                (Code::Unavailable, "etcdserver: request timed out, possibly due to previous leader failure")
            }
            Error::TimeoutConnectionLost => {
                (Code::Unavailable, "etcdserver: request timed out, possibly due to connection lost")
            }
            Error::TimeoutWaitAppliedIndex => (
                Code::Unavailable,
                "etcdserver: request timed out, waiting for the applied index took too long",
            ),
            Error::Stopped => (Code::Unavailable, "etcdserver: server stopped"),
            Error::Unhealthy => (Code::Unavailable, "etcdserver: unhealthy cluster"),
            Error::NotCapable => (Code::FailedPrecondition, "etcdserver: not capable"),
            Error::LearnerNotSupported => {
                (Code::FailedPrecondition, "etcdserver: rpc not supported for learner")
            }
            // Compat: errors missing from etcd's table are sent as Unknown with their raw text.
            Error::NotPrimaryLessor => (Code::Unknown, "not a primary lessor"),
            Error::MemberNotFound => (Code::NotFound, "etcdserver: member not found"),
            Error::MemberExists => (Code::FailedPrecondition, "etcdserver: member ID already exist"),
            Error::PeerUrlExists => (Code::FailedPrecondition, "etcdserver: Peer URLs already exists"),
            Error::BadMemberUrls => (Code::InvalidArgument, "etcdserver: given member URLs are invalid"),
            Error::MemberNotLearner => {
                (Code::FailedPrecondition, "etcdserver: can only promote a learner member")
            }
            Error::LearnerNotReady => (
                Code::FailedPrecondition,
                "etcdserver: can only promote a learner member which is in sync with leader",
            ),
            Error::TooManyLearners => {
                (Code::FailedPrecondition, "etcdserver: too many learner members in cluster")
            }
            // Compat: etcd loses this error's code, as it does for "too many requests".
            Error::NotEnoughStartedMembers => {
                (Code::Unknown, "etcdserver: re-configuration failed due to not enough started members")
            }
            Error::BadLeaderTransferee => (Code::FailedPrecondition, "etcdserver: bad leader transferee"),
            Error::TimeoutLeaderTransfer => {
                (Code::Unknown, "etcdserver: request timed out, leader transfer took too long")
            }
            Error::WrongDowngradeVersionFormat => {
                (Code::InvalidArgument, "etcdserver: wrong downgrade target version format")
            }
            Error::InvalidDowngradeTargetVersion => {
                (Code::InvalidArgument, "etcdserver: invalid downgrade target version")
            }
            Error::ClusterVersionUnavailable => {
                (Code::FailedPrecondition, "etcdserver: cluster version not found during downgrade")
            }
            Error::DowngradeInProcess => {
                (Code::FailedPrecondition, "etcdserver: cluster has a downgrade job in progress")
            }
            Error::UnknownMethod => (Code::Unknown, "etcdserver: unknown method"),
            Error::Auth(error) => return error.into(),
            Error::PasswordTooLong => (Code::Unknown, "bcrypt: password length exceeds 72 bytes"),
            Error::TokenNotSigned { reason } | Error::DefragmentFailed { reason } => {
                return Status::new(Code::Unknown, reason);
            }
        };
        Status::new(code, text)
    }
}

/// Converts the error of a call that the proxy forwarded.
impl From<client::Error> for Status {
    fn from(error: client::Error) -> Status {
        let code = error.code().map_or(Code::Unavailable, |code| Code::ALL[code as usize]);
        match error.message() {
            "" => Status::new(code, error.to_string()),
            text => Status::new(code, text.to_owned()),
        }
    }
}

impl From<AuthError> for Status {
    fn from(error: AuthError) -> Status {
        let (code, text) = match error {
            AuthError::RootUserNotExist => (Code::FailedPrecondition, "etcdserver: root user does not exist"),
            AuthError::RootRoleNotExist => {
                (Code::FailedPrecondition, "etcdserver: root user does not have root role")
            }
            AuthError::UserAlreadyExist => (Code::FailedPrecondition, "etcdserver: user name already exists"),
            AuthError::UserEmpty => (Code::InvalidArgument, "etcdserver: user name is empty"),
            AuthError::UserNotFound => (Code::FailedPrecondition, "etcdserver: user name not found"),
            AuthError::RoleAlreadyExist => (Code::FailedPrecondition, "etcdserver: role name already exists"),
            AuthError::RoleNotFound => (Code::FailedPrecondition, "etcdserver: role name not found"),
            AuthError::RoleEmpty => (Code::InvalidArgument, "etcdserver: role name is empty"),
            AuthError::AuthFailed => {
                (Code::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password")
            }
            // Compat: not in etcd's table.
            AuthError::NoPasswordUser => {
                (Code::Unknown, "auth: authentication failed, password was given for no password user")
            }
            AuthError::PermissionNotGiven => (Code::InvalidArgument, "etcdserver: permission not given"),
            AuthError::PermissionDenied => (Code::PermissionDenied, "etcdserver: permission denied"),
            AuthError::RoleNotGranted => {
                (Code::FailedPrecondition, "etcdserver: role is not granted to the user")
            }
            AuthError::PermissionNotGranted => {
                (Code::FailedPrecondition, "etcdserver: permission is not granted to the role")
            }
            AuthError::AuthNotEnabled => {
                (Code::FailedPrecondition, "etcdserver: authentication is not enabled")
            }
            AuthError::AuthOldRevision => {
                (Code::InvalidArgument, "etcdserver: revision of auth store is old")
            }
            AuthError::InvalidAuthToken => (Code::Unauthenticated, "etcdserver: invalid auth token"),
            // etcd has no error for this case: its members crash when they store such a name.
            AuthError::NameTooLong => (Code::InvalidArgument, "etcdserver: request is too large"),
            AuthError::InvalidAuthMgmt => (Code::InvalidArgument, "etcdserver: invalid auth management"),
        };
        Status::new(code, text)
    }
}

/// Errors found while validating a request, before it reaches the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestError {
    EmptyKey,
    EmptyOperation,
    ValueProvided,
    LeaseProvided,
    TooManyOps,
    DuplicateKey,
    InvalidSortOption,
    InvalidClientApiVersion,
    StreamSort,
    StreamFilters,
    UnknownHealthService,
}

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Status {
        let (code, text) = match error {
            RequestError::EmptyKey => (Code::InvalidArgument, "etcdserver: key is not provided"),
            RequestError::EmptyOperation => (Code::InvalidArgument, "etcdserver: key not found"),
            RequestError::ValueProvided => (Code::InvalidArgument, "etcdserver: value is provided"),
            RequestError::LeaseProvided => (Code::InvalidArgument, "etcdserver: lease is provided"),
            RequestError::TooManyOps => {
                (Code::InvalidArgument, "etcdserver: too many operations in txn request")
            }
            RequestError::DuplicateKey => {
                (Code::InvalidArgument, "etcdserver: duplicate key given in txn request")
            }
            RequestError::InvalidSortOption => (Code::InvalidArgument, "etcdserver: invalid sort option"),
            RequestError::InvalidClientApiVersion => {
                (Code::InvalidArgument, "etcdserver: invalid client api version")
            }
            RequestError::StreamSort => {
                (Code::Unimplemented, "RangeStream does not support custom sort orders")
            }
            RequestError::StreamFilters => {
                (Code::Unimplemented, "RangeStream does not support revision filters")
            }
            RequestError::UnknownHealthService => (Code::NotFound, "unknown service"),
        };
        Status::new(code, text)
    }
}
