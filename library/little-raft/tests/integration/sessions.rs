//! Tests for proposal timeouts and for sessions, which ensure that a retried command is applied
//! exactly once.

use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::durable::{Counter, Disk};
use crate::common::{Journal, TIMEOUT, TestCluster, Watchdog, outcome, response, stop, until};
use little_raft::cluster::MemoryCluster;
use little_raft::config::Timing;
use little_raft::error::{ProposeError, UnknownCause};
use little_raft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use little_raft::request::{Once, ProposeOptions, Session};
use little_raft::storage::{MemoryStorage, Storage};
use little_raft::{Context, Replica};

fn under(once: Once) -> ProposeOptions {
    ProposeOptions::new().once(once)
}

fn session(replica: &Replica<Journal>) -> Session {
    outcome(replica.register_session()).expect("session should be registered")
}

fn commands(replica: &Replica<Journal>) -> Vec<String> {
    outcome(replica.read(|journal| journal.commands.clone())).expect("read should succeed")
}

#[test]
fn p56_retry_on_any_replica_returns_original_response() {
    let mut cluster = TestCluster::new(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut session = session(cluster.at(follower));
    let (first, second) = (session.once(), session.once());
    for id in [follower, leader, follower] {
        let answered = response(cluster.at(id).propose_with("first".into(), under(first)));
        assert_eq!(answered, Ok(1));
    }
    assert_eq!(
        response(
            cluster
                .at(leader)
                .propose_with("second".into(), under(second))
        ),
        Ok(2)
    );
    cluster.kill(leader);
    let answered = response(
        cluster
            .at(follower)
            .propose_with("first".into(), under(first)),
    );
    assert_eq!(
        answered,
        Ok(1),
        "the next leader should return the same response"
    );
    assert_eq!(commands(cluster.at(follower)), ["first", "second"]);
}

#[test]
fn p56_snapshot_transfers_sessions() {
    let quick = |builder: little_raft::Builder<Journal>| {
        builder.options(|options| options.snapshot_entries = 20)
    };
    let mut cluster = TestCluster::with(3, quick);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.kill(follower);
    let mut session = session(cluster.at(leader));
    let once = session.once();
    let first = response(cluster.at(leader).propose_with("once".into(), under(once)));
    assert_eq!(first, Ok(1));
    let log = cluster.storages[leader as usize - 1].reader();
    // The leader postpones compaction for one election timeout, in case the stopped replica still
    // needs the entries.
    until("the log is compacted", || {
        for _ in 0..100 {
            outcome(cluster.at(leader).propose("more".into())).expect("proposal should succeed");
        }
        log.entries(1, 1, 1).is_err().then_some(())
    });
    cluster.start_with(follower, Journal::default(), quick);
    let restored = outcome(cluster.at(follower).read(|journal| journal.restored));
    assert_eq!(
        restored,
        Ok(1),
        "the replica should have caught up from a snapshot"
    );
    // The restored replica returns the response that is cached in the snapshot's session table.
    let answered = response(
        cluster
            .at(follower)
            .propose_with("once".into(), under(once)),
    );
    assert_eq!(answered, Ok(1));
    let all = commands(cluster.at(follower));
    assert_eq!(all.iter().filter(|command| *command == "once").count(), 1);
}

#[test]
fn p56_sessions_survive_restart() {
    let quick = |builder: little_raft::Builder<Journal>| {
        builder.options(|options| options.snapshot_entries = 10)
    };
    let mut cluster = TestCluster::with(1, quick);
    cluster.leader();
    let mut session = session(cluster.at(1));
    let (early, late) = (session.once(), session.once());
    assert_eq!(
        response(cluster.at(1).propose_with("early".into(), under(early))),
        Ok(1)
    );
    for count in 2..=40 {
        assert_eq!(outcome(cluster.at(1).propose("more".into())), Ok(count));
    }
    // Stopping cancels a snapshot that is still being saved, so wait for one.
    outcome(cluster.at(1).take_snapshot()).expect("snapshot should succeed");
    assert_eq!(
        response(cluster.at(1).propose_with("late".into(), under(late))),
        Ok(41)
    );
    cluster.kill(1);
    cluster.start_with(1, Journal::default(), quick);
    let restored = outcome(cluster.at(1).read(|journal| journal.restored));
    assert_eq!(
        restored,
        Ok(1),
        "the replica should have started from a snapshot"
    );
    for (command, once, count) in [("early", early, 1), ("late", late, 41)] {
        let answered = response(cluster.at(1).propose_with(command.into(), under(once)));
        assert_eq!(answered, Ok(count));
    }
    assert_eq!(commands(cluster.at(1)).len(), 41);
}

/// Clients retry while successive leaders fail, and each command is applied exactly once.
#[test]
fn p56_commands_apply_once_across_failovers() {
    let cluster = TestCluster::new(3);
    cluster.leader();
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let clients = [1, 2, 3].map(|id| {
            let (cluster, is_over) = (&cluster, &is_over);
            scope.spawn(move || client(cluster.at(id), id, is_over))
        });
        for _ in 0..4 {
            let leader = cluster.leader();
            let before = cluster.at(leader).status().applied;
            until("the clients make progress", || {
                (cluster.at(leader).status().applied > before + 100).then_some(())
            });
            cluster.hub.isolate(leader);
            let deposed = || cluster.at(leader).status().leader.is_none();
            until("the leader steps down", || deposed().then_some(()));
            cluster.hub.heal();
        }
        is_over.store(true, Ordering::SeqCst);
        let mut proposed: Vec<String> = Vec::new();
        for client in clients {
            proposed.extend(client.join().expect("thread should not panic"));
        }
        let mut applied = commands(cluster.at(1));
        proposed.sort();
        applied.sort();
        assert_eq!(applied, proposed);
    });
}

