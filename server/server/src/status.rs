//! Refusals and failures as gRPC statuses: etcd's clients match their codes and texts.

use little_raft::error::{ChangeError, MembersError};
use tonic::{Code, Status};

use crate::store::{AuthRefusal, Refusal, ShrinkError};

/// Returns the status for a refused request.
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

/// Returns the status for a store whose file can't be made smaller.
pub fn not_shrunk(error: &ShrinkError) -> Status {
    let code = match error {
        ShrinkError::NoRoom => Code::ResourceExhausted,
        ShrinkError::Store(_) => Code::Internal,
    };
    Status::new(code, format!("etcdserver: {error}"))
}

/// Returns the status for a request that wasn't proposed, because no leader is known.
pub fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

/// Returns the status for a failed change of members.
pub fn not_changed(error: MembersError) -> Status {
    match error {
        MembersError::NoLeader => no_leader(),
        MembersError::Busy => too_many_requests(),
        MembersError::DiskFull => log_full(),
        MembersError::Stopped | MembersError::Repairing => stopped(),
        MembersError::Refused(error) => change_refused(error),
        MembersError::BadAddress { .. } => bad_member_urls(),
        MembersError::UnderWay | MembersError::OtherVersion { .. } => {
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
        ChangeError::Lags(..) => lags(),
        error => {
            let text = MembersError::Refused(error).to_string();
            Status::invalid_argument(format!("etcdserver: {text}"))
        }
    }
}

/// Returns the status for a message of `bytes` bytes, which is above the limit. The words are those of Go's gRPC.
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
    /// Nothing was done, because too many requests wait.
    too_many_requests: ResourceExhausted "too many requests";
    /// A watch has to begin anew, because clients leave too many events unread. Clients do so by themselves.
    too_much_unread: Unavailable "too many events wait for other clients to read them";
    /// Nothing was done, because the leader's log can't grow.
    log_full: ResourceExhausted "the leader can't write to its log: its disk is full, or it has too many open files";
    /// This server is stopping.
    stopped: Unavailable "server stopped";
    /// No member has this id.
    member_not_found: NotFound "member not found";
    /// A member has this id already.
    member_exists: FailedPrecondition "member ID already exist";
    /// A member has this peer URL already.
    peer_urls_exist: FailedPrecondition "Peer URLs already exists";
    /// The argument is not one URL like `http://host:port`.
    bad_member_urls: InvalidArgument "given member URLs are invalid";
    /// The group has the most learners allowed.
    too_many_learners: FailedPrecondition "too many learner members in cluster";
    /// Too few started members would be left.
    not_enough_started: FailedPrecondition "re-configuration failed due to not enough started members";
    /// Too few live members would be left.
    unhealthy: Unavailable "unhealthy cluster";
    /// The member votes already.
    not_a_learner: FailedPrecondition "can only promote a learner member";
    /// The learner has not caught up.
    lags: FailedPrecondition "can only promote a learner member which is in sync with leader";
    /// This replica is not the leader.
    not_leader: FailedPrecondition "not leader";
    /// The member doesn't vote, so it can't lead.
    bad_transferee: FailedPrecondition "bad leader transferee";
    /// The member is a witness, which has no data to lead with.
    witness_cant_lead: FailedPrecondition "bad leader transferee: a witness never leads";
    /// The new witness has no name, and can't publish one itself.
    unnamed_witness: InvalidArgument "a witness needs a name";
    /// An alarm can't be raised by hand.
    alarm_without_cause: FailedPrecondition "an alarm here comes with its cause, and goes with it";
    /// The version to downgrade to isn't one.
    bad_downgrade_format: InvalidArgument "wrong downgrade target version format";
    /// The version to downgrade to isn't the one before ours.
    bad_downgrade_version: InvalidArgument "invalid downgrade target version";
    /// No etcd can read this store.
    cant_downgrade: FailedPrecondition "no etcd reads this server's data: copy the keys, by `etcdctl make-mirror`";
    /// The member that should lead didn't catch up in time.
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
        | AuthRefusal::PowerlessRoot
        | AuthRefusal::UserExists
        | AuthRefusal::UserNotFound
        | AuthRefusal::RoleExists
        | AuthRefusal::RoleNotFound
        | AuthRefusal::RoleNotGranted
        | AuthRefusal::PermissionNotGranted
        | AuthRefusal::NotEnabled => Code::FailedPrecondition,
    }
}
