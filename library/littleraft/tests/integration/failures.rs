//! The outcomes of requests after a panic, at a limit, or when a leader or its disk fails.

use std::path::Path;
use std::time::Duration;

use littleraft::Replica;
use littleraft::config::Timing;
use littleraft::disk::Disk;
use littleraft::error::{ProposeError, ReadError, StopReason, Unavailable, UnknownCause};
use littleraft::status::{State, Status};
use littleraft_test_support::FaultyDisk;

use crate::common::{Journals, outcome, response, test_config, timing, until, until_some};

#[test]
fn panicking_command_stops_replica_and_fails_requests() {
    let test_cluster = Journals::new(1);
    test_cluster.leader();
    let before = outcome(test_cluster.at(1).propose("fine".into()));
    assert_eq!(before, Ok(1));
    let status = until_some("all entries are applied", || {
        let status = test_cluster.at(1).status();
        (status.applied == status.last_index).then_some(status)
    });
    let pending = test_cluster.at(1).propose("panic".into());
    assert_eq!(
        outcome(pending),
        Err(ProposeError::Unknown(UnknownCause::Stopped))
    );
    let reason = until_some("the replica stops", || test_cluster.at(1).status().stopped);
    let index = status.applied + 1;
    let text = "injected panic".into();
    assert_eq!(reason, StopReason::Command { index, text });
    assert_eq!(
        outcome(test_cluster.at(1).propose("late".into())),
        Err(Unavailable::Stopped.into())
    );
    assert_eq!(
        outcome(test_cluster.at(1).read(|_| ())),
        Err(Unavailable::Stopped.into())
    );
    assert_eq!(
        outcome(test_cluster.at(1).read_stale(|_| ())).map(|stale| stale.value),
        Err(Unavailable::Stopped.into())
    );
}

#[test]
fn panicking_read_does_not_stop_replica() {
    let test_cluster = Journals::new(1);
    let pending = test_cluster
        .at(1)
        .read(|_| -> u8 { panic!("injected panic") });
    assert_eq!(outcome(pending), Err(ReadError::Panicked));
    assert_eq!(outcome(test_cluster.at(1).propose("on".into())), Ok(1));
}

#[test]
fn proposal_from_inside_read_completes() {
    let test_cluster = Journals::new(1);
    let replica = test_cluster.at(1).clone();
    let pending = outcome(
        test_cluster
            .at(1)
            .read(move |_| replica.propose("inner".into())),
    )
    .expect("read should succeed");
    assert_eq!(outcome(pending), Ok(1));
}

#[test]
fn replica_can_be_stopped_from_inside_read() {
    let test_cluster = Journals::new(1);
    let replica = test_cluster.at(1).clone();
    let stopping = outcome(test_cluster.at(1).read(move |_| replica.stop()));
    assert_eq!(outcome(stopping.expect("read should succeed")), Ok(()));
    let reason = until_some("the replica stops", || test_cluster.at(1).status().stopped);
    assert_eq!(reason, StopReason::Requested);
    assert_eq!(outcome(test_cluster.at(1).stop()), Ok(()), "again");
}

#[test]
fn oversized_command_is_rejected() {
    let test_cluster = Journals::new(1);
    let huge = outcome(test_cluster.at(1).propose(vec![0; 17 << 20].into()));
    let Err(ProposeError::TooLarge { max_bytes, .. }) = huge else {
        panic!("{huge:?}")
    };
    let bytes = max_bytes + 1;
    let rejected = outcome(test_cluster.at(1).propose(vec![0; bytes].into()));
    assert_eq!(rejected, Err(ProposeError::TooLarge { bytes, max_bytes }));
    assert_eq!(
        outcome(test_cluster.at(1).propose(vec![b'x'; max_bytes].into())),
        Ok(1)
    );
}

#[test]
fn partitioned_leader_limits_uncommitted_bytes() {
    let max_bytes = 10_000;
    let test_cluster = Journals::with(3, |builder| {
        builder.config(test_config(|config| config.uncommitted_bytes = max_bytes))
    });
    let leader = test_cluster.leader();
    test_cluster.hub.isolate(leader);
    let _taken = test_cluster
        .at(leader)
        .propose(vec![b'x'; max_bytes].into());
    let rejected = outcome(test_cluster.at(leader).propose("one more".into()));
    assert_eq!(rejected, Err(Unavailable::Busy.into()));
}

