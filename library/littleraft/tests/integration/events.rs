//! Tests for the events that an observer receives, including the cause that each event reports.

use std::sync::Arc;
use std::time::Duration;

use littleraft::config::Timing;
use littleraft::disk::MemoryDisk;
use littleraft::error::StopReason;
use littleraft::internal::Detail;
use littleraft::membership::MemberChange;
use littleraft::status::{Campaign, Event};
use littleraft_test_support::FaultyDisk;
use parking_lot::Mutex;

use crate::common::hosts::Hosts;
use crate::common::{
    Journal, TIMEOUT, VirtualTime, await_start, members, stop, test_builder, timing, until,
    until_some, wait,
};

/// All observed events, each with the id of its replica.
#[derive(Clone, Default)]
struct EventLog(Arc<Mutex<Vec<(u64, Event)>>>);

impl EventLog {
    fn listener(&self, id: u64) -> impl Fn(&Event) + Send + Sync + 'static {
        let events = self.0.clone();
        move |event| events.lock().push((id, event.clone()))
    }

    /// Waits until the replica has reported a matching event.
    fn await_from(&self, id: u64, what: &str, matches: impl Fn(&Event) -> bool) {
        self.await_any(what, |by, event| by == id && matches(event));
    }

    /// Waits until any replica has reported a matching event.
    fn await_any(&self, what: &str, matches: impl Fn(u64, &Event) -> bool) {
        until(what, || self.has(&matches));
    }

    fn has(&self, matches: impl Fn(u64, &Event) -> bool) -> bool {
        let events = self.0.lock();
        events.iter().any(|(by, event)| matches(*by, event))
    }
}

#[test]
fn fsyncs_round_trips_and_traffic_are_reported() {
    let hosts = Hosts::tcp();
    let events = EventLog::default();
    let replicas = [1, 2, 3].map(|id| {
        let builder = hosts.initial(id, 3);
        let builder = builder.observer(events.listener(id));
        hosts.start(builder)
    });
    wait(replicas[0].propose("a".into())).expect("proposal should succeed");
    events.await_any(
        "an fsync",
        |_, event| matches!(event, Event::Synced { latency: time, .. } if *time > Duration::ZERO),
    );
    events.await_any(
        "a round trip to a follower",
        |by, event| matches!(event, Event::RoundTrip { to, time, .. } if to.0 != by && *time < TIMEOUT),
    );
    events.await_any(
        "sent bytes",
        |by, event| matches!(event, Event::Sent { to, bytes, .. } if to.0 != by && *bytes > 0),
    );
    events.await_any(
        "received bytes",
        |by, event| matches!(event, Event::Received { from, bytes, .. } if from.0 != by && *bytes > 0),
    );
    stop(replicas);
    events.await_from(1, "the stop event", |event| {
        matches!(event, Event::Stopped(StopReason::Requested))
    });
}

/// The transport's threads also report events.
#[test]
fn panicking_observer_does_not_stop_replica() {
    let hosts = Hosts::tcp();
    let replicas = [1, 2, 3].map(|id| {
        let is_first = id == 1;
        let builder = hosts.initial(id, 3);
        let builder = builder.observer(move |event| {
            let is_received = matches!(event, Event::Received { .. });
            assert!(!is_first || !is_received, "injected panic");
        });
        hosts.start(builder)
    });
    until_some("a command is applied", || wait(replicas[0].propose("a".into())).ok());
    stop(replicas);
}

#[test]
fn disk_full_and_disk_free_are_reported() {
    let _time = VirtualTime::start();
    let events = EventLog::default();
    let disk = FaultyDisk::in_memory();
    let replica = test_builder::<Journal>(1)
        .members([(1, "one")])
        .disk(disk.clone())
        .observer(events.listener(1))
        .start(Journal::default)
        .expect("replica should start");
    wait(replica.propose("a".into())).expect("proposal should succeed");
    disk.fill();
    // The command exceeds the preallocated segments.
    let pending = replica.propose(vec![0; 3 << 20].into());
    events.await_from(1, "the full disk", |event| matches!(event.detail(), Some(Detail::DiskFull)));
    disk.free_space();
    events.await_from(1, "room", |event| matches!(event.detail(), Some(Detail::DiskFree)));
    wait(pending).expect("proposal should succeed once there is space");
}

/// The only voter has no successor, so it stops without transferring leadership.
#[test]
fn closed_connection_starts_an_election_and_appears_in_the_status() {
    let events = EventLog::default();
    let hosts = members(2);
    let builder = |id| {
        test_builder(id)
            .disk(MemoryDisk::new())
            .observer(events.listener(id))
            .timing(Timing { election: Duration::from_secs(100), ..timing() })
    };
    let leader = builder(1)
        .members([hosts[0].clone()])
        .start(Journal::default)
        .and_then(await_start)
        .unwrap();
    wait(leader.change_members(MemberChange::new().add_learner(2, &hosts[1].1))).unwrap();
    events.await_from(1, "the failed dial", |event| {
        matches!(event.detail(), Some(Detail::Disconnected(..)))
    });
    let learner = builder(2)
        .address(&hosts[1].1)
        .join([&hosts[0].1])
        .start(Journal::default)
        .and_then(await_start)
        .unwrap();
    wait(learner.read(|_| ())).unwrap();
    events.await_from(1, "the connection", |event| {
        matches!(event.detail(), Some(Detail::Reconnected(_)))
    });

    stop([leader]);
    events.await_from(2, "an early election", |event| match event {
        Event::ElectionStarted { cause: Campaign::Crash(id), .. } => id.0 == 1,
        _ => false,
    });
    until_some("the error in the status", || {
        learner.status().disconnected.into_values().find(|error| error.contains("refused"))
    });
}

/// The transport gives no hint here, and it also stays up during a repair.
#[test]
fn stopping_leader_notifies_its_followers() {
    let _time = VirtualTime::start();
    let events = EventLog::default();
    let builder = |id| {
        let election = Duration::from_secs(100);
        test_builder(id)
            .disk(MemoryDisk::new())
            .observer(events.listener(id))
            .timing(Timing { election, ..timing() })
    };
    let leader = builder(1).members([(1, "one")]).start(Journal::default).unwrap();
    wait(leader.change_members(MemberChange::new().add_learner(2, "two"))).unwrap();
    let learner = builder(2).address("two").join(["one"]).start(Journal::default).unwrap();
    wait(learner.read(|_| ())).unwrap();
    stop([leader]);
    events.await_from(2, "an early election", |event| {
        matches!(event, Event::ElectionStarted { cause: Campaign::Crash(_), .. })
    });
}
