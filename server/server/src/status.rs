//! Converts errors to gRPC statuses. etcd clients match on both the codes and the messages.

use little_raft::error::{ChangeError, MembersError};
use tonic::{Code, Status};

use crate::store::{AuthRefusal, Refusal, ShrinkError};

/// Returns the status for a rejected request.
pub fn refused(refusal: Refusal) -> Status {
    let code = match refusal {
        Refusal::EmptyKey
        | Refusal::KeyNotFound
        | Refusal::ValueProvided
        | Refusal::LeaseProvided
        | Refusal::TooManyOps
        | Refusal::DuplicateKey
        | Refusal::InvalidSortOption
        | Refusal::TooLarge => Code::InvalidArgument,
        Refusal::LeaseNotFound => Code::NotFound,
        Refusal::LeaseExists => Code::FailedPrecondition,
        Refusal::Compacted | Refusal::FutureRevision | Refusal::TtlTooLarge => Code::OutOfRange,
        Refusal::StreamOrder | Refusal::StreamFilter => Code::Unimplemented,
        Refusal::ReadsTooMuch | Refusal::NoSpace => Code::ResourceExhausted,
        Refusal::Auth(refusal) => auth_code(refusal),
        Refusal::Corrupt => Code::DataLoss,
    };
    Status::new(code, refusal.to_string())
}

/// Returns the status for a failed defragmentation.
pub fn not_shrunk(error: &ShrinkError) -> Status {
    let code = match error {
        ShrinkError::NoRoom => Code::ResourceExhausted,
        ShrinkError::Store(_) => Code::Internal,
    };
    Status::new(code, format!("etcdserver: {error}"))
}

/// Returns the status for a request that was not proposed because there is no known leader.
pub fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

/// Returns the status for a failed membership change.
pub fn not_changed(error: MembersError) -> Status {
    match error {
        MembersError::NoLeader => no_leader(),
        MembersError::Busy => too_many_requests(),
        MembersError::DiskFull => log_full(),
        MembersError::Stopped | MembersError::Repairing => stopped(),
        MembersError::Refused(error) => change_refused(error),
        MembersError::BadAddress { .. } => bad_member_urls(),
        MembersError::InProgress | MembersError::OtherVersion { .. } => {
            Status::unavailable(format!("etcdserver: {error}"))
        }
        _ => timed_out(),
    }
}

fn change_refused(error: ChangeError) -> Status {
    match error {
        ChangeError::Unknown(_) => member_not_found(),
        ChangeError::Known(_) => member_exists(),
        ChangeError::AddressInUse(_, _) => peer_urls_exist(),
        ChangeError::NoVoters => not_enough_started(),
        ChangeError::Lagging(..) => lags(),
        error => {
            let text = MembersError::Refused(error).to_string();
            Status::invalid_argument(format!("etcdserver: {text}"))
        }
    }
}

/// Returns the status for a message that exceeds the size limit, worded as in gRPC-Go.
pub fn message_too_large(bytes: usize, bytes_max: usize) -> Status {
    let text = format!("grpc: received message larger than max ({bytes} vs. {bytes_max})");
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
    /// The watch was closed because clients have too many unread events. Clients reconnect
    /// automatically.
    too_much_unread: Unavailable "too many unread watch events are buffered";
    /// The request was rejected because the leader cannot append to its log.
    log_full: ResourceExhausted "the leader cannot write to its log: its disk is full, or it has too many open files";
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
    not_enough_started: FailedPrecondition "re-configuration failed due to not enough started members";
    /// The change would leave too few healthy members.
    unhealthy: Unavailable "unhealthy cluster";
    /// The member is already a voter.
    not_a_learner: FailedPrecondition "can only promote a learner member";
    /// The learner has not caught up.
    lags: FailedPrecondition "can only promote a learner member which is in sync with leader";
    /// This replica is not the leader.
    not_leader: FailedPrecondition "not leader";
    /// The transfer target is not a voter.
    bad_transferee: FailedPrecondition "bad leader transferee";
    /// The transfer target is a witness, which has no data.
    witness_cant_lead: FailedPrecondition "bad leader transferee: a witness cannot become leader";
    /// The new witness has no name and cannot publish one itself.
    unnamed_witness: InvalidArgument "a witness requires a name";
    /// Alarms cannot be raised manually.
    alarm_without_cause: FailedPrecondition "alarms cannot be raised manually; they are set and cleared automatically";
    /// The downgrade target is not a valid version.
    bad_downgrade_format: InvalidArgument "wrong downgrade target version format";
    /// The downgrade target is not the previous minor version.
    bad_downgrade_version: InvalidArgument "invalid downgrade target version";
    /// etcd cannot read this server's store.
    cant_downgrade: FailedPrecondition "etcd cannot read this server's data; export it with `little-raft snapshot save \
         --format etcd`";
    /// The transfer target did not catch up in time.
    transfer_took_too_long: Unavailable "request timed out, leader transfer took too long";
}

fn auth_code(refusal: AuthRefusal) -> Code {
    match refusal {
        AuthRefusal::NoUser
        | AuthRefusal::NoRole
        | AuthRefusal::NoPermission
        | AuthRefusal::Failed
        | AuthRefusal::InvalidManagement
        | AuthRefusal::OldRevision => Code::InvalidArgument,
        AuthRefusal::Denied => Code::PermissionDenied,
        AuthRefusal::BadToken => Code::Unauthenticated,
        AuthRefusal::NoRoot
        | AuthRefusal::RootLacksRootRole
        | AuthRefusal::UserExists
        | AuthRefusal::UserNotFound
        | AuthRefusal::RoleExists
        | AuthRefusal::RoleNotFound
        | AuthRefusal::RoleNotGranted
        | AuthRefusal::PermissionNotGranted
        | AuthRefusal::NotEnabled => Code::FailedPrecondition,
    }
}
