//! Backpressure from the apply backlog.

use std::time::Duration;

use littleraft_core::{Change, ReplicaId};

use super::fixture::{Cluster, FOREVER, Node, Operation, REQUEST_TIMEOUT, SECOND, TICK};
use crate::Pending;
use crate::error::{ProposeError, ReadError, Unavailable};

/// The time per entry of a slow state machine, and the resulting entries per second.
const COST: Duration = Duration::from_millis(5);
const CAPACITY: usize = 200;

type Proposal = Pending<usize, ProposeError>;

fn outcomes<T, E>(requests: Vec<Pending<T, E>>) -> Vec<Result<T, E>> {
    assert!(requests.iter().all(Pending::is_ready));
    requests.into_iter().map(Pending::wait).collect()
}

fn assert_all_succeed(cluster: &mut Cluster, proposals: Vec<Proposal>) {
    cluster.advance(REQUEST_TIMEOUT);
    assert_eq!(outcomes(proposals).into_iter().find_map(Result::err), None);
}

fn burst(cluster: &mut Cluster, node: usize, count: usize) -> Vec<Proposal> {
    (0..count).map(|_| cluster.nodes[node].propose("")).collect()
}

/// Proposes commands at `factor` times the cluster's capacity for 12 seconds, spread over `nodes`.
/// Also issues reads on those nodes.
fn overload(cluster: &mut Cluster, nodes: &[usize], factor: usize) {
    cluster.set_command_cost(COST);
    let mut proposals = Vec::new();
    let mut reads = Vec::new();
    let mut nodes = nodes.iter().copied().cycle();
    let mut applied_in_time = 0;
    for step in 0..12 * CAPACITY {
        let node = nodes.next().expect("node list should not be empty");
        proposals.extend(burst(cluster, node, factor));
        if step % 20 == 0 {
            reads.push(cluster.nodes[node].replica.read(|_| ()));
            // A read starts every 100 ms, and no read may wait much longer than half the timeout.
            assert!(reads.iter().rev().skip(32).all(Pending::is_ready));
        }
        cluster.advance(COST);
        applied_in_time = cluster.nodes[node].status().applied as usize;
    }
    cluster.advance(REQUEST_TIMEOUT);
    let outcomes_of_reads = outcomes(reads);
    let outcomes: Vec<_> = outcomes(proposals).into_iter().map(|result| result.map(drop)).collect();
    let count = |wanted| outcomes.iter().filter(|outcome| **outcome == wanted).count();
    let succeeded = count(Ok(()));
    let busy = count(Err(Unavailable::Busy.into()));
    let unknown = outcomes.len() - succeeded - busy;
    let summary = format!("{succeeded} succeeded, {busy} busy, {unknown} unknown");
    assert!(unknown * 100 < outcomes.len(), "{summary}");
    let completed = succeeded.min(applied_in_time);
    assert!(completed * 10 >= 12 * CAPACITY * 9, "{summary}");
    assert_eq!(outcomes_of_reads.into_iter().find_map(Result::err), None);
}

#[test]
fn overloaded_leader_keeps_its_throughput() {
    for factor in [2, 5] {
        let (mut cluster, leader, _) = Cluster::start();
        overload(&mut cluster, &[leader], factor);
    }
}

#[test]
fn overloaded_follower_keeps_its_throughput() {
    let (mut cluster, _, follower) = Cluster::start();
    overload(&mut cluster, &[follower], 5);
}

#[test]
fn cluster_overloaded_through_all_replicas_keeps_its_throughput() {
    overload(&mut Cluster::start().0, &[0, 1, 2], 5);
}

/// Returns an idle cluster and its leader. The state machines are slow, and each replica has
/// already measured its apply rate.
fn start_with_measured_rate() -> (Cluster, usize) {
    start_with_timeout(REQUEST_TIMEOUT)
}

