//! Membership changes under failures. The reported outcome must always be accurate.

use crate::common::{Dir, Journal, TestCluster, await_start, members, outcome, timing, until};
use little_raft::cluster::{MemberChange, Membership, ReplicaId};
use little_raft::error::{ChangeError, MembersError, StopReason};
use little_raft::storage::{MemoryStorage, Storage};
use little_raft::{Pending, Replica};

/// Returns a change that is expected to time out, after the leader has detected a silent member.
fn soon() -> MemberChange {
    MemberChange::new().within(4 * timing().election)
}

fn voters(membership: &Membership) -> Vec<u64> {
    membership.voters().map(|id| id.0).collect()
}

/// Starts a new replica, which becomes a member once it is added.
fn joining(test_cluster: &TestCluster, id: u64) -> Replica<Journal> {
    let cluster = test_cluster.at(test_cluster.leader()).status().cluster_id;
    let builder = Replica::builder(id)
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

/// Waits until the leader has completed its automatic membership changes, and returns the
/// membership version.
fn settled(test_cluster: &TestCluster) -> u64 {
    until("the data directories are bound", || {
        let statuses: Vec<_> = test_cluster.running().map(Replica::status).collect();
        let version = statuses[0].members_version;
        let is_settled = statuses.iter().all(|status| {
            let is_bound = status
                .members
                .iter()
                .all(|member| member.directory_id.is_some());
            is_bound && status.members_version == version && status.committed == status.last
        });
        is_settled.then_some(version)
    })
}

/// Partitions the leader, appends the change to its log only, and waits for a new leader.
fn cut_off(test_cluster: &TestCluster, change: MemberChange) -> Lost {
    settled(test_cluster);
    let old = test_cluster.leader();
    test_cluster.hub.isolate(old);
    // Propose commands before the change, so that the old leader's log is longer than the new
    // leader's.
    let lost: Vec<_> = (0..10)
        .map(|_| test_cluster.at(old).propose("lost".into()))
        .collect();
    let change = test_cluster.at(old).change_members(change);
    let new = until("another replica is the leader", || {
        let mut others = test_cluster
            .running()
            .filter(|replica| replica.id().0 != old);
        let leader = others.find_map(|replica| replica.status().leader)?.0;
        (leader != old).then_some(leader)
    });
    drop(lost);
    Lost { new, change }
}

struct Lost {
    new: u64,
    change: Pending<Membership, MembersError>,
}

/// The old leader catches up from a snapshot, which does not show whether the change was committed.
#[test]
fn p54_change_covered_by_snapshot_has_unknown_outcome() {
    let test_cluster = TestCluster::with(3, |builder| {
        builder.options(|options| options.snapshot_entries = 20)
    });
    let Lost { new, change } = cut_off(&test_cluster, MemberChange::new().add(4, "4"));
    let log = test_cluster.storages[new as usize - 1].reader();
    until("the log is compacted past the change", || {
        outcome(test_cluster.at(new).propose("more".into())).expect("a majority should be up");
        let last = test_cluster.at(new).status().last;
        (last > 20 && log.entries(20, 20, 1).is_err()).then_some(())
    });
    test_cluster.hub.heal();
    assert_eq!(outcome(change), Err(MembersError::Unknown));
    assert_eq!(test_cluster.at(new).status().members.len(), 3);
}

/// If another entry was committed at the index of the change, or the new leader's log ends before
/// that index, the change was definitely not applied and is proposed again.
#[test]
fn p54_change_replaced_by_new_leader_is_retried() {
    let test_cluster = TestCluster::new(3);
    let change = MemberChange::new().add_learner(4, "4");
    let Lost { new, change } = cut_off(&test_cluster, change);
    test_cluster.hub.heal();
    let members = outcome(change).expect("change should eventually succeed");
    assert!(members.member(ReplicaId(4)).is_some());
    until("the new leader has applied the change", || {
        (test_cluster.at(new).status().members.len() == 4).then_some(())
    });
}

#[test]
fn add_fails_if_member_is_removed_before_promotion() {
    let test_cluster = TestCluster::stable(3);
    let (leader, follower) = (test_cluster.leader(), test_cluster.follower());
    let joins = test_cluster
        .at(follower)
        .change_members(MemberChange::new().add(9, "nobody"));
    until("the member is added", || {
        (test_cluster.at(leader).status().members.len() == 4).then_some(())
    });
    outcome(
        test_cluster
            .at(leader)
            .change_members(MemberChange::new().remove(9)),
    )
    .expect("removal should succeed");
    let members = vec![ReplicaId(9)];
    let error = outcome(joins).expect_err("the member should never be promoted");
    assert_eq!(error, MembersError::Undone { members });
    assert!(
        error
            .to_string()
            .contains("replica 9 joined, but was removed or demoted")
    );
}

#[test]
fn add_reports_member_that_never_starts() {
    let test_cluster = TestCluster::new(3);
    for (id, by) in [(4, test_cluster.leader()), (5, test_cluster.follower())] {
        let error = outcome(
            test_cluster
                .at(by)
                .change_members(soon().add(id, format!("{id}"))),
        );
        let error = error.expect_err("the new replica should never start");
        let (id, why) = (ReplicaId(id), ChangeError::Lagging(ReplicaId(id), None));
        let members = vec![id];
        assert_eq!(error, MembersError::NotCaughtUp { members, why });
        let error = outcome(test_cluster.at(by).change_members(soon().promote(id)));
        let error = error
            .expect_err("a lagging learner should not be promoted")
            .to_string();
        let text = format!("replica {id} is unreachable");
        assert!(error.contains(&text), "{error}");
        outcome(
            test_cluster
                .at(by)
                .change_members(MemberChange::new().remove(id)),
        )
        .expect("removal should succeed");
    }
}

/// Checks that the error message lists the unreachable members. The core's scenario test
/// `p35_change_without_quorum_is_rejected` checks that the leader reports the correct ids.
#[test]
fn no_quorum_error_names_unreachable_members() {
    let error = ChangeError::NoQuorum(vec![ReplicaId(3), ReplicaId(5)]);
    let text = MembersError::Rejected(error).to_string();
    let begin = "there would be no quorum without replica 3, replica 5 (unreachable";
    assert!(text.starts_with(begin), "{text}");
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
fn single_voter_is_replaced() {
    let test_cluster = TestCluster::new(1);
    let new = joining(&test_cluster, 2);
    let change = MemberChange::new().replace(1, 2, "2");
    let members =
        outcome(test_cluster.at(1).change_members(change)).expect("replacement should succeed");
    assert_eq!(voters(&members), [2]);
    outcome(new.propose("on".into())).expect("proposal should succeed");
}

#[test]
fn replaced_member_votes_until_new_one_catches_up() {
    let test_cluster = TestCluster::new(3);
    let (leader, old) = (test_cluster.leader(), test_cluster.follower());
    let change = soon().replace(old, 4, "4");
    let error = outcome(test_cluster.at(leader).change_members(change))
        .expect_err("replica 4 should not be running");
    let (members, why) = (vec![ReplicaId(4)], ChangeError::Lagging(ReplicaId(4), None));
    assert_eq!(error, MembersError::NotCaughtUp { members, why });
    let error = error.to_string();
    assert!(error.contains("replica 4 is unreachable"), "{error}");
    let newest = history(&test_cluster.storages[leader as usize - 1]).pop();
    assert_eq!(
        voters(&newest.expect("log should contain a membership")),
        [1, 2, 3]
    );
    let _new = joining(&test_cluster, 4);
    let reason = until("the replaced replica stops", || {
        test_cluster.at(old).status().stopped
    });
    assert_eq!(reason, StopReason::Removed);
}

#[test]
fn replacement_continues_after_requesting_replica_stops() {
    let mut test_cluster = TestCluster::new(3);
    let (leader, asked) = (test_cluster.leader(), test_cluster.follower());
    let old = (1..=3)
        .find(|id| ![leader, asked].contains(id))
        .expect("a third replica should exist");
    let change = MemberChange::new().replace(old, 4, "4");
    let replaced = test_cluster.at(asked).change_members(change);
    until("replica 4 is added", || {
        (test_cluster.at(leader).status().members.len() == 4).then_some(())
    });
    test_cluster.kill(asked);
    assert_eq!(outcome(replaced), Err(MembersError::Unknown));
    let _new = joining(&test_cluster, 4);
    let reason = until("the replaced replica stops", || {
        test_cluster.at(old).status().stopped
    });
    assert_eq!(reason, StopReason::Removed);
}

#[test]
fn invalid_replacement_is_rejected_without_changes() {
    let test_cluster = TestCluster::stable(3);
    let version = settled(&test_cluster);
    let rejected = [
        (
            MemberChange::new().replace(9, 4, "4"),
            "replica 9 is not a member",
        ),
        (
            MemberChange::new().replace(1, 3, "3"),
            "replica 3 is already a member",
        ),
        (
            MemberChange::new()
                .replace(1, 4, "4")
                .expecting(version + 7),
            "membership version mismatch",
        ),
        (
            MemberChange::new()
                .replace(1, 4, "4")
                .remove(1)
                .remove(2)
                .remove(3),
            "no voter would remain",
        ),
    ];
    for (change, text) in rejected {
        for id in [test_cluster.leader(), test_cluster.follower()] {
            let error = outcome(test_cluster.at(id).change_members(change.clone()));
            let error = error.expect_err("change should be rejected").to_string();
            assert!(error.contains(text), "{error}");
            assert!(error.contains("nothing was changed"), "{error}");
        }
    }
    assert_eq!(settled(&test_cluster), version);
}

#[test]
fn empty_change_zero_id_and_bad_address_are_rejected() {
    let dir = Dir::new("no-change");
    let builder = Replica::builder(1).members(members(1)).timing(timing());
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
