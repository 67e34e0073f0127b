//! The order, retries and timeouts of requests, with and without a leader.

use super::cluster::{Cluster, TICK, TIMEOUT};
use super::*;
use crate::error::{TransferError, Unavailable};
use crate::proposal::ProposeOptions;

fn with_timeout(time: Duration) -> ProposeOptions {
    ProposeOptions::new().timeout(time)
}

#[test]
fn large_command_does_not_overtake_waiting_commands() {
    let (mut cluster, leader, _) = Cluster::start();
    let commands = ["small".to_owned(), "x".repeat(8 << 10)];
    let commands = commands.iter().cycle().take(400);
    let pending = Vec::from_iter(commands.map(|it| cluster.nodes[leader].propose(it)));
    for (count, pending) in (1..).zip(pending) {
        assert_eq!(cluster.wait(pending), Ok(count));
    }
}

/// Each leader is partitioned while commands are in flight, each time at another stage of
/// replication. Every command is applied exactly once.
#[test]
fn command_is_retried_until_outcome_is_known() {
    let (mut cluster, mut leader, _) = Cluster::start();
    let mut proposed = Vec::new();
    for round in 0..5 {
        let pending = Vec::from_iter((0..30).map(|number| {
            let command = format!("{round}: {number:02}");
            proposed.push(command.clone());
            cluster.nodes[number % 3].propose(command)
        }));
        cluster.pass(round * TICK);
        cluster.isolate(leader);
        let old = leader;
        leader = cluster.await_successor(old);
        cluster.heal();
        pending
            .into_iter()
            .for_each(|it| _ = cluster.wait(it).unwrap());
        let mut applied = cluster.read(old).unwrap().commands;
        applied.sort();
        assert_eq!(applied, proposed);
    }
}

#[test]
fn p54_entry_replaced_by_new_leader_is_proposed_again() {
    let (mut cluster, old, _) = Cluster::start();
    cluster.isolate(old);
    let lost = cluster.nodes[old].propose("lost");
    let new = cluster.await_successor(old);
    assert_eq!(cluster.propose(new, "kept"), Ok(1));
    cluster.heal();
    assert_eq!(cluster.wait(lost), Ok(2));
    assert_eq!(cluster.read(old).unwrap().commands, ["kept", "lost"]);
}

/// The old leader's lost entries have indices beyond the end of the new leader's log. The entries
/// must be proposed again, even though no new proposal extends the log to those indices.
#[test]
fn entries_beyond_new_leaders_log_are_proposed_again() {
    let (mut cluster, old, _) = Cluster::start();
    cluster.isolate(old);
    let lost = [(); 5].map(|()| cluster.nodes[old].propose("lost"));
    let new = cluster.await_successor(old);
    cluster.until(|it| it.nodes[new].raft().committed() == it.nodes[new].raft().last().index);
    cluster.heal();
    assert_eq!(lost.map(|it| cluster.wait(it)), [1, 2, 3, 4, 5].map(Ok));
}

#[test]
fn proposals_respect_their_timeouts() {
    let (mut cluster, old, _) = Cluster::start();
    let time_out = |cluster: &mut Cluster, command, timeout| {
        let pending = cluster.nodes[old].propose_with(command, with_timeout(timeout));
        // The timeout starts at the next tick, when the engine receives the proposal.
        cluster.pass(timeout);
        assert!(!pending.is_ready());
        cluster.pass(TICK);
        assert!(pending.is_ready());
        pending.wait().unwrap_err()
    };
    cluster.isolate(old);
    let error = time_out(&mut cluster, "appended", 40 * TICK);
    assert_eq!(error, ProposeError::Unknown(UnknownCause::Timeout));
    cluster.until(|cluster| cluster.nodes[old].raft().leader().is_none());
    let patient = cluster.nodes[old].propose_with("patient", with_timeout(4 * TIMEOUT));
    let error = time_out(&mut cluster, "parked", 60 * TICK);
    assert_eq!(error, Unavailable::NoLeader.into());
    cluster.pass(2 * TIMEOUT);
    assert!(!patient.is_ready());
    cluster.heal();
    assert_eq!(cluster.wait(patient), Ok(1));
    assert_eq!(cluster.read(old).unwrap().commands, ["patient"]);
}

#[test]
fn proposal_waits_for_leader_until_timeout() {
    let (mut cluster, old, follower) = Cluster::start();
    cluster.nodes[follower].stop();
    cluster.nodes[3 - old - follower].stop();
    cluster.until(|cluster| cluster.nodes[old].raft().leader().is_none());
    assert_eq!(
        cluster.propose(old, "lost"),
        Err(Unavailable::NoLeader.into())
    );
    assert_eq!(cluster.read(old).err(), Some(Unavailable::NoLeader.into()));
    let waiting = cluster.nodes[old].propose("found");
    cluster.restart(follower).unwrap();
    assert_eq!(cluster.wait(waiting), Ok(1));
}

#[test]
fn failed_transfer_keeps_leader() {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.isolate(follower);
    let transfer = cluster.transfer(leader, Some(follower));
    assert_eq!(transfer, Err(TransferError::TimedOut));
    assert_eq!(cluster.propose(leader, "x"), Ok(1));
    assert_eq!(cluster.leader(), leader);
}
