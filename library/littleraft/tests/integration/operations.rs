//! Pending operations that end with a timeout or a stop.

use std::time::Duration;

use littleraft::disk::MemoryDisk;
use littleraft::error::{ProposeError, Unavailable, UnknownCause};
use littleraft::request::ProposeOptions;
use littleraft::status::Status;

use crate::common::{Journal, Journals, TIMEOUT, VirtualTime, test_builder, timing, wait};

fn timeout(time: Duration) -> ProposeOptions {
    ProposeOptions::new().timeout(time)
}

#[test]
fn command_without_leader_times_out() {
    let cluster = Journals::new(3);
    let leader = cluster.leader();
    let first = wait(cluster.at(leader).propose_with("first".into(), timeout(TIMEOUT)))
        .expect("proposal should succeed");
    assert_eq!(first.response, 1);
    let status = wait(cluster.at(leader).status_when(move |status| status.applied >= first.index));
    assert!(status.is_ok());
    cluster.hub.isolate(leader);
    let short = Duration::from_millis(100);
    let lost = wait(cluster.at(leader).propose_with("lost".into(), timeout(short)));
    assert_eq!(
        lost,
        Err(ProposeError::Unknown(UnknownCause::Timeout)),
        "the entry is already in the log"
    );
    let has_no_leader = |status: &Status| status.leader.is_none();
    wait(cluster.at(leader).status_when(has_no_leader)).expect("leader should step down");
    let none = wait(cluster.at(leader).propose_with("none".into(), timeout(short)));
    assert_eq!(none, Err(Unavailable::NoLeader.into()));
}

#[test]
fn stop_completes_all_pending_operations() {
    let _time = VirtualTime::start();
    let builder = test_builder(1).members([(1, "1"), (2, "2")]);
    let builder = builder.disk(MemoryDisk::new()).timing(timing());
    let replica = builder.start(Journal::default).expect("replica should start");
    let proposed = replica.propose_with("x".into(), timeout(TIMEOUT));
    let never = replica.status_when(|status| status.leader.is_some());
    wait(replica.stop()).expect("replica should stop cleanly");
    assert_eq!(wait(proposed), Err(Unavailable::Stopped.into()));
    wait(never).expect_err("waiting for a status should fail after the stop");
}
