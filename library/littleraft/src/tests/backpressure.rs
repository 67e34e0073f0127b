//! Backpressure from the apply backlog.

use std::collections::VecDeque;
use std::time::Duration;

use littleraft_core::{Change, ReplicaId};

use super::fixture::{Cluster, FOREVER, Node, Operation, REQUEST_TIMEOUT, SECOND, Store, TICK};
use crate::Pending;
use crate::error::{ProposeError, ReadError, Unavailable};
use crate::raw::RawStateMachine;
use crate::request::{Applied, ProposeOptions};
use crate::runtime::host::TaskKind;

/// The time per entry of a slow state machine, and the resulting entries per second.
const COST: Duration = Duration::from_millis(5);
const CAPACITY: usize = 200;

type Proposal<R = usize> = Pending<Applied<R>, ProposeError>;

/// A state machine that accepts an empty command.
trait Machine: RawStateMachine<Command: Default> + Clone + Default {}
impl<M: RawStateMachine<Command: Default> + Clone + Default> Machine for M {}

fn propose<M: Machine>(node: &Node<M>, timeout: Duration) -> Proposal<M::Response> {
    node.replica.propose_with(M::Command::default(), ProposeOptions::new().timeout(timeout))
}

fn burst(cluster: &mut Cluster, node: usize, count: usize) -> Vec<Proposal> {
    (0..count).map(|_| propose(&cluster.nodes[node], REQUEST_TIMEOUT)).collect()
}

fn outcomes<T, E>(requests: Vec<Pending<T, E>>) -> Vec<Result<T, E>> {
    assert!(requests.iter().all(Pending::is_ready));
    requests.into_iter().map(Pending::wait).collect()
}

fn assert_all_succeed(cluster: &mut Cluster, proposals: Vec<Proposal>) {
    cluster.advance(REQUEST_TIMEOUT);
    assert_eq!(outcomes(proposals).into_iter().find_map(Result::err), None);
}

/// Returns an idle cluster with slow commands, its leader and one follower.
fn start_slow() -> (Cluster, usize, usize) {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.set_command_cost(COST);
    (cluster, leader, follower)
}

/// Proposes `count` commands in each `interval`, regardless of their outcomes.
#[derive(Clone, Copy)]
struct Client {
    node: usize,
    count: usize,
    interval: Duration,
    timeout: Duration,
}

impl Client {
    fn light(node: usize) -> Self {
        Self { node, count: 1, interval: SECOND / 10, timeout: REQUEST_TIMEOUT }
    }

    /// Proposes five times as many commands as the cluster can apply.
    fn heavy(node: usize) -> Self {
        Self { count: CAPACITY / 2, ..Self::light(node) }
    }
}

#[derive(Debug, Default)]
struct Outcomes {
    succeeded: usize,
    busy: usize,
    unknown: usize,
    max_latency: Duration,
}

impl Outcomes {
    fn record<T>(&mut self, result: Result<T, ProposeError>, latency: Duration) {
        match result {
            Ok(_) => self.succeeded += 1,
            Err(ProposeError::Unavailable(Unavailable::Busy)) => self.busy += 1,
            Err(ProposeError::Unknown(_)) => self.unknown += 1,
            Err(error) => panic!("unexpected error: {error}"),
        }
        self.max_latency = self.max_latency.max(latency);
    }

    #[track_caller]
    fn assert_served_within(&self, latency: Duration) {
        assert!(self.succeeded > 0 && self.busy + self.unknown == 0, "{self:?}");
        assert!(self.max_latency < latency, "{self:?}");
    }
}

/// Runs the clients, and returns the outcomes that each has received by the end.
fn run<M: Machine, const N: usize>(
    cluster: &mut Cluster<M>,
    clients: [Client; N],
    seconds: u32,
) -> [Outcomes; N] {
    let mut states = clients.map(|_| (VecDeque::new(), Outcomes::default()));
    for now in (0..seconds * 1_000).map(|tick| tick * TICK) {
        for (client, (pending, outcomes)) in clients.iter().zip(&mut states) {
            if now.as_millis() % client.interval.as_millis() == 0 {
                let node = &cluster.nodes[client.node];
                pending.extend((0..client.count).map(|_| (now, propose(node, client.timeout))));
            }
            while pending.front().is_some_and(|(_, next)| next.is_ready()) {
                let (start, done) = pending.pop_front().unwrap();
                outcomes.record(done.wait(), now - start);
            }
            let waited = pending.front().map_or(Duration::ZERO, |(start, _)| now - *start);
            outcomes.max_latency = outcomes.max_latency.max(waited);
        }
        cluster.advance(TICK);
    }
    states.map(|(_, outcomes)| outcomes)
}

