//! Tests for replicas that run on a copy of a data directory. Copying a data directory is
//! unsupported, and is not detected in general, but it must not stop the cluster.

use littleraft::status::State;
use littleraft::{Builder, Replica};
use littleraft_test_support::copy_dir;

use crate::common::hosts::{FIRST, Hosts, await_status, find_leader};
use crate::common::{Journal, read_commands, stop, wait};

/// The host whose volume has the copy.
const COPY: u64 = 4;

/// Returns a leader and two followers. The data directory of the first follower was copied before
/// its last restart.
fn cluster_with_copy(hosts: &Hosts) -> [Replica<Journal>; 3] {
    let mut replicas = hosts.start_three();
    let leader = find_leader(&replicas);
    replicas.swap(0, leader);
    let [leader, follower, other] = replicas;
    let id = follower.id().0;
    stop([follower]);
    copy_dir(&hosts.data(id), &hosts.data(COPY));
    let follower = hosts.start(hosts.initial(id, 3));
    wait(follower.propose("b".into())).expect("proposal should succeed");
    [leader, follower, other]
}

/// Returns a builder for a replica that uses the copied data directory.
fn copy_of(hosts: &Hosts, original: &Replica<Journal>) -> Builder<Journal> {
    hosts.initial(original.id().0, 3).data_dir(hosts.data(COPY))
}

#[test]
fn member_restored_from_copy_catches_up() {
    let hosts = Hosts::new();
    let [leader, follower, _other] = cluster_with_copy(&hosts);
    let term = leader.status().term;
    let copy = copy_of(&hosts, &follower);
    stop([follower]);
    let restored = hosts.start(copy);
    wait(leader.propose("c".into())).expect("proposal should succeed");
    assert_eq!(read_commands(&restored), [FIRST, "b", "c"]);
    assert_eq!(leader.status().term, term);
}

#[test]
fn running_copy_does_not_displace_original() {
    let hosts = Hosts::tcp();
    let [leader, follower, other] = cluster_with_copy(&hosts);
    // With the other follower stopped, the leader needs the original replica (not its copy) to form
    // a quorum.
    stop([other]);
    // The copy listens on an address that is not in the membership.
    let copy = hosts.start(copy_of(&hosts, &follower).listen(hosts.address(COPY)));
    await_status(&copy, |status| status.state != State::Follower);
    wait(leader.propose("c".into())).expect("proposal should succeed");
}