/// Proposes commands until the test ends, retrying each command until it succeeds. Returns the
/// proposed commands.
fn client(replica: &Replica<Journal>, id: u64, is_over: &AtomicBool) -> Vec<String> {
    let mut session = loop {
        if let Ok(session) = outcome(replica.register_session()) {
            break session;
        }
    };
    let mut proposed = Vec::new();
    while !is_over.load(Ordering::SeqCst) {
        let (once, command) = (session.once(), format!("{id}: {}", proposed.len()));
        let started_at = Instant::now();
        // Use a short timeout, so that an attempt fails quickly if the leader is partitioned.
        let options = under(once).within(Duration::from_millis(50));
        while let Err(error) = outcome(replica.propose_with(command.clone().into(), options)) {
            let may_go_on = error.is_unknown() || error == ProposeError::NoLeader;
            assert!(may_go_on, "{command}: {error}");
            assert!(started_at.elapsed() < TIMEOUT, "{command} timed out");
        }
        session.settle(once);
        proposed.push(command);
    }
    proposed
}

#[test]
fn invalid_session_attempts_are_rejected() {
    let cluster = TestCluster::stable(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut session = session(cluster.at(leader));
    let (first, open) = (session.once(), session.once());
    session.settle(first);
    let third = session.once();
    assert_eq!(
        response(
            cluster
                .at(leader)
                .propose_with("third".into(), under(third))
        ),
        Ok(1)
    );
    let strange = Once {
        session: session.id() + 1_000,
        ..open
    };
    let strange_id = strange.session;
    let cases = [
        ("first", first, ProposeError::Settled { number: 1 }),
        (
            "open",
            strange,
            ProposeError::SessionExpired {
                session: strange_id,
            },
        ),
        ("other", third, ProposeError::NumberTaken { number: 3 }),
    ];
    for id in [leader, follower] {
        for (command, once, error) in cases.clone() {
            let rejected = response(cluster.at(id).propose_with(command.into(), under(once)));
            let text = error.to_string();
            assert_eq!(rejected, Err(error));
            assert!(text.contains("not applied"), "{text}");
        }
    }
    assert_eq!(commands(cluster.at(follower)), ["third"]);
}

#[test]
fn proposals_respect_their_timeouts() {
    // A partitioned leader stays the leader for one election timeout.
    let patient = Timing {
        heartbeat: Duration::from_millis(20),
        election: Duration::from_secs(1),
    };
    let cluster = TestCluster::with(3, |builder| builder.timing(patient));
    let leader = cluster.leader();
    cluster.hub.isolate(leader);
    let within = |millis| ProposeOptions::new().within(Duration::from_millis(millis));
    let started_at = Instant::now();
    let appended = cluster
        .at(leader)
        .propose_with("appended".into(), within(40));
    assert_eq!(
        response(appended),
        Err(ProposeError::Unknown(UnknownCause::Timeout))
    );
    let took = started_at.elapsed();
    assert!(took >= Duration::from_millis(40), "{took:?}");
    until("the leader steps down", || {
        cluster.at(leader).status().leader.is_none().then_some(())
    });
    let parked = cluster.at(leader).propose_with("parked".into(), within(60));
    let patient = cluster
        .at(leader)
        .propose_with("patient".into(), within(20_000));
    assert_eq!(response(parked), Err(ProposeError::NoLeader));
    assert!(!patient.is_ready());
    cluster.hub.heal();
    outcome(patient).expect("proposal should succeed with a new leader");
    let all = commands(cluster.at(leader));
    assert!(!all.contains(&"parked".to_owned()), "{all:?}");
}

#[test]
fn p56_durable_state_machine_persists_sessions() {
    let _watchdog = Watchdog::new();
    let (hub, storage, disk) = (MemoryCluster::new(), MemoryStorage::new(), Disk::default());
    let start = || {
        Replica::<Counter>::builder(1)
            .members([(1, "")])
            .storage(storage.clone())
            .cluster(hub.link(1))
            .start_any(crate::common::prepared(Counter::open(&disk)))
            .expect("replica should start")
    };
    let replica = start();
    let mut session = outcome(replica.register_session()).expect("session should be registered");
    let once = session.once();
    assert_eq!(
        response(replica.propose_with("+1".into(), under(once))),
        Ok(1)
    );
    stop([replica]);
    let replica = start();
    assert_eq!(
        response(replica.propose_with("+1".into(), under(once))),
        Ok(1)
    );
    assert_eq!(outcome(replica.propose("+1".into())), Ok(2));
}

/// A state machine that does not store its responses.
#[derive(Default)]
struct Mute;

impl RawStateMachine for Mute {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = ();
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, _: Bytes, _: &Context) -> io::Result<()> {
        Ok(())
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(Vec::new())
    }
    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn sessions_require_a_response_encoding() {
    let _watchdog = Watchdog::new();
    let replica = Replica::<Mute>::builder(1)
        .members([(1, "")])
        .storage(MemoryStorage::new())
        .cluster(MemoryCluster::new().link(1))
        .start(|| Mute)
        .expect("replica should start");
    let rejected = outcome(replica.register_session());
    assert_eq!(rejected, Err(ProposeError::NoSessions));
    let once = Once {
        session: 1,
        number: 1,
        settled: 1,
    };
    let rejected = response(replica.propose_with("x".into(), under(once)));
    assert_eq!(rejected, Err(ProposeError::NoSessions));
    outcome(replica.propose("x".into())).expect("proposal should succeed");
}
