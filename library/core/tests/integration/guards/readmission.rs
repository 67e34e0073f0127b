//! When a replica requests re-admission, and when the leader grants it.

use littleraft_core::message::Body;
use littleraft_core::{Input, InstanceId, LogId, Membership, Message, ReplicaId};

use super::replica::{
    INSTANCE, MS, Replica, empty_append, from, members, members_of, pre_vote, rebound,
};

/// Delivers a message for the directory 901, and returns whether the replica requests re-admission.
fn requests_readmission(replica: &mut Replica, mut message: Message) -> bool {
    message.to_directory_id = Some(901);
    let effects = replica.receive(message);
    effects.sent(|body| matches!(body, Body::Readmit { .. }))
}

fn from_leader() -> Message {
    from(2, Body::AppendEntries(empty_append()))
}

/// Returns a replica whose only entry is an uncommitted membership with this instance id.
fn with_log_of(instance: Option<InstanceId>) -> Replica {
    let membership = |version, instance| Membership {
        instance,
        ..rebound(version, 1)
    };
    let mut replica = Replica::new(membership(1, None));
    replica.append(membership(2, instance), 0);
    replica
}

#[test]
fn replica_without_data_of_the_cluster_records_its_replacement() {
    for mut replica in [Replica::new(rebound(1, 1)), with_log_of(None)] {
        assert!(requests_readmission(&mut replica, from_leader()));
        assert!(replica.hard_state.replaced_in.is_some());
    }
}

#[test]
fn log_of_the_same_instance_requests_readmission() {
    let mut replica = with_log_of(Some(INSTANCE));
    assert!(requests_readmission(&mut replica, from_leader()));
    assert_eq!(replica.hard_state.replaced_in, None);
}

#[test]
fn log_of_another_instance_does_not_request_readmission() {
    let mut replica = with_log_of(Some(InstanceId {
        random: 1,
        ..INSTANCE
    }));
    assert!(!requests_readmission(&mut replica, from_leader()));
}

#[test]
fn candidate_gets_a_request_only_from_a_replaced_directory() {
    let mut replica = Replica::new(rebound(1, 1));
    assert!(!requests_readmission(&mut replica, pre_vote(3)));
    replica.receive(from(2, Body::Replaced(1)));
    assert!(requests_readmission(&mut replica, pre_vote(3)));
}

/// Returns a leader that has heard only from member 2 for more than ten election timeouts.
fn leader(membership: Membership) -> Replica {
    let mut leader = Replica::new(membership).elected();
    leader.clock += 5_000 * MS;
    leader.propose_command();
    leader.acknowledge(2, leader.clock, 0);
    leader
}

/// Requests that member 3 replace the directory `of`, and returns whether the leader demotes it
/// after member 2 has persisted the probe.
fn demotes(leader: &mut Replica, of: u64) -> bool {
    let last = LogId::default();
    let mut request = from(3, Body::Readmit { of, last });
    request.from_directory_id = 903;
    leader.receive(request.clone());
    leader.acknowledge(2, leader.clock, 0);
    leader.receive(request);
    leader.raft.membership().is_joint()
}

#[test]
fn request_to_replace_an_earlier_directory_is_ignored() {
    let mut leader = leader(members(1));
    assert!(!demotes(&mut leader, 555));
    assert!(demotes(&mut leader, 103));
}

#[test]
fn demotion_waits_for_a_leadership_transfer() {
    let mut leader = leader(members(1));
    leader.step(Input::TransferLeadership(Some(ReplicaId(2))));
    assert!(!demotes(&mut leader, 103));
}

#[test]
fn demotion_needs_only_a_quorum_of_the_remaining_voters() {
    let mut leader = leader(members_of(1, &[1, 2, 3, 4, 5]));
    assert!(!demotes(&mut leader, 103));
    leader.acknowledge(4, leader.clock, 0);
    assert!(!demotes(&mut leader, 103), "member 4 lacks the probe");
    leader.acknowledge(4, leader.clock, 0);
    assert!(demotes(&mut leader, 103));
}