#[test]
fn flood_runs_at_capacity_and_does_not_block_other_replicas() {
    for (floods_leader, timeout) in [(true, 5), (false, 5), (true, 60), (false, 60)] {
        let (mut cluster, leader, follower) = start_slow();
        let (heavy, light) = if floods_leader { (leader, follower) } else { (follower, leader) };
        let heavy = Client { timeout: timeout * SECOND, ..Client::heavy(heavy) };
        let [heavy, light] = run(&mut cluster, [heavy, Client::light(light)], 10);
        light.assert_served_within(3 * SECOND / 2);
        assert!(heavy.succeeded > 9 * CAPACITY && heavy.unknown == 0, "{heavy:?}");
    }
}

#[test]
fn burst_after_cheap_commands_does_not_block_other_replicas() {
    let (mut cluster, leader, follower) = Cluster::start();
    let steady = Client { interval: TICK, ..Client::light(leader) };
    run(&mut cluster, [steady], 3);
    cluster.set_command_cost(COST);
    let heavy = Client { count: 4_000, interval: FOREVER, ..steady };
    let [heavy, light] = run(&mut cluster, [heavy, Client::light(follower)], 7);
    light.assert_served_within(3 * SECOND / 2);
    assert_eq!(heavy.succeeded + heavy.busy, 4_000, "{heavy:?}");
}

#[test]
fn flooded_replicas_share_the_capacity_and_the_backlog() {
    let (mut cluster, ..) = <Cluster>::start_with(5, |_| {});
    cluster.set_command_cost(COST);
    run(&mut cluster, [Client::heavy(0)], 3);
    let clients = [0, 1, 2, 3].map(Client::heavy);
    run(&mut cluster, clients, 3);
    let [a, b, c, d] = clients;
    let [heavy @ .., light] = run(&mut cluster, [a, b, c, d, Client::light(4)], 13);
    light.assert_served_within(2 * SECOND);
    // The commands of the earlier runs take the first three seconds.
    for heavy in heavy {
        assert!(heavy.succeeded > 10 * CAPACITY / 6 && heavy.unknown == 0, "{heavy:?}");
    }
}

/// The light client needs 40% of the capacity, and starts after the flood.
#[test]
fn idle_replicas_do_not_reduce_a_share() {
    let (mut cluster, leader, follower) = <Cluster>::start_with(7, |_| {});
    cluster.set_command_cost(COST);
    let light = Client { count: CAPACITY / 25, ..Client::light(follower) };
    run(&mut cluster, [Client::heavy(leader)], 2);
    let [_, light] = run(&mut cluster, [Client::heavy(leader), light], 10);
    light.assert_served_within(2 * SECOND);
}

#[test]
fn backlog_shrinks_after_the_cost_jumps() {
    let (mut cluster, leader, follower) = Cluster::start();
    let heavy = Client { count: 1_000, ..Client::heavy(leader) };
    run(&mut cluster, [heavy], 1);
    cluster.set_command_cost(COST);
    run(&mut cluster, [heavy], 15);
    let [_, light] = run(&mut cluster, [heavy, Client::light(follower)], 3);
    light.assert_served_within(3 * SECOND / 2);
}

#[test]
fn capacity_grows_after_the_cost_drops() {
    let (mut cluster, leader, _) = start_slow();
    run(&mut cluster, [Client::heavy(leader)], 2);
    cluster.set_command_cost(Duration::ZERO);
    cluster.advance(SECOND);
    let proposals = burst(&mut cluster, leader, 5_000);
    cluster.advance(50 * TICK);
    assert_eq!(outcomes(proposals).into_iter().find_map(Result::err), None);
}

