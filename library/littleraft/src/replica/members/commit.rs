//! Changes the membership through any replica (thesis §4).
//!
//! A change only succeeds once its own entry is committed. It is not enough that the membership
//! matches the request, because another request may have produced that membership.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use littleraft_core::join::JoinRejection;
use littleraft_core::{
    Change, ChangeError, EntryKind, Instant, LogId, Membership, Proposal, Raft, Rejection,
    ReplicaId, Role,
};

use crate::error::{ChangeErrorKind, Failure, MembersError, Unavailable, UnknownCause};
use crate::raft_loop::requests::pacer::RETRY;
use crate::raft_loop::shared_core::{Core, SharedCore};
use crate::replica::members::change::MemberChange;
use crate::runtime::host::or;
use crate::runtime::pending::Ticket;

/// The time between the last attempt and the request's deadline, for the leader's response.
const RESPONSE_TIME: Duration = Duration::from_secs(1);

/// Commits a change that was requested at `started_at`, and waits for its new voters. Cancel-safe.
pub(crate) async fn change_members(
    core: &SharedCore,
    ticket: &Ticket,
    change: &MemberChange,
    started_at: Instant,
) -> Result<Membership, MembersError> {
    let adds_member = change.changes.iter().any(|change| matches!(change, Change::Add(_)));
    if adds_member && core.read(Core::must_stay_alone) {
        return Err(MembersError::Invalid(JoinRejection::SoleFounder.to_string()));
    }
    let time = change.timeout - RESPONSE_TIME.min(change.timeout / 8);
    let last_attempt = started_at + time;
    let removed = || core.until(|core| check_own_removal(core, change));
    let committed = commit(core, ticket, change, last_attempt);
    if change.if_version.is_some() {
        // A removal does not prove that the condition held, because another request may have caused
        // it.
        committed.await?;
    } else {
        or(removed().map(|_| Ok(())), committed).await?;
    }
    let promoted = core.until(|core| check_promotion(&core.raft, change));
    let delayed = explain_delay(core, change, last_attempt).map(Err);
    or(removed().map(Ok), or(promoted, delayed)).await
}

/// Proposes the change until it is committed or permanently rejected.
async fn commit(
    core: &SharedCore,
    ticket: &Ticket,
    change: &MemberChange,
    last_attempt: Instant,
) -> Result<(), MembersError> {
    loop {
        core.until(|core| core.raft.leader()).await;
        ticket.set_timeout_error(Failure::Unknown(UnknownCause::Timeout));
        let Err(error) = attempt(core, &change.changes, change.if_version).await else {
            return Ok(());
        };
        if !is_transient(&error, change) || core.host.after(RETRY) > last_attempt {
            return Err(error);
        }
        ticket.set_timeout_error(Unavailable::NoLeader.into());
        core.host.sleep(RETRY).await;
    }
}

/// Proposes changes once, and determines the outcome from the log. Terms never decrease along the
/// log, so the attempt is lost if an entry of a later term is committed before its own. It is also
/// lost if one of the no-ops that follow it is appended first.
async fn attempt(
    core: &SharedCore,
    changes: &Vec<Change>,
    members_version: Option<u64>,
) -> Result<(), MembersError> {
    let proposal = Proposal { members_version, ..Proposal::changes(changes) };
    let (term, committed) = core.read(|core| (core.raft.term(), core.raft.commit_index()));
    let mut receipt = core.update(|core| core.propose_change(proposal));
    let lost = |Core { raft, .. }: &Core| {
        let may_be_in_snapshot = committed < raft.base().index;
        if may_be_in_snapshot { MembersError::Unknown } else { Unavailable::NoLeader.into() }
    };
    let appended = async {
        loop {
            match core.host.timeout(core.election_timeout(), &mut receipt).await {
                None => core.update(|core| core.propose_internal(EntryKind::Noop, Bytes::new())),
                Some(Err(_)) => return Err(MembersError::Unknown),
                Some(Ok(Err(Rejection::Gap(_)))) => return Err(core.read(lost)),
                Some(Ok(receipt)) => return receipt.map_err(|why| to_error(why, members_version)),
            }
        }
    };
    let overtaken = core.until(|core @ Core { raft, .. }| {
        (raft.term_at(raft.commit_index()) > Some(term)).then(|| Err(lost(core)))
    });
    let position = or(appended, overtaken).await?;
    core.until(|core| check_commit(&core.raft, position)).await
}

