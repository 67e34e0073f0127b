//! Membership changes through the public API.

use littleraft::Replica;
use littleraft::disk::MemoryDisk;
use littleraft::error::{MembersError, StopReason};
use littleraft::membership::{MemberChange, Membership};

use crate::common::hosts::{Hosts, await_healthy, await_status};
use crate::common::log::offline_log;
use crate::common::{
    Journal, Journals, reduce_voters, stop, test_builder, timing, until, until_some, wait,
};

fn voters(membership: &Membership) -> Vec<u64> {
    membership.voters().map(|id| id.0).collect()
}

/// Starts a new replica, which becomes a member once it is added.
fn joining(id: u64) -> Replica<Journal> {
    let builder = test_builder(id).idle(id);
    let builder = builder.disk(MemoryDisk::new()).timing(timing());
    builder.start(Journal::default).expect("replica should start")
}

/// Returns all memberships in the log of a stopped replica, in order.
fn history(cluster: &Journals, id: u64) -> Vec<littleraft_core::Membership> {
    let disk = cluster.disks[id as usize - 1].clone();
    let log = offline_log(disk, format!("little-raft-{id}"));
    assert_eq!(log.restored().base.position.index, 0, "log was compacted");
    let entries = log.restored().memberships.iter();
    entries.filter_map(|entry| entry.membership()).collect()
}

#[test]
fn replacement_swaps_voters_in_one_step() {
    let mut cluster = Journals::new(3);
    let leader = cluster.leader();
    let old = cluster.follower();
    let new = joining(4);
    let change = MemberChange::new().replace(old, 4, "4");
    let members =
        wait(cluster.at(leader).change_members(change)).expect("replacement should succeed");
    let expected = (1..=4).filter(|id| *id != old).collect::<Vec<u64>>();
    assert_eq!(voters(&members), expected);
    let reason = until_some("the replaced replica stops", || cluster.at(old).status().stopped);
    assert_eq!(reason, StopReason::Removed);
    let membership = cluster.at(old).status().membership;
    assert_eq!(membership.member(old), None);
    wait(new.propose("on".into())).expect("proposal should succeed");
    cluster.kill(leader);
    let history = history(&cluster, leader);
    assert!(history.iter().any(|members| members.is_joint()));
    for members in history {
        let count = members.voters().count();
        assert!(members.is_joint() || count == 3, "an intermediate membership had {count} voters");
    }
}

/// A host with a new disk gets a new id, but keeps its address.
#[test]
fn replacement_keeps_the_address() {
    let changes: [fn(&str) -> MemberChange; 2] = [
        |address| MemberChange::new().replace(3, 4, address),
        |address| MemberChange::new().remove(3).add(4, address),
    ];
    for change in changes {
        let hosts = Hosts::new();
        let old = 3;
        let [first, _second, third] = hosts.start_three();
        stop([third]);
        hosts.wipe(old);
        let fourth = hosts.start(hosts.builder_on(old, 4).idle(hosts.address(old)));
        let members = wait(first.change_members(change(hosts.address(old)))).unwrap();
        assert_eq!(voters(&members), [1, 2, 4]);
        await_healthy(&fourth);
    }
}

#[test]
fn promotion_waits_for_the_learner() {
    let hosts = Hosts::new();
    let first = hosts.start(hosts.initial(1, 1));
    for id in [2, 3] {
        let change = MemberChange::new().add_learner(id, hosts.address(id));
        wait(first.change_members(change)).unwrap();
    }
    let promote = |id: u64| MemberChange::new().promote(id);
    wait(first.change_members(promote(3).no_wait_for_promotion())).unwrap_err();
    let [second, third] = [2, 3].map(|id| first.change_members(promote(id)));
    let _learners = [2, 3].map(|id| hosts.start(hosts.joining(id, 1)));
    assert!(wait(second).unwrap().voters().any(|id| id.0 == 2));
    assert!(wait(third).unwrap().voters().any(|id| id.0 == 3));
}

#[test]
fn status_reports_whether_the_others_form_a_majority() {
    let hosts = Hosts::new();
    let [first, _second, third] = hosts.start_three();
    await_status(&first, |status| status.others_form_majority);
    stop([third]);
    await_status(&first, |status| !status.others_form_majority);
}

#[test]
fn follower_can_remove_itself() {
    let cluster = Journals::new(3);
    let follower = cluster.follower();
    let removal = MemberChange::new().remove(follower);
    let membership = reduce_voters(cluster.at(follower), removal);
    let others: Vec<u64> = (1..=3).filter(|id| *id != follower).collect();
    assert_eq!(voters(&membership), others);
    let reason = until_some("the removed replica stops", || cluster.at(follower).status().stopped);
    assert_eq!(reason, StopReason::Removed);
    // A replica may acknowledge the change before it publishes its status.
    until("the status lists only the remaining members", || {
        let members = cluster.at(others[0]).status().membership.members.clone();
        let remaining: Vec<u64> = members.iter().map(|member| member.id.0).collect();
        remaining == others
    });
}

#[test]
fn empty_change_zero_id_and_bad_address_are_rejected() {
    let hosts = Hosts::tcp();
    let replica = hosts.try_start(hosts.initial(1, 1));
    let replica = replica.expect("replica should start");
    wait(replica.read(|_| ())).expect("read should succeed");
    let version = replica.status().membership.version;
    let invalid = |text: &str| MembersError::Invalid(text.into());
    let empty = invalid("the membership change is empty; specify at least one change");
    let zero_id =
        invalid("0 is not a valid replica id; use a positive id that has never been used");
    let bad_address =
        |address| invalid(&format!("the address {address:?} is invalid; expected host:port"));
    let rejected = [
        (MemberChange::new(), empty),
        (MemberChange::new().add_learner(0, "localhost:7001"), zero_id.clone()),
        (MemberChange::new().replace(1, 0, "localhost:7001"), zero_id),
        (MemberChange::new().add(2, "localhost"), bad_address("localhost")),
        (MemberChange::new().add(2, "localhost:0"), bad_address("localhost:0")),
        (MemberChange::new().set_address(1, ":7001"), bad_address(":7001")),
        (MemberChange::new().set_address(1, "http://a:1"), bad_address("http://a:1")),
        (
            MemberChange::new().add_learner(2, format!("{}:1", "a".repeat(17 << 20))),
            invalid("the address is too long (17825794 bytes, limit: 1024)"),
        ),
    ];
    for (change, error) in rejected {
        assert_eq!(wait(replica.change_members(change)), Err(error));
    }
    assert_eq!(replica.status().membership.version, version);
    let change = MemberChange::new().add_learner(2, "[::1]:7001");
    wait(replica.change_members(change)).expect("an IPv6 address should be valid");
}