#[test]
fn window_of_an_earlier_burst_expires() {
    let (mut cluster, leader, follower) = Cluster::start();
    let proposals = burst(&mut cluster, leader, 4_000);
    cluster.advance(SECOND / 2);
    assert_eq!(outcomes(proposals).into_iter().find_map(Result::err), None);
    cluster.set_command_cost(COST);
    drop(burst(&mut cluster, leader, 4_000));
    let [light] = run(&mut cluster, [Client::light(follower)], 3);
    light.assert_served_within(3 * SECOND / 2);
}

#[test]
fn short_timeouts_fail_before_the_log() {
    let (mut cluster, leader, _) = start_slow();
    let heavy = Client { timeout: SECOND / 2, ..Client::heavy(leader) };
    let [heavy] = run(&mut cluster, [heavy], 5);
    assert!(heavy.succeeded > 4 * CAPACITY && heavy.unknown == 0, "{heavy:?}");
}

/// Each of these commands times out before it is committed.
#[test]
fn expired_commands_still_count_as_backlog() {
    let (mut cluster, leader, follower) = start_slow();
    cluster.delay = Box::new(|_| 5 * TICK);
    let heavy = Client { count: 8, interval: TICK, timeout: 2 * TICK, node: follower };
    let [_, light] = run(&mut cluster, [heavy, Client::light(leader)], 3);
    light.assert_served_within(3 * SECOND / 2);
}

#[test]
fn bulk_import_over_a_long_link_runs_at_capacity() {
    let (mut cluster, _, follower) = start_slow();
    cluster.delay = Box::new(|_| 75 * TICK);
    let timeout = 60 * SECOND;
    let import = Client { node: follower, count: 10 * CAPACITY, interval: FOREVER, timeout };
    let [import] = run(&mut cluster, [import], 11);
    assert_eq!(import.succeeded, 10 * CAPACITY, "{import:?}");
}

#[test]
fn commands_that_waited_for_an_import_fail_before_the_log() {
    let (mut cluster, leader, _) = start_slow();
    let import = Client { count: 1_000, interval: 5 * SECOND, timeout: FOREVER, node: leader };
    let [_, light] = run(&mut cluster, [import, Client::light(leader)], 15);
    assert!(light.busy > 0 && light.unknown == 0, "{light:?}");
}

#[test]
fn commands_that_waited_for_the_window_fail_before_the_log() {
    let (mut cluster, leader, _) = Cluster::start();
    cluster.delay = Box::new(|_| 75 * TICK);
    let burst = Client { count: 1_000, interval: FOREVER, timeout: SECOND / 2, node: leader };
    let [burst] = run(&mut cluster, [burst], 1);
    assert_eq!(burst.succeeded + burst.busy, 1_000, "{burst:?}");
}

#[test]
fn commands_that_waited_for_a_disk_are_not_rejected() {
    let (mut cluster, node, _) = <Cluster>::start_with(1, |_| {});
    cluster.nodes[node].tasks.hold(TaskKind::Log);
    let proposals = burst(&mut cluster, node, 1_000);
    cluster.advance(SECOND);
    cluster.nodes[node].tasks.release(TaskKind::Log);
    cluster.nodes[node].advance(2 * SECOND);
    assert_all_succeed(&mut cluster, proposals);
}

#[test]
fn cheap_commands_take_one_round_trip_on_a_long_link() {
    let (mut cluster, leader, _) = Cluster::start();
    cluster.delay = Box::new(|_| 75 * TICK);
    let client = Client { count: 100, interval: 20 * TICK, ..Client::light(leader) };
    run(&mut cluster, [client], 2);
    // A pause of a few seconds must not restart the growth of the window.
    cluster.advance(3 * SECOND);
    let [outcomes] = run(&mut cluster, [client], 6);
    outcomes.assert_served_within(170 * TICK);
}

#[test]
fn commands_that_waited_for_a_leader_are_not_rejected() {
    let (mut cluster, leader, _) = Cluster::start();
    cluster.drop_messages(|_| true);
    let proposals = burst(&mut cluster, leader, 1_000);
    cluster.advance(3 * SECOND);
    cluster.heal();
    assert_all_succeed(&mut cluster, proposals);
}

