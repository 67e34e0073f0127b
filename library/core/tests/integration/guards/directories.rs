//! How a replica distinguishes the data directories of one replica id.

use std::time::Duration;

use littleraft_core::message::{Body, RequestVote, VoteKind};
use littleraft_core::{
    Change, Input, Instant, LogId, MemberId, Rejection, Replacement, ReplicaId, Role, RpcId,
};

use super::replica::{MS, Replica, from, members, members_of, pre_vote, replaced};

#[test]
fn message_with_own_id_is_ignored() {
    assert!(!Replica::new(members(1)).accepts(pre_vote(1)));
}

#[test]
fn two_directories_do_not_share_a_vote() {
    let recipient_of_vote = |voter: &mut Replica, directory_id| {
        let request = RequestVote {
            rpc_id: RpcId(1),
            kind: VoteKind::Vote,
            last_log: LogId::new(100, 1),
            sent_at: Instant::ZERO,
            timeout_estimate: Duration::ZERO,
        };
        let mut message = from(3, Body::RequestVote(request));
        message.from.directory_id = directory_id;
        let reply = voter.receive(message).messages.pop()?;
        let is_granted = matches!(reply.body, Body::RequestVoteReply(reply) if reply.vote_granted);
        is_granted.then_some(reply.to.directory_id)
    };
    // The voter may have missed the addition of the candidate.
    for membership in [members(1), members_of(1, &[1, 2])] {
        let mut voter = Replica::new(membership.clone());
        assert_eq!(recipient_of_vote(&mut voter, 103), Some(103));
        let mut voter = Replica::with(membership, |_, state| *state = voter.hard_state);
        assert_eq!(recipient_of_vote(&mut voter, 103), Some(103));
        assert_eq!(recipient_of_vote(&mut voter, 903), None);
    }
}

#[test]
fn claim_waits_for_a_leadership_transfer() {
    let mut leader = Replica::new(members(1)).elected();
    leader.clock += 5_000 * MS;
    leader.propose_command();
    leader.acknowledge(2, leader.clock, 0);
    let claim = |leader: &Replica| {
        let change = Change::Claim(MemberId::new(3, 903));
        leader.raft.clone().change_membership(leader.now(), change)
    };
    assert_eq!(claim(&leader), Ok(()));
    leader.step(Input::TransferLeadership(Some(ReplicaId(2))));
    assert_eq!(claim(&leader), Err(Rejection::Transferring));
}

#[test]
fn replacement_is_not_ready_in_the_joint_membership() {
    let mut joint = replaced(2, 1);
    joint.members[0].replacement = Some(Replacement { directory_id: 101, is_promoted: true });
    assert!(!Replica::new(joint.clone()).raft.is_committed_voter());
    assert!(Replica::new(joint.leave_joint()).raft.is_committed_voter());
}

#[test]
fn voter_is_ready_once_its_promotion_is_committed() {
    assert!(!Replica::new(replaced(1, 1)).raft.is_committed_voter());
    let mut joint = members(1);
    joint.members[0].role = Some(Role::Learner);
    let mut replica = Replica::new(joint);
    assert!(!replica.raft.is_committed_voter());
    replica.append(members(2), 0);
    assert!(!replica.raft.is_committed_voter());
    replica.append(members(3), 1);
    assert!(replica.raft.is_committed_voter());
}
