//! Tests for skipping a poison entry, which is an entry that makes the state machine panic.

use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::mpsc;
use std::time::Duration;

use little_raft::cluster::{MemberChange, MemoryCluster};
use little_raft::config::Timing;
use little_raft::error::{EntryId, ProposeError, ReadError, StopReason, UnknownCause};
use little_raft::raw::{
    Bytes, Durable, DurableStateMachine, Encoding, LibraryState, LogId, RawStateMachine,
};
use little_raft::request::ProposeOptions;
use little_raft::status::Event;
use little_raft::{Builder, Context, Replica};
use little_raft_tools::skip::{SkipError, skip_entry};

use crate::common::durable::{Counter, Disk};
use crate::common::{
    Dir, Journal, TIMEOUT, Watchdog, await_start, outcome, response, short_timing, stop, timing,
    until,
};

/// Replicas with data directories.
struct TestCluster {
    hub: MemoryCluster,
    dir: Dir,
    count: u64,
    _watchdog: Watchdog,
}

impl TestCluster {
    fn new(name: &str, count: u64) -> Self {
        Self {
            hub: MemoryCluster::new(),
            dir: Dir::new(&format!("skip-{name}")),
            count,
            _watchdog: Watchdog::new(),
        }
    }

    fn dir(&self, id: u64) -> PathBuf {
        self.dir.0.join(id.to_string())
    }

    fn builder<M: RawStateMachine>(&self, id: u64) -> Builder<M> {
        Replica::builder(id)
            .members((1..=self.count).map(|id| (id, format!("place {id}"))))
            .timing(timing())
            .options(|options| options.timeout = TIMEOUT)
            .data_dir(self.dir(id))
            .cluster(self.hub.link(id))
    }

    fn start(&self, id: u64) -> Replica<Journal> {
        self.builder(id)
            .start(Journal::default)
            .and_then(await_start)
            .expect("replica should start")
    }

    /// Starts a replica whose state machine can apply the command `panic`.
    fn start_mended(&self, id: u64) -> Replica<Journal> {
        self.builder(id)
            .start(mended)
            .expect("replica should start")
    }

    /// Starts three replicas that have applied the command `before`.
    fn three(&self) -> [Replica<Journal>; 3] {
        let three = [1, 2, 3].map(|id| self.start(id));
        assert!(
            outcome(three[0].propose_with("before".into(), ProposeOptions::new().timeout(TIMEOUT)))
                .is_ok()
        );
        for replica in &three {
            assert_eq!(commands(replica), ["before"]);
        }
        three
    }

    /// Proposes the command `panic`, and waits until it has stopped all the given replicas.
    fn poison(&self, replicas: Vec<Replica<Journal>>) -> EntryId {
        drop(replicas[0].propose_with("panic".into(), ProposeOptions::new().timeout(TIMEOUT)));
        self.all_fail(replicas)
    }

    /// Restarts stopped replicas, as a service manager would, until every replica has failed to
    /// apply the entry. Restarts are necessary because a replica may stop before the other replicas
    /// learn that the entry is committed.
    fn all_fail(&self, mut replicas: Vec<Replica<Journal>>) -> EntryId {
        let mut entries = vec![None; replicas.len()];
        until("all replicas have failed", || {
            for (replica, entry) in replicas.iter_mut().zip(&mut entries) {
                if replica.status().stopped.is_some() {
                    *entry = Some(failure(replica));
                    *replica = self.start(replica.id().0);
                }
            }
            entries.iter().all(Option::is_some).then_some(())
        });
        replicas
            .iter()
            .for_each(|replica| assert_eq!(Some(failure(replica)), entries[0]));
        entries[0].expect("every replica should have failed")
    }

    fn skip(&self, id: u64, entry: EntryId) {
        skip_entry(self.dir(id), entry).expect("replica should have stopped at the entry");
    }
}

fn mended() -> Journal {
    Journal {
        mended: true,
        ..Journal::default()
    }
}

/// Waits until the replica has stopped because of a failed command and has released its data
/// directory.
fn failure<M: RawStateMachine>(replica: &Replica<M>) -> EntryId {
    until("the replica stops", || replica.status().stopped);
    match outcome(replica.stop()) {
        Err(StopReason::Command { entry, .. }) => entry,
        other => panic!("unexpected stop result: {other:?}"),
    }
}

fn commands(replica: &Replica<Journal>) -> Vec<String> {
    until("a read", || {
        outcome(replica.read(|journal| journal.commands.clone())).ok()
    })
}

