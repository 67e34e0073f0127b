//! Membership changes under failures. The reported outcome must always be accurate.
#![allow(missing_docs)]

mod common;

use std::time::Duration;

use common::{Dir, TestCluster, Journal, members, outcome, timing, until};
use little_raft::cluster::{MemberChange, Membership, ReplicaId};
use little_raft::error::{ChangeError, MembersError, StopReason};
use little_raft::storage::{MemoryStorage, Storage};
use little_raft::{Pending, Replica};

fn soon() -> MemberChange {
    MemberChange::new().within(Duration::from_secs(1))
}

fn voters(membership: &Membership) -> Vec<u64> {
    membership.voters().map(|id| id.0).collect()
}

/// Starts a new replica, which becomes a member once it is added.
fn joining(group: &TestCluster, id: u64) -> Replica<Journal> {
    let cluster = group.at(group.leader()).status().cluster_id;
    let builder = Replica::builder(id)
        .members([(id, "")])
        .bootstrap(|bootstrap| bootstrap.wait_to_be_added = true)
        .bootstrap(|bootstrap| bootstrap.cluster_id = Some(cluster));
    let builder = builder.storage(MemoryStorage::new()).timing(timing());
    let builder = builder.cluster(group.hub.link(id));
    builder.start(Journal::default).expect("replica should start")
}

/// Returns all memberships in a log, in order.
fn history(storage: &MemoryStorage) -> Vec<Membership> {
    let log = storage.reader();
    let entries = (1..).map_while(|index| log.entries(index, index, usize::MAX).ok()?.pop());
    entries.filter_map(|entry| entry.membership()).collect()
}