/// Like [`start_with_measured_rate`], with another timeout for requests.
fn start_with_timeout(timeout: Duration) -> (Cluster, usize) {
    let (mut cluster, leader, _) =
        <Cluster>::start_with(3, |settings| settings.config.timeout = timeout);
    cluster.set_command_cost(COST);
    let proposals = burst(&mut cluster, leader, CAPACITY);
    assert_all_succeed(&mut cluster, proposals);
    (cluster, leader)
}

#[test]
fn uncommitted_proposals_count_as_backlog() {
    let (mut cluster, leader) = start_with_measured_rate();
    let follower = (leader + 1) % 3;
    let mut proposals = burst(&mut cluster, follower, 10 * CAPACITY);
    cluster.advance(TICK);
    let rejected = proposals.split_off(3 * CAPACITY);
    assert!(outcomes(rejected).iter().all(|outcome| *outcome == Err(Unavailable::Busy.into())));
    proposals.truncate(2 * CAPACITY);
    assert_all_succeed(&mut cluster, proposals);
}

#[test]
fn accepted_backlog_grows_with_the_timeout() {
    let (mut cluster, leader) = start_with_timeout(4 * REQUEST_TIMEOUT);
    let proposals = burst(&mut cluster, leader, 8 * CAPACITY);
    cluster.advance(REQUEST_TIMEOUT);
    assert_all_succeed(&mut cluster, proposals);
}

#[test]
fn membership_change_is_exempt_from_backpressure() {
    let (mut cluster, leader) = start_with_measured_rate();
    let last = burst(&mut cluster, leader, 10 * CAPACITY).split_off(10 * CAPACITY - 1);
    let version = cluster.nodes[leader].status().membership().version;
    let _change = cluster.nodes[leader].change(Change::SetAddress(ReplicaId(1), "moved".into()));
    cluster.advance(10 * TICK);
    assert_eq!(outcomes(last), [Err(Unavailable::Busy.into())]);
    assert!(cluster.nodes[leader].status().membership().version > version);
}

#[test]
fn estimate_recovers_when_the_state_machine_speeds_up() {
    let (mut cluster, leader) = start_with_measured_rate();
    cluster.set_command_cost(Duration::ZERO);
    for _ in 0..4 {
        drop(burst(&mut cluster, leader, 100));
        cluster.advance(20 * TICK);
    }
    let proposals = burst(&mut cluster, leader, 5_000);
    assert_all_succeed(&mut cluster, proposals);
}

#[test]
fn hung_follower_does_not_throttle_the_leader() {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.nodes[follower].set_command_cost(FOREVER);
    let mut proposals = Vec::new();
    for _ in 0..10 {
        proposals.extend(burst(&mut cluster, leader, 500));
        cluster.advance(SECOND);
    }
    assert_all_succeed(&mut cluster, proposals);
}

#[test]
fn burst_is_accepted_despite_a_high_cost_per_batch() {
    let (mut cluster, leader, _) = Cluster::start();
    cluster.nodes[leader].tasks.host.set_cost(Operation::Batch, 20 * TICK);
    let mut proposals = Vec::new();
    for _ in 0..100 {
        proposals.push(cluster.nodes[leader].propose(""));
        cluster.advance(20 * TICK);
    }
    proposals.extend(burst(&mut cluster, leader, 5_000));
    assert_all_succeed(&mut cluster, proposals);
}

#[test]
fn burst_is_accepted_after_one_slow_command() {
    let (mut cluster, leader, _) = Cluster::start();
    cluster.nodes[leader].set_command_cost(FOREVER);
    let mut proposals = Vec::new();
    for tick in 0..1_100 {
        if tick == 1_000 {
            cluster.set_command_cost(Duration::ZERO);
        }
        proposals.extend(burst(&mut cluster, leader, 3));
        cluster.advance(TICK);
    }
    assert_all_succeed(&mut cluster, proposals);
}

