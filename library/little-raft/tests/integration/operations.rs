//! Built-in retries, timeouts, on-demand snapshots and timers.

use std::io::{self, Read};
use std::time::Duration;

use crate::common::{Journal, TIMEOUT, TestCluster, Watchdog, outcome, timing, until};
use little_raft::cluster::MemoryCluster;
use little_raft::error::{ProposeError, UnknownCause};
use little_raft::internals::to_unix_nanos;
use little_raft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use little_raft::request::ProposeOptions;
use little_raft::status::Status;
use little_raft::storage::MemoryStorage;
use little_raft::{Context, Replica};

fn within(time: Duration) -> ProposeOptions {
    ProposeOptions::new().within(time)
}

/// Each leader is partitioned while commands are in flight. Every command is applied exactly once.
#[test]
fn command_is_retried_until_outcome_is_known() {
    let cluster = TestCluster::new(3);
    for round in 0..5 {
        let leader = cluster.leader();
        let proposed = (0..30).map(|number| {
            let command = format!("{round}: {number}");
            cluster
                .at(1 + number % 3)
                .propose_with(command.into(), within(TIMEOUT))
        });
        let proposed: Vec<_> = proposed.collect();
        cluster.hub.isolate(leader);
        // Commands that were proposed on the partitioned replica are retried once it reconnects.
        let elected = move |status: &Status| status.leader.is_some_and(|id| id.0 != leader);
        let other = cluster.at(1 + leader % 3);
        outcome(other.status_when(elected)).expect("the others should elect a leader");
        cluster.hub.heal();
        for pending in proposed {
            outcome(pending).expect("proposal should eventually succeed");
        }
    }
    let read = cluster.at(1).read(|journal| journal.commands.clone());
    let mut commands = outcome(read).expect("read should succeed");
    commands.sort();
    assert_eq!(commands.len(), 5 * 30);
    commands.dedup();
    assert_eq!(commands.len(), 5 * 30, "a command was applied twice");
}

#[test]
fn command_without_leader_times_out() {
    let cluster = TestCluster::new(3);
    let leader = cluster.leader();
    let first = outcome(
        cluster
            .at(leader)
            .propose_with("first".into(), within(TIMEOUT)),
    )
    .expect("proposal should succeed");
    assert_eq!(first.response, 1);
    let status = outcome(
        cluster
            .at(leader)
            .status_when(move |status| status.applied >= first.index),
    );
    assert!(status.is_ok());
    cluster.hub.isolate(leader);
    let soon = Duration::from_millis(100);
    let lost = outcome(cluster.at(leader).propose_with("lost".into(), within(soon)));
    assert_eq!(
        lost,
        Err(ProposeError::Unknown(UnknownCause::Timeout)),
        "the entry is already in the log"
    );
    let alone = |status: &Status| status.leader.is_none();
    outcome(cluster.at(leader).status_when(alone)).expect("leader should step down");
    let none = outcome(cluster.at(leader).propose_with("none".into(), within(soon)));
    assert_eq!(none, Err(ProposeError::NoLeader));
}

#[test]
fn stop_completes_all_pending_operations() {
    let _watchdog = Watchdog::new();
    let alone = Replica::builder(1).members([(1, "1"), (2, "2")]);
    let alone = alone.storage(MemoryStorage::new()).timing(timing());
    let replica = alone.cluster(MemoryCluster::new().link(1));
    let replica = replica
        .start(Journal::default)
        .expect("replica should start");
    let proposed = replica.propose_with("x".into(), within(TIMEOUT));
    let never = replica.status_when(|status| status.leader.is_some());
    outcome(replica.stop()).expect("replica should stop cleanly");
    assert_eq!(outcome(proposed), Err(ProposeError::Stopped));
    outcome(never).expect_err("waiting for a status should fail after the stop");
}

#[test]
fn snapshot_is_taken_on_request() {
    let cluster = TestCluster::new(1);
    let mut index = 0;
    for count in 1..=3 {
        let applied = outcome(cluster.at(1).propose_with("x".into(), within(TIMEOUT)))
            .expect("proposal should succeed");
        let snapshots = [(); 2].map(|()| cluster.at(1).take_snapshot());
        for snapshot in snapshots {
            let taken = outcome(snapshot).expect("snapshot should succeed");
            assert!(taken >= applied.index && taken > index);
        }
        index = applied.index;
        let taken = cluster
            .at(1)
            .read(|journal| journal.taken.load(std::sync::atomic::Ordering::SeqCst));
        assert_eq!(
            outcome(taken),
            Ok(count),
            "an unchanged state should not need a second snapshot"
        );
    }
}

/// A state machine with one-shot alarms. All replicas must record the same times.
#[derive(Default)]
struct Alarms {
    set: Vec<u64>,
    rung: Vec<(u64, u64)>,
}

impl RawStateMachine for Alarms {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, context: &Context) -> io::Result<u64> {
        let millis: u64 = String::from_utf8_lossy(&command)
            .parse()
            .expect("command should be a number");
        let at = to_unix_nanos(context.time) + millis * 1_000_000;
        self.set.push(at);
        self.set.sort();
        Ok(at)
    }
    fn wake_at(&self) -> Option<std::time::SystemTime> {
        self.set
            .first()
            .copied()
            .map(little_raft::internals::from_unix_nanos)
    }
    fn wake(&mut self, context: &Context) {
        let now = to_unix_nanos(context.time);
        let count = self.set.partition_point(|at| *at <= now);
        let due = self.set.drain(..count);
        self.rung.extend(due.map(|at| (at, now)));
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Err(io::Error::other("this test does not use snapshots"))
    }
    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Err(io::Error::other("this test does not use snapshots"))
    }
}

/// The leader is partitioned before the second alarm is due.
#[test]
fn timers_fire_identically_on_all_replicas() {
    let _watchdog = Watchdog::new();
    let hub = MemoryCluster::new();
    let replicas = [1, 2, 3].map(|id: u64| {
        let replica = Replica::builder(id).members([(1, "1"), (2, "2"), (3, "3")]);
        let replica = replica.storage(MemoryStorage::new()).timing(timing());
        let replica = replica.cluster(hub.link(id)).start(Alarms::default);
        replica.expect("replica should start")
    });
    let mut set = Vec::new();
    for millis in ["50", "700", "710"] {
        set.push(outcome(replicas[0].propose(millis.into())).expect("proposal should succeed"));
    }
    let rung = |at: usize, count: usize| {
        until("the alarms fire", || {
            let read = outcome(replicas[at].read_stale(|alarms| alarms.rung.clone()));
            let rung = read.expect("read should succeed").value;
            (rung.len() == count).then_some(rung)
        })
    };
    let first = rung(0, 1);
    let leader = replicas[0]
        .status()
        .leader
        .expect("leader should be known")
        .0;
    hub.isolate(leader);
    let others = (0..3).filter(|at| *at as u64 + 1 != leader);
    let rung_there: Vec<_> = others.map(|at| rung(at, 3)).collect();
    hub.heal();
    let all = rung(leader as usize - 1, 3);
    assert!(rung_there.iter().all(|times| *times == all) && all[0] == first[0]);
    for ((at, rang), set) in all.into_iter().zip(set) {
        assert!(
            at == set && rang >= at,
            "the alarm for {at} fired at {rang}"
        );
    }
}
