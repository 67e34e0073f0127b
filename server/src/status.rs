//! Converts errors to gRPC statuses. etcd clients match on both the codes and the messages.

use littleraft::error::{ChangeError, ChangeErrorKind, MembersError, Unavailable};
use tonic::{Code, Status};

use crate::store::{AuthRejection, DefragmentError, Rejection};

/// Returns the status for a rejected request.
pub fn rejected(rejection: Rejection) -> Status {
    let code = match rejection {
        Rejection::EmptyKey
        | Rejection::KeyNotFound
        | Rejection::ValueProvided
        | Rejection::LeaseProvided
        | Rejection::TooManyOps
        | Rejection::DuplicateKey
        | Rejection::InvalidSortOption
        | Rejection::TooLarge => Code::InvalidArgument,
        Rejection::LeaseNotFound => Code::NotFound,
        Rejection::LeaseExists => Code::FailedPrecondition,
        Rejection::Compacted | Rejection::FutureRevision | Rejection::TtlTooLarge => {
            Code::OutOfRange
        }
        Rejection::StreamOrder | Rejection::StreamFilter => Code::Unimplemented,
        Rejection::ReadsTooMuch | Rejection::NoSpace => Code::ResourceExhausted,
        Rejection::Auth(rejection) => auth_code(rejection),
        Rejection::Corrupt => Code::DataLoss,
    };
    Status::new(code, rejection.to_string())
}

/// Returns the status for a failed defragmentation.
pub fn defragment_error_status(error: &DefragmentError) -> Status {
    let code = match error {
        DefragmentError::NoRoom => Code::ResourceExhausted,
        DefragmentError::Store(_) => Code::Internal,
    };
    Status::new(code, format!("etcdserver: {error}"))
}

/// Returns the status for a request that was not proposed because there is no known leader.
pub fn no_leader() -> Status {
    Status::unavailable(littleraft_api::NO_LEADER)
}

/// Returns the status for a request that has had no effect, and that the client may retry.
pub fn unavailable_status(cause: Unavailable) -> Status {
    match cause {
        Unavailable::NoLeader
        | Unavailable::Joining(_)
        | Unavailable::Rejected(_)
        | Unavailable::NotReached(_) => no_leader(),
        Unavailable::Busy => too_many_requests(),
        Unavailable::MachineBusy => timed_out(),
        Unavailable::DiskFull => log_full(),
        Unavailable::Stopped | Unavailable::Repairing => stopped(),
        _ => Status::unavailable(format!("etcdserver: {cause}")),
    }
}

/// Returns the status for a failed membership change.
pub fn members_error_status(error: MembersError) -> Status {
    match error {
        MembersError::Unavailable(cause) => unavailable_status(cause),
        MembersError::Rejected(error) => change_rejected(error),
        // Only the URLs of a change come from the client.
        MembersError::Invalid(_) => bad_member_urls(),
        MembersError::VersionMismatch { .. } => Status::unavailable(format!("etcdserver: {error}")),
        _ => timed_out(),
    }
}

fn change_rejected(error: ChangeError) -> Status {
    match error.kind() {
        ChangeErrorKind::MemberNotFound => member_not_found(),
        ChangeErrorKind::AlreadyMember => member_exists(),
        ChangeErrorKind::AddressInUse => peer_urls_exist(),
        ChangeErrorKind::NoVoters => not_enough_started(),
        ChangeErrorKind::Lagging => learner_not_ready(),
        ChangeErrorKind::NoQuorum | ChangeErrorKind::Unconfirmed => unhealthy(),
        _ => {
            let text = MembersError::Rejected(error).to_string();
            Status::invalid_argument(format!("etcdserver: {text}"))
        }
    }
}

/// Returns the status for a message that exceeds the size limit, worded as in gRPC-Go.
pub fn message_too_large(bytes: usize, max_bytes: usize) -> Status {
    let text = format!("grpc: received message larger than max ({bytes} vs. {max_bytes})");
    Status::resource_exhausted(text)
}

