//! Which data directories and incarnations a replica accepts messages from.

use littleraft_core::message::{Body, RequestVote, VoteKind};
use littleraft_core::{Change, LogId, Membership, Message, Proposal, ReplicaId, Role};

use super::replica::{Replica, members, members_of, pre_vote, rebound};

/// Returns a message from a directory of member 3 that claims to be bound in this version.
fn claim(directory_id: u64, bound_in: u64) -> Message {
    Message {
        from_directory_id: directory_id,
        bound_in,
        ..pre_vote(3)
    }
}

fn in_incarnation(incarnation: u64) -> Message {
    Message {
        incarnation,
        ..pre_vote(3)
    }
}

#[test]
fn message_with_own_id_is_ignored() {
    assert!(!Replica::new(members(1)).accepts(pre_vote(1)));
}

#[test]
fn new_directory_does_not_inherit_the_incarnation() {
    let mut replica = Replica::new(members(1));
    assert!(replica.accepts(in_incarnation(50)));
    assert!(replica.accepts(claim(903, 5)));
}

#[test]
fn incarnation_numbers_wrap_around() {
    let mut replica = Replica::new(members(1));
    assert!(replica.accepts(in_incarnation(u64::MAX)));
    assert!(replica.accepts(in_incarnation(5)));
    assert!(!replica.accepts(in_incarnation(u64::MAX)));
}

#[test]
fn only_a_newer_binding_replaces_a_directory() {
    let mut replica = Replica::new(members(5));
    assert!(!replica.accepts(claim(903, 4)));
    assert!(!replica.accepts(claim(903, 5)));
    assert!(replica.accepts(claim(903, 6)));
}

#[test]
fn delayed_message_does_not_weaken_a_binding() {
    let mut replica = Replica::new(members(1));
    assert!(replica.accepts(claim(903, 5)));
    assert!(replica.accepts(claim(903, 0)));
    assert!(!replica.accepts(claim(103, 3)));
}

#[test]
fn claimed_binding_lasts_until_the_log_reaches_its_version() {
    let mut replica = Replica::new(members(1));
    assert!(replica.accepts(claim(903, 3)));
    replica.append(members(2), 0);
    assert!(replica.accepts(claim(903, 0)));
    replica.append(members(3), 0);
    assert!(!replica.accepts(claim(903, 0)));
}

#[test]
fn binding_without_the_local_instance_id_is_ignored() {
    let message = Message {
        instance: None,
        ..claim(903, 5)
    };
    assert!(!Replica::new(members(1)).accepts(message));
}

#[test]
fn replica_without_an_instance_id_accepts_a_newer_binding() {
    let membership = Membership {
        instance: None,
        ..members(1)
    };
    assert!(Replica::new(membership).accepts(claim(903, 5)));
}

#[test]
fn leader_accepts_only_the_bindings_in_its_log() {
    let mut leader = Replica::new(members(1)).elected();
    assert!(!leader.accepts(claim(903, 99)));
    assert!(leader.accepts(claim(103, 99)));
    leader.propose(Proposal::changes(&vec![Change::Bind(ReplicaId(3), 903)]));
    assert!(!leader.accepts(claim(103, 99)));
}

#[test]
fn unbound_directory_claims_no_binding() {
    let replies = Replica::new(rebound(5, 1)).receive(pre_vote(3)).messages;
    assert_eq!(replies[0].bound_in, 0);
}

#[test]
fn instance_id_from_before_a_restore_is_not_adopted() {
    let restored = Replica::with(members(1), |config, _| config.cluster = 10);
    assert_eq!(restored.raft.instance(), None);
}

#[test]
fn two_directories_do_not_share_a_vote() {
    let recipient_of_vote = |voter: &mut Replica, message: Message| {
        let request = RequestVote {
            number: 1,
            kind: VoteKind::Vote,
            last: LogId::new(100, 1),
            sent: 0,
            estimate: 0,
        };
        let reply = voter
            .receive(Message {
                body: Body::RequestVote(request),
                ..message
            })
            .messages
            .pop()?;
        let is_granted = matches!(reply.body, Body::RequestVoteReply(reply) if reply.granted);
        is_granted.then_some(reply.to_directory_id)
    };
    // The voter may have missed the addition of the candidate.
    for membership in [members(1), members_of(1, &[1, 2])] {
        let mut voter = Replica::new(membership.clone());
        assert_eq!(
            recipient_of_vote(&mut voter, claim(103, 1)),
            Some(Some(103))
        );
        let mut voter = Replica::with(membership, |_, state| *state = voter.hard_state);
        assert_eq!(
            recipient_of_vote(&mut voter, claim(103, 1)),
            Some(Some(103))
        );
        assert_eq!(recipient_of_vote(&mut voter, claim(903, 2)), None);
    }
}

#[test]
fn voter_is_ready_once_its_promotion_is_committed() {
    assert!(!Replica::new(rebound(1, 1)).raft.is_committed_voter());
    let mut joint = members(1);
    joint.members[0].role = Some(Role::Learner);
    let mut replica = Replica::new(joint);
    assert!(!replica.raft.is_committed_voter());
    replica.append(members(2), 0);
    assert!(!replica.raft.is_committed_voter());
    replica.append(members(3), 1);
    assert!(replica.raft.is_committed_voter());
}
