//! The weak handle and the numbers that a monitoring endpoint reports.

use std::time::Duration;

use littleraft::Replica;
use littleraft::error::{ProposeError, Unavailable};
use littleraft::request::ProposeOptions;

use crate::common::hosts::{Hosts, compact};
use crate::common::{Journal, Journals, stop, test_config, until, wait};

/// Returns the numbers of pending, succeeded and failed proposals.
fn counts(replica: &Replica<Journal>) -> [u64; 3] {
    let counts = replica.proposal_counts();
    [counts.pending, counts.succeeded, counts.failed]
}

#[test]
fn weak_replica_does_not_keep_the_replica_running() {
    let hosts = Hosts::new();
    let builder = hosts.initial(1, 1);
    let weak = builder.weak_replica();
    assert!(weak.upgrade().is_none());
    let replica = builder.start(Journal::default).unwrap();
    let upgraded = weak.clone().upgrade().unwrap();
    drop(replica);
    assert_eq!(wait(upgraded.propose("x".into())), Ok(1));

    let stopped = upgraded.status_when(|status| status.stopped.is_some());
    drop(upgraded);
    assert!(weak.upgrade().is_none());
    wait(stopped).unwrap();
}

#[test]
fn weak_replica_is_available_in_the_factory() {
    let hosts = Hosts::new();
    let builder = hosts.initial::<Journal>(1, 1);
    let weak = builder.weak_replica();
    let factory = move || {
        assert!(weak.upgrade().is_some());
        Journal::default()
    };
    stop([builder.start(factory).unwrap()]);
}

#[test]
fn proposals_are_counted_on_the_proposing_replica() {
    let cluster = Journals::new(3);
    let leader = cluster.at(cluster.leader());
    let follower = cluster.at(cluster.follower());
    let pending = follower.propose("awaited".into());
    drop(follower.propose("dropped".into()));
    assert_eq!(counts(follower), [2, 0, 0]);
    wait(pending).unwrap();
    assert_eq!(wait(follower.propose("last".into())), Ok(3));
    wait(follower.read(|_| ())).unwrap();
    wait(follower.propose("x".repeat(32 << 20).into())).unwrap_err();
    assert_eq!(counts(follower), [0, 3, 0]);
    assert_eq!(counts(leader), [0; 3]);
}

#[test]
fn rejected_expired_and_stopped_proposals_count_as_failed() {
    let config = || test_config(|config| config.uncommitted_bytes = 1 << 20);
    let cluster = Journals::with(3, |builder| builder.config(config()));
    let leader = cluster.at(cluster.leader());
    cluster.hub.isolate(leader.id().0);
    let options = ProposeOptions::new().timeout(Duration::from_millis(100));
    let expired = wait(leader.propose_with("expires".into(), options));
    assert!(matches!(expired, Err(ProposeError::Unknown(_))));
    until("it has failed", || counts(leader) == [0, 0, 1]);

    let large = || leader.propose("x".repeat(1 << 20).into());
    let pending = large();
    assert_eq!(wait(large()), Err(Unavailable::Busy.into()));
    assert_eq!(counts(leader), [1, 0, 2]);
    wait(leader.stop()).unwrap();
    wait(pending).unwrap_err();
    assert_eq!(counts(leader), [0, 0, 3]);
}

#[test]
fn log_bytes_span_segments_and_shrink_after_compaction() {
    const COMMAND_BYTES: u64 = 100 << 10;
    let config = test_config(|config| {
        config.retained_entries = Some(0);
        config.segment_bytes = Some(1 << 20);
    });
    let mut cluster = Journals::with(1, |builder| builder.config(config.clone()));
    let await_commands = |replica: &Replica<Journal>, count| {
        let expected = count * COMMAND_BYTES..(count + 1) * COMMAND_BYTES;
        until("the log has the size of its commands", || {
            expected.contains(&replica.status().log_bytes)
        });
    };
    let command = "x".repeat(COMMAND_BYTES as usize);
    for _ in 0..35 {
        wait(cluster.at(1).propose(command.clone().into())).unwrap();
    }
    await_commands(cluster.at(1), 35);
    cluster.kill(1);
    cluster.start_with(1, Journal::default(), |builder| builder.config(config.clone()));
    await_commands(cluster.at(1), 35);

    compact(cluster.at(1));
    await_commands(cluster.at(1), 0);
    wait(cluster.at(1).propose(command.into())).unwrap();
    await_commands(cluster.at(1), 1);
}
