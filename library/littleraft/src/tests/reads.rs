//! Linearizable reads, and reads at an index.

use std::time::Duration;

use littleraft_core::Index;
use littleraft_core::message::Body;

use super::fixture::{Cluster, Node, SECOND, TICK, heartbeat, id, outcome};
use crate::error::{ReadError, Unavailable};
use crate::runtime::host::TaskKind;

/// A replica must not serve a read as soon as it has the read index. It must wait until its state
/// machine has applied the entries up to that index.
#[test]
fn read_waits_until_local_replica_has_applied() {
    let (mut cluster, leader, slow) = Cluster::start();
    cluster.nodes[slow].set_command_cost(50 * TICK);
    for count in 1..=30 {
        assert_eq!(cluster.propose(leader, "x"), Ok(count));
    }
    assert!(cluster.nodes[slow].status().applied < 30);
    assert_eq!(cluster.read(slow).unwrap().commands.len(), 30);
}

/// The replica receives heartbeats and the read index, but never the entries up to that index.
#[test]
fn read_times_out_if_entries_never_arrive() {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.drop_messages(move |message| {
        message.to.replica == id(follower)
            && matches!(&message.body, Body::AppendEntries(append) if !append.entries.is_empty())
    });
    assert_eq!(cluster.propose(leader, "x"), Ok(1));
    let index = cluster.nodes[leader].status().committed;
    assert_eq!(cluster.read(follower).err(), Some(Unavailable::NotReached(index).into()));
    cluster.heal();
    assert_eq!(cluster.read(follower).unwrap().commands, ["x"]);
}

#[test]
fn read_at_least_does_not_wait_for_heartbeat() {
    let (mut cluster, leader, follower) = Cluster::start();
    for count in 1..=10 {
        assert_eq!(cluster.propose(leader, "x"), Ok(count));
        let index = cluster.nodes[leader].status().applied;
        let pending =
            cluster.nodes[follower].replica.read_at_least(index, |journal| journal.commands.len());
        cluster.advance(10 * TICK);
        assert!(pending.is_ready(), "read {count} is still waiting");
        assert_eq!(pending.wait(), Ok(count));
    }
}

/// On a slow link, confirming a read can take arbitrarily long.
#[test]
fn read_is_served_after_a_slow_read_index() {
    let mut node = <Node>::scripted(60 * SECOND);
    let pending = node.replica.read(|_| ());
    node.deliver(heartbeat());
    let round = node.take_sent().into_iter().find_map(|body| match body {
        Body::ReadIndex(round) => Some(round),
        _ => None,
    });
    node.advance(4 * SECOND);
    assert!(!pending.is_ready());
    node.receive(Body::ReadIndexReply { round: round.unwrap(), index: Index::ZERO });
    assert_eq!(outcome(pending), Ok(()));
}

#[test]
fn stale_read_does_not_wake_the_raft_loop() {
    let mut node = <Node>::scripted(60 * SECOND);
    node.commit_first_entry();
    assert!(node.tasks.host.observed().steps > 0);
    node.inspect(|_| ());
    assert_eq!(node.tasks.host.observed().steps, 0);
}

fn age(cluster: &mut Cluster, node: usize) -> Duration {
    cluster
        .wait(cluster.nodes[node].replica.read_stale(|_| ()))
        .unwrap()
        .age
        .unwrap_or(Duration::MAX)
}

#[test]
fn stale_read_ages_while_its_replica_lacks_entries() {
    let (mut cluster, leader, follower) = Cluster::start();
    assert!([leader, follower].iter().all(|node| age(&mut cluster, *node) < SECOND / 5));
    cluster.isolate(follower);
    cluster.propose(leader, "x").unwrap();
    cluster.advance(5 * SECOND);
    cluster.drop_messages(move |message| match &message.body {
        Body::AppendEntries(append) => !append.entries.is_empty(),
        body => matches!(body, Body::Heartbeat(_)),
    });
    cluster.advance(5 * SECOND);
    assert_eq!(age(&mut cluster, follower).as_secs(), 10);
    cluster.heal();
    cluster.advance(SECOND);
    assert!(age(&mut cluster, follower) < SECOND / 5);
}

#[test]
fn stale_read_has_no_age_before_the_first_snapshot() {
    let (mut cluster, _, follower) = Cluster::start();
    // The second command stores the commit index of the first one.
    for _ in 0..2 {
        cluster.propose(follower, "x").unwrap();
    }
    cluster.restart_after_compaction(follower);
    cluster.nodes[follower].tasks.hold(TaskKind::ReceiveSnapshot);
    cluster.advance(SECOND);
    assert_eq!(age(&mut cluster, follower), Duration::MAX);
}

/// The commit index of a restarted cluster is too low until its leader has committed an entry.
#[test]
fn stale_read_has_no_age_under_a_leader_that_cannot_commit() {
    let (mut cluster, leader, _) = Cluster::start();
    cluster.propose(leader, "x").unwrap();
    cluster.drop_messages(|message| matches!(message.body, Body::AppendEntriesReply(_)));
    (0..3).for_each(|node| cluster.restart(node));
    cluster.until(|cluster| cluster.nodes.iter().all(|node| node.status().leader.is_some()));
    assert_eq!([0, 1, 2].map(|node| age(&mut cluster, node)), [Duration::MAX; 3]);
}

#[test]
fn stale_read_has_a_bounded_age_on_a_replica_that_always_lags() {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.delay = Box::new(move |message| match &message.body {
        Body::AppendEntries(_) if message.to.replica == id(follower) => SECOND / 4,
        _ => Duration::ZERO,
    });
    for _ in 0..1_000 {
        cluster.propose(leader, "x").unwrap();
    }
    assert!(age(&mut cluster, follower) < SECOND);
}

#[test]
fn oversized_answer_to_a_query_is_reported() {
    let (mut cluster, leader, follower) = Cluster::start();
    for node in [leader, follower] {
        let [fits, oversized] = [15 << 20, 16 << 20]
            .map(|bytes| cluster.wait(cluster.nodes[node].replica.query_leader(bytes.to_string())));
        assert_eq!(fits.map(|answer| answer.len()), Ok(15 << 20));
        let error = oversized.map(drop).unwrap_err();
        assert!(matches!(&error, ReadError::Invalid(text) if text.contains("16777216")), "{error}");
    }
}

#[test]
fn panic_in_a_query_fails_only_that_query() {
    let (mut cluster, _, follower) = Cluster::start();
    let answers = ["panic", "1"]
        .map(|query| cluster.wait(cluster.nodes[follower].replica.query_leader(query)));
    assert_eq!(answers, [Err(ReadError::Panicked), Ok(vec![0].into())]);
}
