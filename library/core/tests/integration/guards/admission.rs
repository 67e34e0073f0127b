//! Which data directories and incarnations a replica accepts messages from.

use little_raft_core::{Change, InstanceId, Membership, Message, Proposal, RaftEvent, ReplicaId};

use super::replica::{INSTANCE, Replica, members, pre_vote, rebound};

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
fn older_instance_does_not_stop_a_cluster_with_several_members() {
    let instance = Some(InstanceId {
        created: 0,
        ..INSTANCE
    });
    let effects = Replica::new(members(1)).receive(Message {
        instance,
        ..pre_vote(3)
    });
    assert!(!effects.reported(|event| matches!(event, RaftEvent::Duplicate(_))));
}
