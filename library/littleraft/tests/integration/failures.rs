//! The outcomes of requests after a panic, at a limit, or when a leader or its disk fails.

use std::path::Path;
use std::time::Duration;

use littleraft::Replica;
use littleraft::config::Timing;
use littleraft::disk::Disk;
use littleraft::error::{ProposeError, ReadError, StopReason, Unavailable, UnknownCause};
use littleraft::internal::FatalCause;
use littleraft::request::ProposeOptions;
use littleraft::status::{State, Status};
use littleraft_test_support::FaultyDisk;

use crate::common::hosts::SHORT_TIMEOUT;
use crate::common::{Journals, response, test_config, timing, until, until_some, wait};

#[test]
fn panicking_command_stops_replica_and_fails_requests() {
    let cluster = Journals::new(1);
    cluster.leader();
    let before = wait(cluster.at(1).propose("fine".into()));
    assert_eq!(before, Ok(1));
    let status = until_some("all entries are applied", || {
        let status = cluster.at(1).status();
        (status.applied == status.last_index).then_some(status)
    });
    let pending = cluster.at(1).propose("panic".into());
    assert_eq!(wait(pending), Err(ProposeError::Unknown(UnknownCause::Stopped)));
    let reason = until_some("the replica stops", || cluster.at(1).status().stopped);
    let index = status.applied + 1;
    let text = "injected panic".into();
    assert_eq!(reason, FatalCause::Command { index, text }.into());
    assert_eq!(wait(cluster.at(1).propose("late".into())), Err(Unavailable::Stopped.into()));
    assert_eq!(wait(cluster.at(1).read(|_| ())), Err(Unavailable::Stopped.into()));
    assert_eq!(
        wait(cluster.at(1).read_stale(|_| ())).map(|stale| stale.value),
        Err(Unavailable::Stopped.into())
    );
}

#[test]
fn panicking_read_does_not_stop_replica() {
    let cluster = Journals::new(1);
    let pending = cluster.at(1).read(|_| -> u8 { panic!("injected panic") });
    assert_eq!(wait(pending), Err(ReadError::Panicked));
    assert_eq!(wait(cluster.at(1).propose("on".into())), Ok(1));
}

#[test]
fn proposal_from_inside_read_completes() {
    let cluster = Journals::new(1);
    let replica = cluster.at(1).clone();
    let pending = wait(cluster.at(1).read(move |_| replica.propose("inner".into())))
        .expect("read should succeed");
    assert_eq!(wait(pending), Ok(1));
}

#[test]
fn replica_can_be_stopped_from_inside_read() {
    let cluster = Journals::new(1);
    let replica = cluster.at(1).clone();
    let stopping = wait(cluster.at(1).read(move |_| replica.stop()));
    assert_eq!(wait(stopping.expect("read should succeed")), Ok(()));
    let reason = until_some("the replica stops", || cluster.at(1).status().stopped);
    assert_eq!(reason, StopReason::Requested);
    assert_eq!(wait(cluster.at(1).stop()), Ok(()), "again");
}

#[test]
fn oversized_command_is_rejected() {
    let cluster = Journals::new(1);
    let huge = wait(cluster.at(1).propose(vec![0; 17 << 20].into()));
    let Err(ProposeError::TooLarge { max_bytes, .. }) = huge else { panic!("{huge:?}") };
    let bytes = max_bytes + 1;
    let rejected = wait(cluster.at(1).propose(vec![0; bytes].into()));
    assert!(matches!(rejected, Err(ProposeError::TooLarge { bytes: size, .. }) if size == bytes));
    assert_eq!(wait(cluster.at(1).propose(vec![b'x'; max_bytes].into())), Ok(1));
}

#[test]
fn partitioned_leader_limits_uncommitted_bytes() {
    let max_bytes = 10_000;
    let cluster = Journals::with(3, |builder| {
        builder.config(test_config(|config| config.uncommitted_bytes = max_bytes))
    });
    let leader = cluster.leader();
    cluster.hub.isolate(leader);
    let _accepted = cluster.at(leader).propose(vec![b'x'; max_bytes].into());
    let rejected = wait(cluster.at(leader).propose("one more".into()));
    assert_eq!(rejected, Err(Unavailable::Busy.into()));
}

/// A command that has timed out no longer counts as pending, but it stays in the leader's log.
#[test]
fn leader_limits_uncommitted_bytes_until_they_are_committed() {
    let max_bytes = 10_000;
    let config = test_config(|config| config.uncommitted_bytes = max_bytes);
    let cluster = Journals::with(3, |builder| builder.config(config.clone()));
    cluster.disable_elections();
    let leader = cluster.at(cluster.leader());
    let last = leader.status().last_index;
    cluster.hub.isolate(leader.id().0);
    let options = ProposeOptions::new().timeout(SHORT_TIMEOUT);
    for _ in 0..2 {
        assert!(wait(leader.propose_with(vec![b'x'; max_bytes].into(), options)).is_err());
        assert_eq!(leader.status().last_index, last + 1);
    }
    cluster.hub.heal();
    until("the command is committed", || leader.status().committed > last);
    assert_eq!(wait(leader.propose("next".into())), Ok(2));
}

