//! Membership changes through the public API.

use littleraft::Replica;
use littleraft::cluster::{MemberChange, Membership};
use littleraft::error::{MembersError, StopReason};
use littleraft::storage::{MemoryStorage, Storage};

use crate::common::{
    Dir, Journal, TestCluster, await_start, members, outcome, test_builder, timing, until,
};

fn voters(membership: &Membership) -> Vec<u64> {
    membership.voters().map(|id| id.0).collect()
}

/// Starts a new replica, which becomes a member once it is added.
fn joining(test_cluster: &TestCluster, id: u64) -> Replica<Journal> {
    let cluster = test_cluster.at(test_cluster.leader()).status().cluster_id;
    let builder = test_builder(id)
        .members([(id, id.to_string())])
        .bootstrap(|bootstrap| bootstrap.wait_to_be_added = true)
        .bootstrap(|bootstrap| bootstrap.cluster_id = Some(cluster));
    let builder = builder.storage(MemoryStorage::new()).timing(timing());
    let builder = builder.cluster(test_cluster.hub.link(id));
    builder
        .start(Journal::default)
        .and_then(await_start)
        .expect("replica should start")
}

/// Returns all memberships in a log, in order.
fn history(storage: &MemoryStorage) -> Vec<Membership> {
    let log = storage.reader();
    let entries = (1..).map_while(|index| log.entries(index, index, usize::MAX).ok()?.pop());
    entries.filter_map(|entry| entry.membership()).collect()
}

#[test]
fn replacement_swaps_voters_in_one_step() {
    let test_cluster = TestCluster::new(3);
    let (leader, old) = (test_cluster.leader(), test_cluster.follower());
    let new = joining(&test_cluster, 4);
    let change = MemberChange::new().replace(old, 4, "4");
    let members = outcome(test_cluster.at(leader).change_members(change))
        .expect("replacement should succeed");
    let rest = (1..=4).filter(|id| *id != old).collect::<Vec<u64>>();
    assert_eq!(voters(&members), rest);
    let reason = until("the replaced replica stops", || {
        test_cluster.at(old).status().stopped
    });
    assert_eq!(reason, StopReason::Removed);
    let membership = test_cluster.at(old).status().membership();
    assert_eq!(membership.member(old.into()), None);
    outcome(new.propose("on".into())).expect("proposal should succeed");
    for members in history(&test_cluster.storages[leader as usize - 1]) {
        let count = voters(&members).len();
        assert!(
            members.is_joint() || count == 3,
            "an intermediate membership had {count} voters"
        );
    }
}

#[test]
fn follower_can_remove_itself() {
    let test_cluster = TestCluster::new(3);
    let follower = test_cluster.follower();
    let away = MemberChange::new().remove(follower);
    let left =
        outcome(test_cluster.at(follower).change_members(away)).expect("removal should succeed");
    let others: Vec<u64> = (1..=3).filter(|id| *id != follower).collect();
    assert_eq!(voters(&left), others);
    let reason = until("the removed replica stops", || {
        test_cluster.at(follower).status().stopped
    });
    assert_eq!(reason, StopReason::Removed);
    // A replica may acknowledge the change before it publishes its status.
    until("the status lists only the remaining members", || {
        let members = test_cluster.at(others[0]).status().members;
        let stay: Vec<u64> = members.iter().map(|member| member.id.0).collect();
        (stay == others).then_some(())
    });
}

#[test]
fn empty_change_zero_id_and_bad_address_are_rejected() {
    let dir = Dir::new("no-change");
    let builder = test_builder(1).members(members(1)).timing(timing());
    let replica = builder
        .data_dir(&dir.0)
        .start(Journal::default)
        .and_then(await_start);
    let replica = replica.expect("replica should start");
    let version = until("the data directory is bound", || {
        let status = replica.status();
        let is_bound = status.members[0].directory_id.is_some();
        is_bound.then_some(status.members_version)
    });
    let bad_address = |address: &str| {
        let address = address.into();
        MembersError::BadAddress { address }
    };
    let rejected = [
        (MemberChange::new(), MembersError::Empty),
        (
            MemberChange::new().add_learner(0, "localhost:7001"),
            MembersError::ZeroId,
        ),
        (
            MemberChange::new().replace(1, 0, "localhost:7001"),
            MembersError::ZeroId,
        ),
        (
            MemberChange::new().add(2, "localhost"),
            bad_address("localhost"),
        ),
        (
            MemberChange::new().add(2, "localhost:0"),
            bad_address("localhost:0"),
        ),
        (
            MemberChange::new().set_address(1, ":7001"),
            bad_address(":7001"),
        ),
        (
            MemberChange::new().set_address(1, "http://a:1"),
            bad_address("http://a:1"),
        ),
    ];
    for (change, error) in rejected {
        assert_eq!(outcome(replica.change_members(change)), Err(error));
    }
    assert_eq!(replica.status().members_version, version);
    let change = MemberChange::new().add_learner(2, "[::1]:7001");
    outcome(replica.change_members(change)).expect("an IPv6 address should be valid");
}