macro_rules! statuses {
    ($($(#[$doc:meta])* $name:ident: $code:ident $text:literal;)*) => {
        $($(#[$doc])*
        pub fn $name() -> Status {
            Status::new(Code::$code, concat!("etcdserver: ", $text))
        })*
    };
}

statuses! {
    /// The outcome is unknown.
    timed_out: Unavailable "request timed out";
    /// The request was rejected because too many requests are pending.
    too_many_requests: ResourceExhausted "too many requests";
    /// The watch was closed because too many unread events are buffered for clients. Clients
    /// reconnect automatically.
    too_much_unread: Unavailable "too many unread watch events are buffered";
    /// The request was rejected because the leader cannot append to its log.
    log_full: ResourceExhausted
        "the leader cannot write to its log: its disk is full, or it has too many open files";
    /// This server is stopping.
    stopped: Unavailable "server stopped";
    /// No member has this ID.
    member_not_found: NotFound "member not found";
    /// A member with this ID already exists.
    member_exists: FailedPrecondition "member ID already exist";
    /// A member with this peer URL already exists.
    peer_urls_exist: FailedPrecondition "Peer URLs already exists";
    /// The argument is not a single URL of the form `http://host:port`.
    bad_member_urls: InvalidArgument "given member URLs are invalid";
    /// The cluster has reached the learner limit.
    too_many_learners: FailedPrecondition "too many learner members in cluster";
    /// The change would leave too few started members.
    not_enough_started: FailedPrecondition
        "re-configuration failed due to not enough started members";
    /// The change would leave too few healthy members.
    unhealthy: Unavailable "unhealthy cluster";
    /// The member is already a voter.
    not_a_learner: FailedPrecondition "can only promote a learner member";
    /// The learner has not caught up.
    learner_not_ready: FailedPrecondition
        "can only promote a learner member which is in sync with leader";
    /// This replica is not the leader.
    not_leader: FailedPrecondition "not leader";
    /// The transfer target is not a voter.
    bad_transferee: FailedPrecondition "bad leader transferee";
    /// The transfer target is a witness, which has no data.
    witness_not_eligible: FailedPrecondition
        "bad leader transferee: a witness cannot become leader";
    /// No name was given for the new witness, and a witness cannot publish its own name.
    unnamed_witness: InvalidArgument "a witness requires a name";
    /// Alarms cannot be raised manually.
    alarm_without_cause: FailedPrecondition
        "alarms cannot be raised manually; they are set and cleared automatically";
    /// The downgrade target is not a valid version.
    bad_downgrade_format: InvalidArgument "wrong downgrade target version format";
    /// The downgrade target is not the previous minor version.
    bad_downgrade_version: InvalidArgument "invalid downgrade target version";
    /// etcd cannot read this server's store.
    downgrade_unsupported: FailedPrecondition
        "etcd cannot read this server's data; export it with `little-raft snapshot save \
         --format etcd`";
    /// The transfer target did not catch up in time.
    transfer_timed_out: Unavailable "request timed out, leader transfer took too long";
}

fn auth_code(rejection: AuthRejection) -> Code {
    match rejection {
        AuthRejection::EmptyUserName
        | AuthRejection::EmptyRoleName
        | AuthRejection::MissingPermission
        | AuthRejection::Failed
        | AuthRejection::InvalidManagement
        | AuthRejection::OldRevision => Code::InvalidArgument,
        AuthRejection::Denied => Code::PermissionDenied,
        AuthRejection::BadToken => Code::Unauthenticated,
        AuthRejection::NoRoot
        | AuthRejection::RootLacksRootRole
        | AuthRejection::UserExists
        | AuthRejection::UserNotFound
        | AuthRejection::RoleExists
        | AuthRejection::RoleNotFound
        | AuthRejection::RoleNotGranted
        | AuthRejection::PermissionNotGranted
        | AuthRejection::NotEnabled => Code::FailedPrecondition,
    }
}
