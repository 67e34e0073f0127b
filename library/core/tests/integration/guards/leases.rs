//! The duration of lease promises and of the leader's lease.

use std::time::Duration;

use littleraft_core::message::Body;
use littleraft_core::{Input, Leases};

use super::replica::{MS, Replica, empty_append, from, members};

/// Returns a replica whose promises last up to two seconds, with a drift bound of 100 ms.
fn replica() -> Replica {
    Replica::with(members(1), |config, _| {
        config.leases = Some(Leases {
            max_duration: Duration::from_secs(2),
            drift: Duration::from_millis(100),
        });
    })
}

#[track_caller]
fn assert_lease_lasts(mut leader: Replica, duration: u64) {
    leader.clock += duration - 1;
    assert!(leader.step(Input::Read(1)).has_read_index);
    leader.clock += 1;
    assert!(!leader.step(Input::Read(2)).has_read_index);
}

#[test]
fn lease_ends_before_the_promise_by_the_drift_bound() {
    let mut leader = replica().elected();
    leader.acknowledge(2, leader.clock, 400 * MS);
    assert_lease_lasts(leader, 300 * MS);
}

#[test]
fn lease_is_limited_by_the_longest_promise() {
    let mut leader = replica().elected();
    leader.acknowledge(2, leader.clock, 60_000 * MS);
    assert_lease_lasts(leader, 1_900 * MS);
}

#[test]
fn timestamp_in_the_future_does_not_extend_the_lease() {
    let mut leader = replica().elected();
    leader.acknowledge(2, leader.clock + 60_000 * MS, 400 * MS);
    assert_lease_lasts(leader, 300 * MS);
}

#[test]
fn delayed_reply_does_not_shorten_the_lease() {
    let mut leader = replica().elected();
    leader.acknowledge(2, leader.clock, 400 * MS);
    leader.acknowledge(2, leader.clock - 200 * MS, 400 * MS);
    assert_lease_lasts(leader, 300 * MS);
}

#[test]
fn new_promise_does_not_shorten_one_from_before_a_restart() {
    let mut follower = replica();
    follower.receive(from(2, Body::AppendEntries(empty_append())));
    follower.clock = 2_000 * MS - 1;
    assert!(!follower.grants_pre_vote());
    follower.clock += 1;
    assert!(follower.grants_pre_vote());
}
