//! The cluster time, and the state machine's timer.

use std::time::{Duration, SystemTime};

use littleraft_core::message::{AppendEntries, Body, Ping, RequestVote, VoteKind};
use littleraft_core::{ClusterTime, Instant, LogId, Message};
use serde::{Deserialize, Serialize};

use super::fixture::{Cluster, Node, SECOND, TICK, empty_append, heartbeat};
use crate::runtime::host::Host;
use crate::runtime::time::to_cluster_time;
use crate::{Context, StateMachine};

/// A state machine with one-shot alarms. A command is the delay of an alarm, in ticks.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Alarms {
    set: Vec<SystemTime>,
    /// The due time and the actual time of each alarm that has fired.
    fired: Vec<(SystemTime, SystemTime)>,
}

impl StateMachine for Alarms {
    type Command = u32;
    type Response = SystemTime;

    fn apply(&mut self, delay: u32, context: &Context) -> SystemTime {
        let due = context.time + delay * TICK;
        self.set.push(due);
        due
    }

    fn next_deadline(&self) -> Option<SystemTime> {
        self.set.iter().min().copied()
    }

    fn on_timer(&mut self, context: &Context) {
        let due = self.set.iter().filter(|due| **due <= context.time);
        self.fired.extend(due.map(|due| (*due, context.time)));
        self.set.retain(|due| *due > context.time);
    }
}

/// The leader is partitioned before the second alarm is due.
#[test]
fn timers_fire_identically_on_all_replicas() {
    let (mut cluster, leader, _) = Cluster::<Alarms>::start_with(3, |_| {});
    let set = [50u32, 700, 710].map(|delay| cluster.propose(0, delay).unwrap());
    let fired = |cluster: &mut Cluster<Alarms>, node: usize, count| {
        cluster.until(|cluster| cluster.nodes[node].inspect(|alarms| alarms.fired.len()) == count);
        cluster.nodes[node].inspect(|alarms| alarms.fired.clone())
    };
    let first = fired(&mut cluster, 0, 1);
    cluster.isolate(leader);
    let others = [1, 2].map(|offset| fired(&mut cluster, (leader + offset) % 3, 3));
    cluster.heal();
    let all = fired(&mut cluster, leader, 3);
    assert!(others.iter().all(|times| *times == all) && all[0] == first[0]);
    for ((due, time), set) in all.into_iter().zip(set) {
        assert!(due == set && time >= due, "{due:?} fired at {time:?}");
    }
}

/// The new leader's wall clock is an hour ahead of the old leader's.
#[test]
fn new_leader_continues_the_cluster_time() {
    let mut node = <Node>::scripted(60 * SECOND);
    let start = node.tasks.host.now();
    let time = to_cluster_time(start.wall) - 3600 * SECOND;
    node.receive(Body::AppendEntries(AppendEntries { time, ..empty_append() }));
    node.elect();
    let elapsed = node.tasks.host.monotonic() - start.monotonic;
    node.tasks.crash();
    let log = node.disk.open_storage(heartbeat().to).restored;
    let advance = ClusterTime::from_nanos(log.tail[0].time) - time;
    assert!((elapsed..=elapsed + elapsed / 10).contains(&advance), "{advance:?}");
}

/// The follower's log is empty after it installs a snapshot. If it became the leader with an
/// earlier time than its state's, timers and leases would stall until the clock caught up.
#[test]
fn restart_with_a_slow_wall_clock_continues_from_the_time_of_the_state() {
    let (mut cluster, leader, follower) = Cluster::start();
    let before_snapshot = cluster.nodes[leader].status().time;
    cluster.restart_after_compaction(follower);
    let last = cluster.nodes[leader].status().last_index;
    cluster.until(|cluster| cluster.nodes[follower].has_compacted(last));

    cluster.elapsed = Duration::ZERO;
    cluster.restart(follower);
    assert!(cluster.nodes[follower].status().time > before_snapshot);
}

/// A leader that was paused and replaced takes its pause for an outage.
#[test]
fn wait_of_a_replaced_leader_is_ignored() {
    for (term, is_adopted) in [(1, false), (2, true)] {
        let mut node = <Node>::scripted(SECOND);
        node.deliver(Message { term: 2, ..heartbeat() });
        let (source, target) = ("2".into(), "1".into());
        let ping = Ping { source, target, timer_wait: Some(u64::MAX), ..Ping::default() };
        node.deliver(Message { term, body: Body::Ping(ping.into()), ..heartbeat() });
        node.advance(5 * SECOND);
        node.receive(Body::RequestVote(RequestVote {
            rpc_id: Default::default(),
            sent_at: Instant::ZERO,
            timeout_estimate: SECOND,
            kind: VoteKind::PreVote,
            last_log: LogId::default(),
        }));
        let wait = node.sent.try_iter().find_map(|(_, message)| match message.body {
            Body::RequestVoteReply(reply) => Some(reply.timer_wait.is_some()),
            _ => None,
        });
        assert_eq!(wait, Some(is_adopted));
    }
}
