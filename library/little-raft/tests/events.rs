//! The events that an observer receives, and the causes that they report.
#![allow(missing_docs)]

mod common;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use common::{Bound, Dir, Group, Journal, members, outcome, stop, timing, until};
use little_raft::Replica;
use little_raft::cluster::{MemberChange, MemoryCluster};
use little_raft::error::{StopReason, StorageError};
use little_raft::internals::{Campaign, StepDown, VoteRefusal};
use little_raft::status::{Event, RaftEvent, Stage, State};
use little_raft::storage::{
    Identity, LogReader, MemoryStorage, Opened, SnapshotFiles, Space, Storage, Write,
};
use little_raft_tools::record;

/// All observed events, each with the id of its replica.
#[derive(Clone, Default)]
struct Told(Arc<Mutex<Vec<(u64, Event)>>>);

impl Told {
    fn listener(&self, id: u64) -> impl Fn(&Event) + Send + Sync + 'static {
        let told = self.0.clone();
        move |event| told.lock().expect("lock should not be poisoned").push((id, event.clone()))
    }

    /// Waits until the replica has reported a matching event.
    fn await_from(&self, id: u64, what: &str, is_it: impl Fn(&Event) -> bool) {
        self.await_any(what, |by, event| by == id && is_it(event));
    }

    /// Waits until any replica has reported a matching event.
    fn await_any(&self, what: &str, is_it: impl Fn(u64, &Event) -> bool) {
        until(what, || self.has(&is_it).then_some(()));
    }

    fn has(&self, is_it: impl Fn(u64, &Event) -> bool) -> bool {
        let told = self.0.lock().expect("lock should not be poisoned");
        told.iter().any(|(by, event)| is_it(*by, event))
    }
}

fn three(told: &Told) -> Group {
    let mut group = Group::new(3);
    for id in 1..=3 {
        group.kill(id);
    }
    for id in 1..=3 {
        let listener = told.listener(id);
        let machine = Journal::default();
        let replica = group
            .builder(id)
            .observer(listener)
            .start(common::prepared(machine));
        group.replicas[id as usize - 1] = Some(replica.expect("replica should start"));
    }
    group
}

#[test]
fn elections_say_why_they_began_and_how_the_last_leader_ended() {
    let told = Told::default();
    let group = three(&told);
    let (first, next) = until("a transfer", || {
        let leader = group.leader();
        let next = outcome(group.at(leader).transfer_leadership(None)).ok()?.0;
        // On a busy host, the leader may have timed out before its successor was elected.
        let is_told = told.has(|by, event| {
            by == leader && matches!(event, Event::Raft(RaftEvent::SteppedDown(StepDown::Transferred(to))) if to.0 == next)
        });
        is_told.then_some((leader, next))
    });
    told.await_from(next, "the transfer", |event| {
        matches!(event, Event::Raft(RaftEvent::Campaigns(Campaign::Transfer(from))) if from.0 == first)
    });

    // On a busy host, another replica may be the leader by now.
    let next = group.leader();
    group.hub.isolate(next);
    told.await_from(next, "the loss of quorum", |event| {
        matches!(
            event,
            Event::Raft(RaftEvent::SteppedDown(StepDown::NoContact))
        )
    });
    told.await_any("an election after a timeout", |by, event| {
        let Event::Raft(RaftEvent::Campaigns(Campaign::Silence(Some(leader), time))) = event else {
            return false;
        };
        (by != next && leader.0 == next) && *time >= timing().election
    });

    // The old leader can now send but not receive, so it requests votes from replicas that have a
    // leader.
    group.hub.heal();
    for other in (1..=3).filter(|id| *id != next) {
        group.hub.cut(other, next);
    }
    told.await_any("a rejected vote", |by, event| {
        let Event::Raft(RaftEvent::VoteRefused(to, VoteRefusal::HasLeader(Some(leader)))) = event
        else {
            return false;
        };
        by != next && to.0 == next && leader.0 != next
    });
}

