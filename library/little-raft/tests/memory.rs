//! Single-process clusters with in-memory storage.
#![allow(missing_docs)]

mod common;

use std::time::{Duration, Instant};

use common::{TestCluster, Journal, outcome, response, until};
use little_raft::Builder;
use little_raft::cluster::ReplicaId;
use little_raft::error::{ProposeError, ReadError, TransferError};
use little_raft::request::ProposeOptions;
use little_raft::storage::Storage;

#[test]
fn writes_on_any_replica_are_visible_on_all() {
    let group = TestCluster::new(3);
    for id in 1..=3 {
        let length =
            outcome(group.at(id).propose(format!("from {id}").into())).expect("proposal should succeed");
        assert_eq!(length as u64, id);
    }
    for id in 1..=3 {
        let commands = outcome(group.at(id).read(|journal| journal.commands.clone()));
        assert_eq!(
            commands.expect("read should succeed"),
            ["from 1", "from 2", "from 3"]
        );
    }
}

#[test]
fn single_replica_is_a_majority() {
    let group = TestCluster::new(1);
    assert_eq!(outcome(group.at(1).propose("a".into())), Ok(1));
    assert_eq!(outcome(group.at(1).read(|_| ())), Ok(()));
}

#[test]
fn cluster_survives_failover_and_old_leader_rejoins() {
    let mut group = TestCluster::new(3);
    let leader = group.leader();
    assert_eq!(outcome(group.at(leader).propose("before".into())), Ok(1));
    group.kill(leader);
    let other = group.follower();
    assert_eq!(outcome(group.at(other).propose("without".into())), Ok(2));
    group.start(leader);
    let commands = outcome(group.at(leader).read(|journal| journal.commands.clone()));
    assert_eq!(commands.expect("read should succeed"), ["before", "without"]);
}

#[test]
fn proposal_waits_for_leader_until_timeout() {
    let mut group = TestCluster::with(3, |builder| {
        builder.options(|options| options.timeout = std::time::Duration::from_millis(300))
    });
    let leader = group.leader();
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    group.kill(others[0]);
    group.kill(others[1]);
    until("the leader steps down", || {
        group.at(leader).status().leader.is_none().then_some(())
    });
    assert_eq!(
        outcome(group.at(leader).propose("lost".into())),
        Err(ProposeError::NoLeader)
    );
    assert_eq!(
        outcome(group.at(leader).read(|_| ())),
        Err(ReadError::NoLeader)
    );
    let waiting = group.at(leader).propose("found".into());
    group.start(others[0]);
    assert_eq!(outcome(waiting), Ok(1));
}

#[test]
fn lagging_replica_catches_up_from_snapshot() {
    let quick =
        |builder: little_raft::Builder<Journal>| builder.options(|options| options.snapshot_entries = 50);
    let mut group = TestCluster::with(3, quick);
    let straggler = group.follower();
    group.kill(straggler);
    let leader = group.leader();
    let long = "x".repeat(20_000);
    for i in 0..400 {
        let applied = outcome(group.at(leader).propose(format!("{i} {long}").into()));
        assert_eq!(applied, Ok(i + 1));
    }
    until("the log is compacted", || {
        let reader = little_raft::storage::Storage::reader(&group.storages[leader as usize - 1]);
        reader.entries(1, 1, 1).is_err().then_some(())
    });
    group.start_with(straggler, common::Journal::default(), quick);
    let seen = outcome(
        group
            .at(straggler)
            .read(|journal| (journal.commands.len(), journal.restored)),
    );
    assert_eq!(seen, Ok((400, 1)));
    assert_eq!(
        outcome(group.at(straggler).propose("after".into())),
        Ok(401)
    );
}

#[test]
fn full_restart_preserves_state() {
    let mut group = TestCluster::with(3, |builder| builder.options(|options| options.snapshot_entries = 30));
    let leader = group.leader();
    for i in 0..100 {
        assert_eq!(
            outcome(group.at(leader).propose(format!("{i}").into())),
            Ok(i + 1)
        );
    }
    for id in 1..=3 {
        group.kill(id);
    }
    for id in 1..=3 {
        group.start(id);
    }
    for id in 1..=3 {
        let count = outcome(group.at(id).read(|journal| journal.commands.len()));
        assert_eq!(count, Ok(100));
    }
}