#[test]
fn stop_fails_pending_requests_with_accurate_outcomes() {
    let cluster = Journals::new(3);
    let leader = cluster.leader();
    cluster.hub.isolate(leader);
    let appended = cluster.at(leader).propose("in the log".into());
    until("the leader steps down", || cluster.at(leader).status().leader.is_none());
    let queued = cluster.at(leader).propose("parked".into());
    let read = cluster.at(leader).read(|_| ());
    assert_eq!(wait(cluster.at(leader).stop()), Ok(()));
    assert_eq!(wait(appended), Err(ProposeError::Unknown(UnknownCause::Stopped)));
    assert_eq!(wait(queued), Err(Unavailable::Stopped.into()));
    assert_eq!(wait(read), Err(Unavailable::Stopped.into()));
    assert_eq!(cluster.at(leader).status().stopped, Some(StopReason::Requested));
}

/// A follower stores an entry, but its acknowledgment never reaches the old leader. When a new
/// leader commits the entry, the proposer must still receive the response.
#[test]
fn entry_committed_by_new_leader_gets_response() {
    let cluster = Journals::new(3);
    let old = cluster.leader();
    // Use a long election timeout, so that the leader does not step down before a follower has
    // received the next entry.
    let long_election = Timing { election: Duration::from_secs(2), ..timing() };
    wait(cluster.at(old).set_timing(long_election)).expect("timing should be valid");
    let old = cluster.leader();
    // After this proposal, the leader has a match index for at least one follower.
    assert_eq!(wait(cluster.at(old).propose("first".into())), Ok(1));
    let others = (1..=3).filter(|id| *id != old);
    others.for_each(|id| cluster.hub.cut(id, old));
    let before = cluster.at(old).status().last_index;
    let options = littleraft::request::ProposeOptions::new().timeout(Duration::MAX);
    let pending = cluster.at(old).propose_with("kept".into(), options);
    until("a follower has the entry", || {
        let indices = cluster.running().map(|replica| replica.status().last_index);
        indices.filter(|last| *last > before).count() >= 2
    });
    another_leader(&cluster, old);
    cluster.hub.heal();
    assert_eq!(response(pending), Ok(2));
}

fn another_leader(cluster: &Journals, old: u64) -> u64 {
    until_some("another leader", || {
        let mut leaders = cluster.running().map(Replica::status);
        let is_other = |status: &Status| status.state == State::Leader && status.id.0 != old;
        leaders.find(is_other).map(|status| status.id.0)
    })
}

#[test]
fn full_disk_rejects_proposals_and_recovers() {
    let disk = FaultyDisk::in_memory();
    let cluster = Journals::with(1, |builder| builder.disk(disk.clone()));
    let replica = cluster.at(1);
    assert_eq!(wait(replica.propose("1".into())), Ok(1));
    until_some("the second segment is preallocated", || {
        disk.device(Path::new("little-raft-1/0000000000000002.wal")).unwrap()
    });
    disk.fill();
    let mut count = wait(replica.propose(vec![0; 1 << 20].into()))
        .expect("the entry should fit in the reserved space");
    // The log detects the full disk in the background, when it preallocates the third segment.
    let error = until_some("a proposal is rejected", || {
        let result = wait(replica.propose("3".into()));
        count += usize::from(result.is_ok());
        result.err()
    });
    assert_eq!(error, Unavailable::DiskFull.into());
    assert!(replica.status().is_disk_full);
    assert_eq!(wait(replica.read(|journal| journal.commands.len())), Ok(count));
    disk.free_space();
    until_some("proposals succeed again", || wait(cluster.at(1).propose("4".into())).ok());
}

#[test]
fn log_failure_stops_replica_with_reason() {
    let disk = FaultyDisk::in_memory();
    let cluster = Journals::with(1, |builder| builder.disk(disk.clone()));
    assert_eq!(wait(cluster.at(1).propose("1".into())), Ok(1));
    disk.fail_appends();
    assert_eq!(
        wait(cluster.at(1).propose("2".into())),
        Err(ProposeError::Unknown(UnknownCause::Stopped))
    );
    let reason = until_some("the replica stops", || cluster.at(1).status().stopped);
    assert!(matches!(reason.fatal_cause(), Some(FatalCause::Storage(_))), "{reason}");
}