/// Waits until the leader has completed its automatic membership changes, and returns the
/// membership version.
fn settled(group: &TestCluster) -> u64 {
    until("the data directories are bound", || {
        let statuses: Vec<_> = group.running().map(Replica::status).collect();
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
fn cut_off(group: &TestCluster, change: MemberChange) -> Lost {
    settled(group);
    let old = group.leader();
    group.hub.isolate(old);
    // The commands before the change make the old log longer than the new one.
    let lost: Vec<_> = (0..10)
        .map(|_| group.at(old).propose("lost".into()))
        .collect();
    let change = group.at(old).change_members(change);
    let new = until("another replica is the leader", || {
        let mut others = group.running().filter(|replica| replica.id().0 != old);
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
    let group = TestCluster::with(3, |builder| builder.options(|options| options.snapshot_entries = 20));
    let Lost { new, change } = cut_off(&group, MemberChange::new().add(4, "four"));
    let log = group.storages[new as usize - 1].reader();
    until("the log is compacted past the change", || {
        outcome(group.at(new).propose("more".into())).expect("a majority should be up");
        let last = group.at(new).status().last;
        (last > 20 && log.entries(20, 20, 1).is_err()).then_some(())
    });
    group.hub.heal();
    assert_eq!(outcome(change), Err(MembersError::Unknown));
    assert_eq!(group.at(new).status().members.len(), 3);
}

/// If another entry was committed in place of the change, or the new leader's log is shorter, the
/// change was definitely not applied and is proposed again.
#[test]
fn p54_change_replaced_by_new_leader_is_retried() {
    let group = TestCluster::new(3);
    let change = MemberChange::new().add_learner(4, "four");
    let Lost { new, change } = cut_off(&group, change);
    group.hub.heal();
    let members = outcome(change).expect("change should eventually succeed");
    assert!(members.member(ReplicaId(4)).is_some());
    until("the new leader has applied the change", || {
        (group.at(new).status().members.len() == 4).then_some(())
    });
}

#[test]
fn add_fails_if_member_is_removed_before_promotion() {
    let group = TestCluster::new(3);
    let (leader, follower) = (group.leader(), group.follower());
    let joins = group
        .at(follower)
        .change_members(MemberChange::new().add(9, "nobody"));
    until("the member is added", || {
        (group.at(leader).status().members.len() == 4).then_some(())
    });
    outcome(
        group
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
    let group = TestCluster::new(3);
    for (id, by) in [(4, group.leader()), (5, group.follower())] {
        let error = outcome(group.at(by).change_members(soon().add(id, format!("{id}"))));
        let error = error.expect_err("the new replica should never start");
        let (id, why) = (ReplicaId(id), ChangeError::Lagging(ReplicaId(id), None));
        let members = vec![id];
        assert_eq!(error, MembersError::NotCaughtUp { members, why });
        let error = outcome(group.at(by).change_members(soon().promote(id)));
        let error = error.expect_err("a lagging learner should not be promoted").to_string();
        let text = format!("replica {id} is unreachable");
        assert!(error.contains(&text), "{error}");
        outcome(group.at(by).change_members(soon().remove(id))).expect("removal should succeed");
    }
}

/// The leader supplies the ids, as the core's scenario `p35_change_without_quorum_is_rejected` shows.
#[test]
fn no_quorum_error_names_unreachable_members() {
    let error = ChangeError::NoQuorum(vec![ReplicaId(3), ReplicaId(5)]);
    let text = MembersError::Refused(error).to_string();
    let begin = "there would be no quorum without replica 3, replica 5 (currently unreachable)";
    assert!(text.starts_with(begin), "{text}");
}

#[test]
fn replacement_swaps_voters_in_one_step() {
    let group = TestCluster::new(3);
    let (leader, old) = (group.leader(), group.follower());
    let new = joining(&group, 4);
    let change = MemberChange::new().replace(old, 4, "four");
    let members = outcome(group.at(leader).change_members(change)).expect("replacement should succeed");
    let rest = (1..=4).filter(|id| *id != old).collect::<Vec<u64>>();
    assert_eq!(voters(&members), rest);
    let reason = until("the replaced replica stops", || group.at(old).status().stopped);
    assert_eq!(reason, StopReason::Removed);
    outcome(new.propose("on".into())).expect("proposal should succeed");
    for members in history(&group.storages[leader as usize - 1]) {
        let count = voters(&members).len();
        assert!(
            members.is_joint() || count == 3,
            "an intermediate membership had {count} voters"
        );
    }
}

#[test]
fn follower_can_remove_itself() {
    let group = TestCluster::new(3);
    let follower = group.follower();
    let away = MemberChange::new().remove(follower);
    let left = outcome(group.at(follower).change_members(away)).expect("removal should succeed");
    let others: Vec<u64> = (1..=3).filter(|id| *id != follower).collect();
    assert_eq!(voters(&left), others);
    let reason = until("the removed replica stops", || group.at(follower).status().stopped);
    assert_eq!(reason, StopReason::Removed);
    let members = group.at(others[0]).status().members;
    let stay: Vec<u64> = members.iter().map(|member| member.id.0).collect();
    assert_eq!(stay, others);
}

#[test]
fn single_voter_is_replaced() {
    let group = TestCluster::new(1);
    let new = joining(&group, 2);
    let change = MemberChange::new().replace(1, 2, "two");
    let members = outcome(group.at(1).change_members(change)).expect("replacement should succeed");
    assert_eq!(voters(&members), [2]);
    outcome(new.propose("on".into())).expect("proposal should succeed");
}

#[test]
fn replaced_member_votes_until_new_one_catches_up() {
    let group = TestCluster::new(3);
    let (leader, old) = (group.leader(), group.follower());
    let change = soon().replace(old, 4, "four");
    let error = outcome(group.at(leader).change_members(change)).expect_err("replica 4 should not be running");
    let (members, why) = (vec![ReplicaId(4)], ChangeError::Lagging(ReplicaId(4), None));
    assert_eq!(error, MembersError::NotCaughtUp { members, why });
    let error = error.to_string();
    assert!(error.contains("replica 4 is unreachable"), "{error}");
    let newest = history(&group.storages[leader as usize - 1]).pop();
    assert_eq!(voters(&newest.expect("log should contain a membership")), [1, 2, 3]);
    let _new = joining(&group, 4);
    let reason = until("the replaced replica stops", || group.at(old).status().stopped);
    assert_eq!(reason, StopReason::Removed);
}

#[test]
fn replacement_continues_after_requesting_replica_stops() {
    let mut group = TestCluster::new(3);
    let (leader, asked) = (group.leader(), group.follower());
    let old = (1..=3)
        .find(|id| ![leader, asked].contains(id))
        .expect("a third replica should exist");
    let change = MemberChange::new().replace(old, 4, "four");
    let replaced = group.at(asked).change_members(change);
    until("replica 4 is added", || {
        (group.at(leader).status().members.len() == 4).then_some(())
    });
    group.kill(asked);
    assert_eq!(outcome(replaced), Err(MembersError::Unknown));
    let _new = joining(&group, 4);
    let reason = until("the replaced replica stops", || group.at(old).status().stopped);
    assert_eq!(reason, StopReason::Removed);
}

#[test]
fn invalid_replacement_is_rejected_without_changes() {
    let group = TestCluster::new(3);
    let version = settled(&group);
    let refused = [
        (soon().replace(9, 4, "four"), "replica 9 is not a member"),
        (
            soon().replace(1, 3, "three"),
            "replica 3 is already a member",
        ),
        (
            soon().replace(1, 4, "four").expecting(version + 7),
            "not at",
        ),
        (
            soon().replace(1, 4, "four").remove(1).remove(2).remove(3),
            "no voter would remain",
        ),
    ];
    for (change, text) in refused {
        for id in [group.leader(), group.follower()] {
            let error = outcome(group.at(id).change_members(change.clone()));
            let error = error.expect_err("change should be rejected").to_string();
            assert!(error.contains(text), "{error}");
            assert!(error.contains("nothing was changed"), "{error}");
        }
    }
    assert_eq!(settled(&group), version);
}

#[test]
fn empty_change_zero_id_and_bad_address_are_rejected() {
    let dir = Dir::new("no-change");
    let builder = Replica::builder(1).members(members(1)).timing(timing());
    let replica = builder.data_dir(&dir.0).start(Journal::default);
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
    let refused = [
        (soon(), MembersError::Empty),
        (
            soon().add_learner(0, "localhost:7001"),
            MembersError::ZeroId,
        ),
        (soon().replace(1, 0, "localhost:7001"), MembersError::ZeroId),
        (soon().add(2, "localhost"), bad_address("localhost")),
        (soon().add(2, "localhost:0"), bad_address("localhost:0")),
        (soon().set_address(1, ":7001"), bad_address(":7001")),
        (
            soon().set_address(1, "http://a:1"),
            bad_address("http://a:1"),
        ),
    ];
    for (change, error) in refused {
        assert_eq!(outcome(replica.change_members(change)), Err(error));
    }
    assert_eq!(replica.status().members_version, version);
    let change = soon().add_learner(2, "[::1]:7001");
    outcome(replica.change_members(change)).expect("an IPv6 address should be valid");
}