#[test]
fn skip_applies_to_lagging_new_and_restarted_replicas() {
    let cluster = TestCluster::new("all", 3);
    let [one, two, three] = cluster.three();
    stop([three]);
    let entry = cluster.poison(vec![one, two]);
    let [one, two] = [1, 2].map(|id| {
        cluster.skip(id, entry);
        cluster.start(id)
    });
    assert!(
        outcome(one.propose_with("after".into(), ProposeOptions::new().timeout(TIMEOUT))).is_ok()
    );
    for replica in [&one, &two] {
        assert_eq!(commands(replica), ["before", "after"]);
        // The skipped entry is not exported, because replaying it would make the state machine fail
        // again.
        let exported = outcome(replica.export_entries(entry.position.index, 0));
        assert!(matches!(exported, Err(ReadError::Compacted { .. })));
        outcome(replica.take_snapshot()).expect("snapshot should succeed");
    }

    let three = cluster.start(3);
    assert_eq!(commands(&three), ["before", "after"]);
    let members = (1..=4).map(|id: u64| (id, format!("place {id}")));
    let four = cluster
        .builder(4)
        .members(members)
        .bootstrap(|bootstrap| bootstrap.wait_to_be_added = true);
    let four = four
        .bootstrap(|bootstrap| bootstrap.cluster_id = Some(one.status().cluster_id))
        .start(Journal::default)
        .and_then(await_start);
    let four = four.expect("replica should start");
    outcome(one.change_members(MemberChange::new().add(4, "place 4")))
        .expect("replica should be added");
    assert_eq!(commands(&four), ["before", "after"]);

    stop([one, two, three, four]);
    for replica in &[1, 2, 3].map(|id| cluster.start(id)) {
        assert_eq!(commands(replica), ["before", "after"]);
    }
}

#[test]
fn stopped_replica_follows_majority_decision() {
    let cluster = TestCluster::new("follows", 3);
    let entry = cluster.poison(cluster.three().into());
    let [one, _two] = [1, 2].map(|id| {
        cluster.skip(id, entry);
        cluster.start(id)
    });
    assert_eq!(commands(&one), ["before"]);
    // This replica restarts with a fixed state machine that could apply the entry. The long
    // election timeout gives the replica time to receive the skip decision before it retries the
    // entry.
    let election = Duration::from_secs(5);
    let three = cluster.builder(3).timing(Timing {
        election,
        ..timing()
    });
    assert_eq!(
        commands(&three.start(mended).expect("replica should start")),
        ["before"]
    );
}

#[test]
fn minority_cannot_skip_applied_entry() {
    let cluster = TestCluster::new("minority", 3);
    let (one, two, three) = (
        cluster.start_mended(1),
        cluster.start_mended(2),
        cluster.start(3),
    );
    assert!(
        outcome(one.propose_with("panic".into(), ProposeOptions::new().timeout(TIMEOUT))).is_ok()
    );
    let entry = failure(&three);
    let rejected = skip_entry(cluster.dir(1), entry);
    assert!(
        matches!(rejected, Err(SkipError::NotFailed { .. })),
        "{rejected:?}"
    );
    cluster.skip(3, entry);
    let (tell, told) = mpsc::channel();
    // The warning follows after 25 election timeouts.
    let three = cluster.builder(3).timing(short_timing());
    let three = three.observer(move |event| {
        if let Event::Warning(text) = event {
            drop(tell.send(text.clone()));
        }
    });
    let three = three
        .start(Journal::default)
        .and_then(await_start)
        .expect("replica should start");
    let said = told
        .recv_timeout(TIMEOUT)
        .expect("replica should log a warning");
    assert!(said.contains("until a majority agrees"), "{said}");
    assert!(
        outcome(one.propose_with("after".into(), ProposeOptions::new().timeout(TIMEOUT))).is_ok()
    );
    assert_eq!(commands(&two), ["panic", "after"]);
    assert!(three.status().applied < entry.position.index);
}

#[test]
fn replica_that_applied_skipped_entry_stops() {
    let cluster = TestCluster::new("applied", 3);
    let (one, two, three) = (cluster.start(1), cluster.start(2), cluster.start_mended(3));
    drop(three.propose_with("panic".into(), ProposeOptions::new().timeout(TIMEOUT)));
    let entry = cluster.all_fail(vec![one, two]);
    let [one, two] = [1, 2].map(|id| cluster.start(id));
    until("the entry is applied", || {
        (three.status().applied >= entry.position.index).then_some(())
    });
    assert_eq!([failure(&one), failure(&two)], [entry; 2]);
    let [one, _two] = [1, 2].map(|id| {
        cluster.skip(id, entry);
        cluster.start(id)
    });
    let reason = until("the replica stops", || three.status().stopped);
    assert_eq!(reason, StopReason::NotSkipped { entry });
    assert!(commands(&one).is_empty());
}

