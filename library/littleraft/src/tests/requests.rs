//! The order, retries and timeouts of requests, with and without a leader.

use std::time::Duration;

use littleraft_core::message::Body;

use super::fixture::{Cluster, Node, REQUEST_TIMEOUT, SECOND, TICK, empty_append, outcome};
use crate::Pending;
use crate::error::{ProposeError, TransferError, Unavailable, UnknownCause};
use crate::replica::options::ProposeOptions;

fn with_timeout(time: Duration) -> ProposeOptions {
    ProposeOptions::new().timeout(time)
}

#[test]
fn large_command_does_not_overtake_waiting_commands() {
    let (mut cluster, leader, _) = Cluster::start();
    let commands = ["small".to_owned(), "x".repeat(8 << 10)];
    let commands = commands.iter().cycle().take(400);
    let pending: Vec<_> = commands.map(|command| cluster.nodes[leader].propose(command)).collect();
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
        let pending: Vec<_> = (0..30)
            .map(|number| {
                let command = format!("{round}: {number:02}");
                proposed.push(command.clone());
                cluster.nodes[number % 3].propose(command)
            })
            .collect();
        cluster.advance(round * TICK);
        cluster.isolate(leader);
        let old = leader;
        leader = cluster.await_successor(old);
        cluster.heal();
        for pending in pending {
            cluster.wait(pending).unwrap();
        }
        let mut applied = cluster.read(old).unwrap().commands;
        applied.sort();
        assert_eq!(applied, proposed);
    }
}

#[test]
fn entry_replaced_by_new_leader_is_proposed_again() {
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
    let lost = ["lost"; 5].map(|command| cluster.nodes[old].propose(command));
    let new = cluster.await_successor(old);
    cluster.until(|cluster| {
        cluster.nodes[new].status().committed == cluster.nodes[new].status().last_index
    });
    cluster.heal();
    assert_eq!(lost.map(|pending| cluster.wait(pending)), [1, 2, 3, 4, 5].map(Ok));
}

#[test]
fn proposals_respect_their_timeouts() {
    let (mut cluster, old, _) = Cluster::start();
    let time_out = |cluster: &mut Cluster, command: &str, timeout| {
        let pending =
            cluster.nodes[old].replica.propose_with(command.to_owned(), with_timeout(timeout));
        // The timeout starts at the next tick, when the replica receives the proposal.
        cluster.advance(timeout);
        assert!(!pending.is_ready());
        cluster.advance(TICK);
        assert!(pending.is_ready());
        pending.wait().unwrap_err()
    };
    cluster.isolate(old);
    let error = time_out(&mut cluster, "appended", 40 * TICK);
    assert_eq!(error, ProposeError::Unknown(UnknownCause::Timeout));
    cluster.until(|cluster| cluster.nodes[old].status().leader.is_none());
    let long_running = cluster.nodes[old]
        .replica
        .propose_with("patient".to_owned(), with_timeout(4 * REQUEST_TIMEOUT));
    let error = time_out(&mut cluster, "parked", 60 * TICK);
    assert_eq!(error, Unavailable::NoLeader.into());
    cluster.advance(2 * REQUEST_TIMEOUT);
    assert!(!long_running.is_ready());
    cluster.heal();
    assert_eq!(cluster.wait(long_running).unwrap().response, 1);
    assert_eq!(cluster.read(old).unwrap().commands, ["patient"]);
}

#[test]
fn proposal_waits_for_leader_until_timeout() {
    let (mut cluster, old, follower) = Cluster::start();
    cluster.nodes[follower].tasks.crash();
    cluster.nodes[3 - old - follower].tasks.crash();
    cluster.until(|cluster| cluster.nodes[old].status().leader.is_none());
    assert_eq!(cluster.propose(old, "lost"), Err(Unavailable::NoLeader.into()));
    assert_eq!(cluster.read(old).err(), Some(Unavailable::NoLeader.into()));
    let waiting = cluster.nodes[old].propose("found");
    cluster.restart(follower);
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

/// A leader without a majority cannot learn the outcome of its entries.
#[test]
fn uncommitted_proposal_times_out_as_unknown() {
    let mut node = <Node>::scripted(60 * SECOND);
    node.elect();
    node.advance(SECOND);
    let applied = node.propose("x");
    let registered = node.replica.register_session();
    node.run();
    node.advance(REQUEST_TIMEOUT - TICK);
    assert!(!applied.is_ready() && !registered.is_ready());
    node.advance(TICK);
    let unknown = ProposeError::Unknown(UnknownCause::Timeout);
    assert_eq!(outcome(applied), Err(unknown.clone()));
    assert_eq!(outcome(registered), Err(unknown));
}

#[test]
fn raised_election_timeout_at_most_doubles_default_deadlines() {
    let mut node = <Node>::scripted(SECOND);
    let mut append = empty_append();
    append.header.timeout_estimate = 9 * SECOND;
    node.receive(Body::AppendEntries(append));
    let requests = [with_timeout(REQUEST_TIMEOUT), ProposeOptions::new()]
        .map(|options| node.replica.propose_with("x".into(), options));
    node.advance(Duration::ZERO);
    for (seconds, have_expired) in [(4, [false, false]), (5, [true, false]), (1, [true, true])] {
        node.advance(seconds * SECOND);
        assert_eq!(requests.each_ref().map(Pending::is_ready), have_expired);
    }
}