#[test]
fn leadership_transfer_is_visible_in_status() {
    let group = TestCluster::new(3);
    let leader = group.leader();
    let mut seen = 0;
    let mut next = || {
        let status = outcome(group.at(leader).status_when(move |status| status.revision > seen));
        status.inspect(|status| seen = status.revision)
    };
    let first = next().expect("replica should be running");
    assert_eq!(first.id.0, leader);
    let to = group.follower();
    let asked = group.at(leader).transfer_leadership(Some(to.into()));
    assert_eq!(outcome(asked), Ok(to.into()));
    let seen = loop {
        let status = next().expect("replica should be running");
        if status.leader == Some(to.into()) {
            break status;
        }
    };
    assert_eq!(seen.state, little_raft::status::State::Follower);
    assert_eq!(outcome(group.at(leader).propose("forwarded".into())), Ok(1));
    assert_eq!(outcome(group.at(leader).stop()), Ok(()));
    let last = loop {
        let status = next().expect("final status should be delivered before the error");
        if status.stopped.is_some() {
            break status;
        }
    };
    assert_eq!(
        last.stopped,
        Some(little_raft::error::StopReason::Requested)
    );
    assert_eq!(next(), Err(little_raft::error::StopReason::Requested));
}

#[test]
fn transfer_without_target_picks_another_voter() {
    let group = TestCluster::new(3);
    let leader = group.leader();
    let next = outcome(group.at(leader).transfer_leadership(None));
    assert!(next.is_ok_and(|next| next.0 != leader), "{next:?}");
}

#[test]
fn failed_transfer_keeps_leader() {
    let group = TestCluster::new(3);
    let (leader, follower) = (group.leader(), group.follower());
    let us = ReplicaId(leader);
    let to_itself = group.at(leader).transfer_leadership(Some(us));
    assert_eq!(outcome(to_itself), Ok(us));
    group.hub.isolate(follower);
    let to_the_lost = group.at(leader).transfer_leadership(Some(follower.into()));
    assert_eq!(outcome(to_the_lost), Err(TransferError::NotTaken));
    assert_eq!(outcome(group.at(leader).propose("on".into())), Ok(1));
}

#[test]
fn transfer_on_follower_names_leader() {
    let group = TestCluster::new(3);
    let (id, follower) = (ReplicaId(group.leader()), group.follower());
    for to in [None, Some(ReplicaId(follower)), Some(id)] {
        let error = outcome(group.at(follower).transfer_leadership(to));
        assert_eq!(error, Err(TransferError::NotLeader { leader: Some(id) }));
        let text = error.expect_err("transfer should fail on a follower").to_string();
        assert!(text.contains(&format!("send the request to replica {id}")), "{text}");
    }
}

#[test]
fn transfer_without_other_voters_fails() {
    let group = TestCluster::new(1);
    group.leader();
    let error = outcome(group.at(1).transfer_leadership(None));
    assert_eq!(error, Err(TransferError::NobodyElse));
}

#[test]
fn timing_can_change_at_run_time() {
    let group = TestCluster::new(3);
    let leader = group.leader();
    let slow = little_raft::config::Timing {
        heartbeat: std::time::Duration::from_secs(1),
        election: std::time::Duration::from_secs(30),
    };
    outcome(group.at(leader).set_timing(slow)).expect("timing should be valid");
    let useless = little_raft::config::Timing {
        heartbeat: slow.election,
        election: slow.heartbeat,
    };
    group
        .at(leader)
        .set_timing(useless)
        .wait()
        .expect_err("timing should be rejected");
    assert_eq!(outcome(group.at(leader).propose("on".into())), Ok(1));
}

#[test]
fn snapshot_transfer_respects_rate_limit() {
    let slowly = |builder: Builder<Journal>| {
        builder
            .options(|options| options.snapshot_entries = 20)
            .options(|options| options.snapshot_rate = Some(500_000))
    };
    let mut group = TestCluster::with(3, slowly);
    let straggler = group.follower();
    group.kill(straggler);
    let leader = group.leader();
    let log = group.storages[leader as usize - 1].reader();
    let mut count = 0;
    // The leader retains the log for the lagging replica for one election timeout.
    until("the log is compacted past the lagging replica", || {
        count += 1;
        let command = format!("{count:0>4000}");
        outcome(group.at(leader).propose(command.into())).expect("a majority should be up");
        (count >= 100 && log.entries(10, 10, 1).is_err()).then_some(())
    });
    let begun = Instant::now();
    group.start_with(straggler, Journal::default(), slowly);
    until("the replica has caught up", || {
        let restored = outcome(group.at(straggler).read_stale(|journal| journal.commands.len())).ok()?;
        (restored.value >= count).then_some(())
    });
    let (took, least) = (begun.elapsed(), Duration::from_millis(400));
    assert!(took > least, "{took:?} for more than 300 kB at 500 kB/s");
}

#[test]
fn proposal_for_other_term_is_not_applied() {
    let group = TestCluster::new(3);
    let (leader, follower) = (group.leader(), group.follower());
    let current = group.at(leader).status().term;
    for (count, id) in (1..).zip([leader, follower]) {
        let in_term = |term| {
            response(
                group
                    .at(id)
                    .propose_with("x".into(), ProposeOptions::new().in_term(term)),
            )
        };
        let wanted = current + 1;
        assert_eq!(
            in_term(wanted),
            Err(ProposeError::OtherTerm { wanted, current })
        );
        assert_eq!(in_term(current), Ok(count));
    }
}