#[test]
fn command_that_a_hung_state_machine_holds_up_is_busy() {
    let (mut cluster, _, follower) = Cluster::start();
    cluster.nodes[follower].set_command_cost(FOREVER);
    let _patient = Vec::from_iter((0..100).map(|_| propose(&cluster.nodes[follower], FOREVER)));
    assert_eq!(cluster.propose(follower, ""), Err(Unavailable::Busy.into()));
}

#[test]
fn membership_change_is_exempt_from_backpressure() {
    let (mut cluster, leader, _) = start_slow();
    let last = burst(&mut cluster, leader, 10 * CAPACITY).split_off(10 * CAPACITY - 1);
    let version = cluster.nodes[leader].status().membership.version;
    let _change = cluster.nodes[leader].change(Change::SetAddress(ReplicaId(1), "moved".into()));
    cluster.advance(10 * TICK);
    assert!(cluster.nodes[leader].status().membership.version > version);
    cluster.advance(REQUEST_TIMEOUT);
    assert_eq!(outcomes(last), [Err(Unavailable::Busy.into())]);
}

#[test]
fn hung_follower_does_not_throttle_the_leader() {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.nodes[follower].set_command_cost(FOREVER);
    let [heavy] = run(&mut cluster, [Client::heavy(leader)], 5);
    heavy.assert_served_within(SECOND / 10);
}

fn start_stores(operation: Operation, cost: Duration) -> (Cluster<Store>, usize, usize) {
    let (cluster, leader, follower) = Cluster::start_with(3, |_| {});
    for node in &cluster.nodes {
        node.tasks.host.set_cost(operation, cost);
    }
    (cluster, leader, follower)
}

#[test]
fn slow_commit_is_not_taken_for_overload() {
    for cost in [25, 100, 200].map(|millis| millis * TICK) {
        let (mut cluster, leader, _) = start_stores(Operation::Commit, cost);
        let sporadic = Client { interval: SECOND / 2, ..Client::light(leader) };
        run(&mut cluster, [sporadic], 6);
        let steady = Client { interval: 2 * TICK, ..sporadic };
        let [rising] = run(&mut cluster, [steady], 4);
        rising.assert_served_within(12 * cost);
        let [steady] = run(&mut cluster, [steady], 2);
        steady.assert_served_within(3 * cost + 10 * TICK);
    }
}

/// The store only buffers a command in `apply`, and does the work in `commit`.
#[test]
fn work_in_commit_counts_as_backlog() {
    let (mut cluster, leader, follower) = start_stores(Operation::Command, COST);
    let heavy = Client { timeout: 60 * SECOND, ..Client::heavy(leader) };
    let [heavy, light] = run(&mut cluster, [heavy, Client::light(follower)], 10);
    light.assert_served_within(2 * SECOND);
    assert!(heavy.succeeded > 8 * CAPACITY, "{heavy:?}");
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
fn short_timeouts_succeed_after_one_slow_command() {
    let (mut cluster, leader, _) = Cluster::start();
    cluster.set_command_cost(SECOND / 4);
    cluster.propose(leader, "").unwrap();
    cluster.set_command_cost(Duration::ZERO);
    let client = Client { timeout: SECOND / 2, ..Client::heavy(leader) };
    let [outcomes] = run(&mut cluster, [client], 1);
    outcomes.assert_served_within(SECOND / 5);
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
    let proposals = burst(&mut cluster, follower, 5);
    assert_all_succeed(&mut cluster, proposals);
}

#[test]
fn small_commands_do_not_starve_a_large_one() {
    let (mut cluster, leader, _) =
        <Cluster>::start_with(3, |settings| settings.config.uncommitted_bytes = 1 << 20);
    let _small =
        Vec::from_iter((0..60).map(|_| cluster.nodes[leader].propose("x".repeat(16 << 10))));
    assert_eq!(cluster.propose(leader, "x".repeat(128 << 10)), Ok(61));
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
    let proposals =
        Vec::from_iter((0..2 * CAPACITY).map(|_| propose(&cluster.nodes[node], 60 * SECOND)));
    while !proposals.iter().all(Pending::is_ready) {
        assert!(cluster.elapsed < 20 * SECOND);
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
    let (mut cluster, leader, _) = start_slow();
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