#[test]
fn writes_tell_the_time_of_each_stage() {
    let (_bound, dir, told) = (Bound::new(), Dir::new("events"), Told::default());
    let group = members(3);
    let replicas = group.iter().map(|(id, _)| {
        let builder = Replica::<Journal>::builder(*id)
            .members(group.clone())
            .timing(timing())
            .data_dir(dir.0.join(id.to_string()));
        let builder = builder.observer(told.listener(*id));
        builder.start(Journal::default).expect("replica should start")
    });
    let replicas: Vec<_> = replicas.collect();
    outcome(replicas[0].propose("a".into())).expect("proposal should succeed");
    told.await_from(
        1,
        "the wait for the leader",
        |event| matches!(event, Event::Stage(Stage::Queued, time) if *time > Duration::ZERO),
    );
    for stage in [Stage::Flushed, Stage::Committed, Stage::Applied] {
        told.await_any(
            "a stage",
            |_, event| matches!(event, Event::Stage(passed, _) if *passed == stage),
        );
    }
    told.await_any(
        "an fsync",
        |_, event| matches!(event, Event::Flushed(time) if *time > Duration::ZERO),
    );
    told.await_any("a round trip to a follower", |by, event| {
        matches!(event, Event::RoundTrip(to, time) if to.0 != by && *time < common::BOUND)
    });
    told.await_any(
        "sent bytes",
        |by, event| matches!(event, Event::Sent(to, bytes) if to.0 != by && *bytes > 0),
    );
    told.await_any(
        "received bytes",
        |by, event| matches!(event, Event::Received(from, bytes) if from.0 != by && *bytes > 0),
    );
    stop(replicas);
    told.await_from(1, "the stop event", |event| {
        matches!(event, Event::Stopped(StopReason::Requested))
    });
}

/// The transport's threads also report events.
#[test]
fn an_observer_that_panics_stops_its_replica() {
    let (_bound, dir) = (Bound::new(), Dir::new("panics"));
    let group = members(3);
    let replicas = group.iter().map(|(id, _)| {
        let is_first = *id == 1;
        let builder = Replica::<Journal>::builder(*id)
            .members(group.clone())
            .timing(timing())
            .data_dir(dir.0.join(id.to_string()));
        let builder = builder.observer(move |event| {
            let is_received = matches!(event, Event::Received(..));
            assert!(!is_first || !is_received, "no observer");
        });
        builder.start(Journal::default).expect("replica should start")
    });
    let replicas: Vec<_> = replicas.collect();
    let reason = until("the replica stops", || replicas[0].status().stopped);
    assert_eq!(reason, StopReason::Panic("no observer".into()));
    stop(replicas);
}

#[test]
fn who_joins_is_told_and_so_is_the_snapshot_that_it_gets() {
    let (_bound, told, hub) = (Bound::new(), Told::default(), MemoryCluster::new());
    let builder = |id: u64| {
        Replica::<Journal>::builder(id)
            .timing(timing())
            .storage(MemoryStorage::new())
            .cluster(hub.link(id))
            .observer(told.listener(id))
    };
    let first = builder(1)
        .members([(1, "one")])
        .options(|options| options.snapshot_entries = 5);
    let first = first.held_log_max(0).start(Journal::default);
    let first = first.expect("replica should start");
    for _ in 0..20 {
        outcome(first.propose("a".into())).expect("proposal should succeed");
    }
    told.await_from(
        1,
        "a snapshot",
        |event| matches!(event, Event::SnapshotTaken(at) if at.index >= 5),
    );
    until("the log is compacted", || {
        // The log is compacted up to the older of two snapshots.
        outcome(first.propose("a".into())).expect("proposal should succeed");
        let told = told.0.lock().expect("lock should not be poisoned");
        let taken = |(_, event): &&(u64, Event)| matches!(event, Event::SnapshotTaken(_));
        (told.iter().filter(taken).count() > 1).then_some(())
    });
    let second = builder(2)
        .members([(2, "two")])
        .bootstrap(|bootstrap| bootstrap.wait_to_be_added = true)
        .bootstrap(|bootstrap| bootstrap.cluster_id = Some(first.status().cluster_id))
        .start(Journal::default)
        .expect("replica should start");
    let change = MemberChange::new().add(2, "two");
    outcome(first.change_members(change)).expect("replica should be added");
    told.await_from(
        1,
        "the membership change",
        |event| matches!(event, Event::Members(group) if group.members.len() == 2),
    );
    told.await_from(
        2,
        "the snapshot to be received",
        |event| matches!(event, Event::SnapshotReceived(from, at) if from.0 == 1 && at.index >= 5),
    );
    told.await_from(
        1,
        "the snapshot to be sent",
        |event| matches!(event, Event::SnapshotSent(to) if to.0 == 2),
    );
    stop([first, second]);
}