fn check_commit(raft: &Raft, position: LogId) -> Option<Result<(), MembersError>> {
    let is_decided = position.index <= raft.commit_index();
    match raft.term_at(position.index.min(raft.commit_index())) {
        None => Some(Err(MembersError::Unknown)),
        Some(term) if is_decided && term == position.term => Some(Ok(())),
        Some(term) if is_decided || term > position.term => Some(Err(Unavailable::NoLeader.into())),
        Some(_) => None,
    }
}

/// Returns the outcome once no change is in progress, and the leader has promoted the new voters or
/// never will.
fn check_promotion(raft: &Raft, change: &MemberChange) -> Option<Result<Membership, MembersError>> {
    let membership = raft.settled_membership()?;
    let mut members = awaited_voters(change, membership);
    if members.is_empty() {
        return Some(Ok(membership.clone()));
    }
    members
        .retain(|id| !membership.member(*id).is_some_and(|member| member.promote_when_caught_up));
    (!members.is_empty()).then_some(Err(MembersError::Superseded { members }))
}

/// Proposes the promotions shortly before the deadline, to find out why the leader delays them.
/// Never returns if the leader gives no reason.
async fn explain_delay(
    core: &SharedCore,
    change: &MemberChange,
    last_attempt: Instant,
) -> MembersError {
    core.host.sleep_until(last_attempt).await;
    let membership =
        core.until(|Core { raft, .. }| raft.leader().and(raft.settled_membership()).cloned()).await;
    let members = awaited_voters(change, &membership);
    let promotions = members.iter().flat_map(|id| membership.promotion(*id)).collect();
    match attempt(core, &promotions, Some(membership.version)).await {
        Err(MembersError::Rejected(why)) => MembersError::NotCaughtUp { members, why },
        _ => std::future::pending().await,
    }
}

/// Returns the new membership if the change has removed only this replica. It is derived from the
/// previous one, because the leader never sends it to a replica that it has removed.
fn check_own_removal(core: &Core, change: &MemberChange) -> Option<Membership> {
    let id = core.raft.config().id.replica;
    (core.is_removed() && change.changes == [Change::Remove(id)]).then(|| {
        let mut membership = core.raft.membership().leave_joint();
        membership.members.retain(|member| member.id != id);
        membership
    })
}

/// Returns the new voters that have not been promoted yet, if the caller waits for them.
fn awaited_voters(change: &MemberChange, membership: &Membership) -> Vec<ReplicaId> {
    let added = change.changes.iter().filter_map(|change| match change {
        Change::Add(member) if member.role == Some(Role::Voter) => Some(member.id),
        _ => None,
    });
    added.filter(|id| change.awaits_voters && !membership.is_voter(*id)).collect()
}

fn to_error(rejection: Rejection, expected_version: Option<u64>) -> MembersError {
    match rejection {
        Rejection::NoLeader | Rejection::Transferring | Rejection::PrefixInUse => {
            Unavailable::NoLeader.into()
        }
        Rejection::Busy => Unavailable::Busy.into(),
        Rejection::ApplyPaused => Unavailable::ApplyPaused.into(),
        Rejection::DiskFull => Unavailable::DiskFull.into(),
        Rejection::Change(ChangeError::InProgress) => Unavailable::ChangeInProgress.into(),
        Rejection::Change(error) => MembersError::Rejected(crate::error::ChangeError(error)),
        Rejection::VersionMismatch(found) => {
            MembersError::VersionMismatch { expected: expected_version.unwrap_or_default(), found }
        }
        // An unrecognized rejection does not guarantee that nothing was changed.
        _ => MembersError::Unknown,
    }
}

fn is_transient(error: &MembersError, change: &MemberChange) -> bool {
    match error {
        MembersError::Unavailable(
            Unavailable::NoLeader | Unavailable::Busy | Unavailable::ChangeInProgress,
        ) => true,
        MembersError::Rejected(error) => match error.kind() {
            ChangeErrorKind::Unconfirmed => true,
            ChangeErrorKind::Lagging => change.awaits_voters,
            _ => false,
        },
        _ => false,
    }
}
