//! How a member answers a join request.
//!
//! It keeps no state, because the joiner repeats its request until it is accepted.

use littleraft_core::join::{JoinOutcome, JoinRejection, JoinReply, JoinRequest};
use littleraft_core::message::Body;
use littleraft_core::{
    Change, ChangeError, Member, MemberId, Membership, Message, Now, Rejection, State,
};

use crate::addresses::is_valid_address;
use crate::engine::Engine;
use crate::identity::is_same_address;
use crate::raw::RawStateMachine;

/// Returns the reply to a join request, and the request itself if it must go to the leader.
pub fn answer<M: RawStateMachine>(
    engine: &mut Engine<M>,
    now: Now,
    mut message: Message,
) -> Vec<Message> {
    let (Body::Join(request), joiner) = (&message.body, message.from) else {
        return Vec::new();
    };
    if !is_valid_address(&request.address) || joiner.replica.0 == 0 || joiner.directory_id == 0 {
        return Vec::new();
    }
    let (raft, mut forward_to) = (engine.raft(), None);
    let committed = raft.committed_membership();
    let outcome = if ![0, raft.config().cluster].contains(&message.cluster) {
        JoinOutcome::Rejected(JoinRejection::OtherCluster)
    } else if committed.membership.contains(joiner) {
        JoinOutcome::Accepted(committed)
    } else if raft.state() == State::Leader && raft.config().witness {
        // The joiner may discard its data once it is admitted, and a witness cannot replace that.
        JoinOutcome::Rejected(JoinRejection::NoLeader)
    } else if raft.state() == State::Leader {
        JoinOutcome::Rejected(admit(engine, now, joiner, request))
    } else if raft.leader().is_some() {
        // Only a forwarded request names a recipient, and it is not forwarded again.
        forward_to = raft.leader().filter(|_| message.to.directory_id == 0);
        JoinOutcome::Rejected(JoinRejection::InProgress)
    } else {
        JoinOutcome::Rejected(JoinRejection::NoLeader)
    };
    let reply = JoinReply {
        address: request.address.clone(),
        process: message.process,
        outcome,
    };
    let mut messages = vec![*engine.raft().message(joiner, Body::JoinReply(reply.into()))];
    if let Some(leader) = forward_to {
        message.to = leader;
        messages.push(message);
    }
    messages
}

/// Starts to add the joiner if possible, and returns why it is not a member yet.
fn admit<M: RawStateMachine>(
    engine: &mut Engine<M>,
    now: Now,
    joiner: MemberId,
    request: &JoinRequest,
) -> JoinRejection {
    let membership = engine.raft().membership();
    if membership.contains(joiner) {
        return JoinRejection::InProgress;
    }
    let reason = match plan_change(membership, joiner, request).map(|it| engine.admit(now, it)) {
        Err(reason) => reason,
        Ok(Err(Rejection::Change(ChangeError::StillActive(_)))) => JoinRejection::StillActive,
        Ok(_) => return JoinRejection::InProgress,
    };
    let (id, address) = (joiner.replica, &request.address);
    engine.warn(
        now,
        format!("cannot admit replica {id} at {address}: {reason}"),
    );
    reason
}

/// Returns the change that adds the joiner. It may only take a member's place at that member's
/// recorded address, so that a leftover process or a test instance cannot.
pub(super) fn plan_change(
    membership: &Membership,
    joiner: MemberId,
    request: &JoinRequest,
) -> Result<Change, JoinRejection> {
    let is_here = |member: &&Member| is_same_address(&member.address, &request.address);
    let listed = membership.member(joiner.replica);
    let at_address = listed
        .filter(is_here)
        .or(membership.members.iter().find(is_here));
    if listed.or(at_address).is_none() && !request.may_add {
        return Err(JoinRejection::NotListed);
    }
    // An operator who has added a member has consented to it, as in etcd.
    let is_expected = request.may_add && at_address.is_some_and(|it| it.directory_id.is_none());
    if request
        .token_hash
        .is_some_and(|hash| hash != membership.token_hash)
        && !is_expected
    {
        return Err(JoinRejection::Token);
    }
    match (at_address, listed) {
        (Some(other), _) if other.id != joiner.replica => Err(JoinRejection::AddressOf(other.id)),
        (Some(own), _) if own.witness != request.witness => Err(JoinRejection::Witness),
        (Some(_), _) => Ok(Change::Claim(joiner)),
        (None, Some(own)) => Err(JoinRejection::OtherAddress(own.address.clone())),
        (None, None) => Ok(Change::Add(Member {
            directory_id: Some(joiner.directory_id),
            witness: request.witness,
            ..Member::voter(joiner.replica, &request.address)
        })),
    }
}