#[test]
fn skip_requires_exact_unapplied_entry() {
    let cluster = TestCluster::new("named", 1);
    let replica = cluster.start(1);
    assert_eq!(
        outcome(replica.propose("panic".into())),
        Err(ProposeError::Unknown(UnknownCause::Stopped))
    );
    let entry = failure(&replica);
    let LogId { index, term } = entry.position;
    let at = |position| EntryId { position, ..entry };
    let checksum = !entry.checksum;
    let is_rejected = |entry| {
        matches!(
            skip_entry(cluster.dir(1), entry),
            Err(SkipError::NotFailed { .. })
        )
    };
    assert!(is_rejected(at(LogId::new(index - 1, term))));
    assert!(is_rejected(at(LogId::new(index, term + 1))));
    assert!(is_rejected(EntryId { checksum, ..entry }));
    assert_eq!(commands(&cluster.start_mended(1)), ["panic"]);
    assert!(is_rejected(entry));
}

#[test]
fn session_retry_of_skipped_command_fails_without_panic() {
    let cluster = TestCluster::new("session", 1);
    let replica = cluster.start(1);
    let mut session = outcome(replica.register_session()).expect("session should be registered");
    let (bad, good) = (session.next_request_id(), session.next_request_id());
    let propose = |replica: &Replica<Journal>, command: &'static str, request_id| {
        response(replica.propose_with(command.into(), ProposeOptions::new().request_id(request_id)))
    };
    assert_eq!(
        propose(&replica, "panic", bad),
        Err(ProposeError::Unknown(UnknownCause::Stopped))
    );
    cluster.skip(1, failure(&replica));
    // On the second start, the replica reads the skip decision from a snapshot.
    for _ in 0..2 {
        let replica = cluster.start(1);
        assert_eq!(propose(&replica, "panic", bad), Err(ProposeError::Skipped));
        assert_eq!(propose(&replica, "good", good), Ok(1));
        outcome(replica.take_snapshot()).expect("snapshot should succeed");
        stop([replica]);
    }
}

/// A durable counter that panics on the command `panic`, after counting it.
struct Fragile(Counter);

impl RawStateMachine for Fragile {
    type Kind = Durable;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, context: &Context) -> io::Result<u64> {
        let count = self.0.apply(command.clone(), context)?;
        assert_ne!(command, "panic");
        Ok(count)
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        self.0.snapshot()
    }
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.0.restore(snapshot)
    }
}

impl DurableStateMachine for Fragile {
    fn commit(&mut self, upto: LogId, library: &LibraryState) -> io::Result<()> {
        self.0.commit(upto, library)
    }

    fn last_persisted(&self) -> (LogId, LibraryState) {
        self.0.last_persisted()
    }
}

#[test]
fn skipped_command_leaves_no_partial_effect() {
    let (cluster, disk) = (TestCluster::new("together", 1), Disk::default());
    let start = |builder: Builder<Fragile>, disk| {
        builder
            .start_any(crate::common::prepared(Fragile(Counter::open(disk))))
            .expect("replica should start")
    };
    let mut replica = start(cluster.builder(1), &disk);
    for count in [1, 2] {
        assert_eq!(outcome(replica.propose("+".into())), Ok(count));
        assert!(outcome(replica.propose("panic".into())).is_err());
        cluster.skip(1, failure(&replica));
        replica = start(cluster.builder(1), &disk);
    }
    assert_eq!(outcome(replica.propose("+".into())), Ok(3));

    let empty = Disk::default();
    let joins = cluster
        .builder(2)
        .members([(1, "place 1"), (2, "place 2")])
        .bootstrap(|bootstrap| bootstrap.wait_to_be_added = true);
    let two = start(
        joins.bootstrap(|bootstrap| bootstrap.cluster_id = Some(replica.status().cluster_id)),
        &empty,
    );
    outcome(replica.change_members(MemberChange::new().add(2, "place 2")))
        .expect("replica should be added");
    assert_eq!(outcome(two.read(|machine| machine.0.count)), Ok(3));
}