#[test]
fn proposal_is_accepted_during_a_catch_up_that_ends_in_time() {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.nodes[follower].set_command_cost(COST);
    cluster.isolate(follower);
    let proposals = burst(&mut cluster, leader, 5 * CAPACITY);
    assert_all_succeed(&mut cluster, proposals);
    cluster.heal();
    cluster.advance(SECOND);
    let proposals = burst(&mut cluster, follower, 10);
    assert_all_succeed(&mut cluster, proposals);
}

fn slow_read(node: &Node, cost: Duration) -> Pending<(), ReadError> {
    node.tasks.host.set_cost(Operation::Read, cost);
    node.replica.read_at_least(0, |_| Operation::Read.perform())
}

/// The batch takes two seconds, and a read is ready after each of its slices.
#[test]
fn reads_cannot_starve_a_slow_batch() {
    let (mut cluster, node, _) = <Cluster>::start_with(1, |_| {});
    cluster.set_command_cost(COST);
    let proposals = burst(&mut cluster, node, 2 * CAPACITY);
    while !proposals.iter().all(Pending::is_ready) {
        cluster.advance(TICK);
        cluster.wait(slow_read(&cluster.nodes[node], SECOND / 2)).unwrap();
    }
    assert_all_succeed(&mut cluster, proposals);
}

/// The reads take half a second, and newer work arrives during the first one.
#[test]
fn read_budget_is_a_share_of_the_timeout() {
    for (timeout, expected) in [(SECOND, Some(Unavailable::Busy.into())), (8 * SECOND, None)] {
        let (mut cluster, node, _) =
            <Cluster>::start_with(1, |settings| settings.config.timeout = timeout);
        let reads = (0..10).map(|_| slow_read(&cluster.nodes[node], 50 * TICK)).collect();
        cluster.advance(10 * TICK);
        let _newer = cluster.nodes[node].replica.read_stale(|_| ());
        cluster.advance(SECOND);
        assert_eq!(outcomes(reads).into_iter().find_map(Result::err), expected);
    }
}

/// The reads take a tenth of the applier's time, and the applier is never idle.
#[test]
fn write_overload_does_not_exhaust_the_read_budget() {
    let (mut cluster, leader) = start_with_measured_rate();
    cluster.nodes[leader].tasks.host.set_cost(Operation::Read, 10 * TICK);
    let mut reads = Vec::new();
    for _ in 0..150 {
        drop(burst(&mut cluster, leader, CAPACITY / 5));
        reads.push(cluster.nodes[leader].replica.read(|_| Operation::Read.perform()));
        cluster.advance(SECOND / 10);
    }
    cluster.advance(REQUEST_TIMEOUT);
    assert_eq!(outcomes(reads).into_iter().find_map(Result::err), None);
}

/// Without backpressure, the backlog would exceed the timeout after five seconds.
#[test]
fn twice_the_read_capacity_keeps_reads_and_writes_succeeding() {
    const READS: u32 = 2_400;
    let (mut cluster, node, _) = <Cluster>::start_with(1, |_| {});
    let host = &cluster.nodes[node].tasks.host;
    host.set_cost(Operation::Read, 10 * TICK);
    let mut reads = Vec::new();
    let mut writes = Vec::new();
    for number in 0..READS {
        reads.push(cluster.nodes[node].replica.read(|_| Operation::Read.perform()));
        writes.extend(burst(&mut cluster, node, usize::from(number % 100 == 0)));
        cluster.advance(5 * TICK);
    }
    let capacity = READS as usize / 2;
    let served: Vec<_> = reads.iter().map(Pending::is_ready).collect();
    cluster.advance(REQUEST_TIMEOUT);
    let results = outcomes(reads);
    let is_busy = |error: &ReadError| *error == Unavailable::Busy.into();
    assert!(results.iter().filter_map(|result| result.as_ref().err()).all(is_busy));
    let in_time =
        results.iter().zip(served).filter(|(result, is_served)| result.is_ok() && *is_served);
    assert!(in_time.count() > capacity * 9 / 10);
    assert_all_succeed(&mut cluster, writes);
}