#[test]
fn stop_fails_pending_requests_with_accurate_outcomes() {
    let test_cluster = Journals::new(3);
    let leader = test_cluster.leader();
    test_cluster.hub.isolate(leader);
    let in_the_log = test_cluster.at(leader).propose("in the log".into());
    until("the leader steps down", || {
        test_cluster.at(leader).status().leader.is_none()
    });
    let parked = test_cluster.at(leader).propose("parked".into());
    let read = test_cluster.at(leader).read(|_| ());
    assert_eq!(outcome(test_cluster.at(leader).stop()), Ok(()));
    assert_eq!(
        outcome(in_the_log),
        Err(ProposeError::Unknown(UnknownCause::Stopped))
    );
    assert_eq!(outcome(parked), Err(Unavailable::Stopped.into()));
    assert_eq!(outcome(read), Err(Unavailable::Stopped.into()));
    assert_eq!(
        test_cluster.at(leader).status().stopped,
        Some(StopReason::Requested)
    );
}

/// A follower stores an entry, but its acknowledgment never reaches the old leader. When a new
/// leader commits the entry, the proposer must still receive the response.
#[test]
fn entry_committed_by_new_leader_gets_response() {
    let test_cluster = Journals::new(3);
    let old = test_cluster.leader();
    // Use a long election timeout, so that the leader does not step down before a follower has
    // received the next entry.
    let patient = Timing {
        election: Duration::from_secs(2),
        ..timing()
    };
    outcome(test_cluster.at(old).set_timing(patient)).expect("timing should be valid");
    let old = test_cluster.leader();
    // After this proposal, the leader has a match index for at least one follower.
    assert_eq!(outcome(test_cluster.at(old).propose("first".into())), Ok(1));
    let others = (1..=3).filter(|id| *id != old);
    others.for_each(|id| test_cluster.hub.cut(id, old));
    let before = test_cluster.at(old).status().last_index;
    let options = littleraft::request::ProposeOptions::new().timeout(Duration::MAX);
    let kept = test_cluster.at(old).propose_with("kept".into(), options);
    until("a follower has the entry", || {
        let lasts = test_cluster
            .running()
            .map(|replica| replica.status().last_index);
        lasts.filter(|last| *last > before).count() >= 2
    });
    another_leader(&test_cluster, old);
    test_cluster.hub.heal();
    assert_eq!(response(kept), Ok(2));
}

fn another_leader(test_cluster: &Journals, old: u64) -> u64 {
    until_some("another leader", || {
        let mut leaders = test_cluster.running().map(Replica::status);
        let is_other = |status: &Status| status.state == State::Leader && status.id.0 != old;
        leaders.find(is_other).map(|status| status.id.0)
    })
}

#[test]
fn full_disk_rejects_proposals_and_recovers() {
    let disk = FaultyDisk::in_memory();
    let test_cluster = Journals::with(1, |builder| builder.disk(disk.clone()));
    let replica = test_cluster.at(1);
    assert_eq!(outcome(replica.propose("1".into())), Ok(1));
    until_some("the second segment is preallocated", || {
        disk.device(Path::new("little-raft-1/0000000000000002.wal"))
    });
    disk.fill();
    let mut count = outcome(replica.propose(vec![0; 1 << 20].into()))
        .expect("the entry should fit in the reserved space");
    // The log detects the full disk in the background, when it preallocates the third segment.
    let error = until_some("a proposal is rejected", || {
        let result = outcome(replica.propose("3".into()));
        count += usize::from(result.is_ok());
        result.err()
    });
    assert_eq!(error, Unavailable::DiskFull.into());
    assert_eq!(
        outcome(replica.read(|journal| journal.commands.len())),
        Ok(count)
    );
    disk.free_space();
    until_some("proposals succeed again", || {
        outcome(test_cluster.at(1).propose("4".into())).ok()
    });
}

#[test]
fn log_failure_stops_replica_with_reason() {
    let disk = FaultyDisk::in_memory();
    let test_cluster = Journals::with(1, |builder| builder.disk(disk.clone()));
    assert_eq!(outcome(test_cluster.at(1).propose("1".into())), Ok(1));
    disk.fail_appends();
    assert_eq!(
        outcome(test_cluster.at(1).propose("2".into())),
        Err(ProposeError::Unknown(UnknownCause::Stopped))
    );
    let reason = until_some("the replica stops", || test_cluster.at(1).status().stopped);
    assert!(matches!(reason, StopReason::Storage(_)), "{reason}");
    assert!(reason.is_failure());
}