/// A storage that reports a full disk while its flag is set.
struct Narrow(MemoryStorage, Arc<AtomicBool>);

impl Storage for Narrow {
    fn open(&mut self, bootstrap: &Identity) -> Result<Opened, StorageError> {
        Storage::open(&mut self.0, bootstrap)
    }
    fn append(&mut self, writes: &[Write]) -> Result<Space, StorageError> {
        match self.1.load(Ordering::SeqCst) {
            true => Err(StorageError::no_space("not a byte is left")),
            false => self.0.append(writes),
        }
    }
    fn reader(&self) -> Arc<dyn LogReader> {
        self.0.reader()
    }
    fn snapshots(&self) -> Arc<dyn SnapshotFiles> {
        self.0.snapshots()
    }
}

#[test]
fn a_full_disk_is_told_and_so_is_its_end() {
    let (_bound, told, full) = (
        Bound::new(),
        Told::default(),
        Arc::new(AtomicBool::new(false)),
    );
    let replica = Replica::<Journal>::builder(1)
        .members([(1, "one")])
        .storage(Narrow(MemoryStorage::new(), full.clone()))
        .cluster(MemoryCluster::new().link(1))
        .observer(told.listener(1))
        .start(Journal::default)
        .expect("replica should start");
    outcome(replica.propose("a".into())).expect("proposal should succeed");
    full.store(true, Ordering::SeqCst);
    let waits = replica.propose("b".into());
    told.await_from(1, "the full disk", |event| matches!(event, Event::DiskFull));
    full.store(false, Ordering::SeqCst);
    told.await_from(1, "room", |event| matches!(event, Event::DiskFree));
    outcome(waits).expect("proposal should succeed once there is space");
}

/// The recordings are read while the replicas are running, and after one has restarted.
#[test]
fn the_records_of_all_replicas_make_one_story() {
    let _bound = Bound::new();
    let dir = Dir::new("recorded");
    let members = members(3);
    let data_dir = |id: u64| dir.0.join(id.to_string());
    let start = |id: u64| {
        let replica = Replica::builder(id).members(members.clone());
        let replica = replica.data_dir(data_dir(id)).timing(timing());
        replica.start(Journal::default).expect("replica should start")
    };
    let first_leader_after = |before: u64| {
        until("the timeline shows another leader", || {
            let story = record::timeline(&[1, 2, 3].map(data_dir)).ok()?;
            assert!(story.is_sorted_by_key(|timed| timed.time));
            story.iter().find_map(|timed| match timed.event {
                Event::Raft(RaftEvent::Leadership {
                    term,
                    state: State::Leader,
                    ..
                }) if term > before => Some((timed.replica, term)),
                _ => None,
            })
        })
    };
    let mut replicas = [1, 2, 3].map(start);
    let (leader, term) = first_leader_after(0);
    let at = leader.0 as usize - 1;
    outcome(replicas[at].stop()).expect("replica should stop cleanly");
    replicas[at] = start(leader.0);
    assert_ne!(first_leader_after(term).0, leader);
    stop(replicas);
}
