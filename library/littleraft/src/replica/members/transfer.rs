//! Leadership transfers (thesis §3.10), which a follower forwards to its leader.

use std::time::Duration;

use littleraft_core::{Input, MemberId, ReplicaId};

use crate::error::{Failure, TransferError, Unavailable, UnknownCause};
use crate::raft_loop::shared_core::{Core, SharedCore};
use crate::runtime::pending::Ticket;
use crate::status::Status;

/// Requests a transfer, and waits for the new leader. Cancel-safe.
pub(crate) async fn transfer_leadership(
    core: &SharedCore,
    ticket: &Ticket,
    to: Option<ReplicaId>,
) -> Result<ReplicaId, TransferError> {
    let former = core.read(|core| core.raft.leader()).ok_or(Unavailable::NoLeader)?;
    let timeout = core.read(|core| transfer_timeout(core, to));
    ticket.set_timeout_error(Failure::Unknown(UnknownCause::Timeout));
    core.update(|core| core.step(Input::TransferLeadership(to)));

    let is_wanted = |leader: &MemberId| to.map_or(*leader != former, |to| to == leader.replica);
    let elected = core.until(|core| core.raft.leader().filter(is_wanted));
    let leader = core.host.timeout(timeout, elected).await;
    Ok(leader.ok_or(TransferError::TimedOut)?.replica)
}

/// Allows one election timeout for the target to catch up, and one for the election. A follower
/// allows a third one for its request.
fn transfer_timeout(core: &Core, to: Option<ReplicaId>) -> Duration {
    let targets =
        core.raft.followers().filter(|follower| to.is_none_or(|to| to == follower.id.replica));
    let longest = targets
        .map(|follower| follower.election_timeout)
        .fold(core.raft.election_timeout(), Duration::max);
    longest * if core.is_leader() { 2 } else { 3 }
}

/// Checks that leadership can be transferred to `to`, or to any other member if it is `None`.
pub(crate) fn check_target(status: &Status, to: Option<ReplicaId>) -> Result<(), TransferError> {
    let members = &status.stored_membership;
    let candidates = members.voters().filter(|id| !members.is_witness(*id));
    let problem = match to {
        _ if status.leader.is_none() => return Err(Unavailable::NoLeader.into()),
        Some(id) if members.member(id).is_none() => format!("replica {id} is not a member"),
        Some(id) if members.is_witness(id) => format!(
            "replica {id} is a witness and cannot become leader; choose a voter that is a full \
             replica"
        ),
        Some(id) if !members.is_voter(id) => format!(
            "replica {id} is not a voter and cannot become leader; choose a voter, or promote it \
             first"
        ),
        None if candidates.count() < 2 => {
            "no other replica is eligible to become leader; add or promote a voter first".into()
        }
        _ => return Ok(()),
    };
    Err(TransferError::Invalid(problem))
}
