//! Joining, forwarded transfers and repair over a custom transport.

use std::io::{self, ErrorKind};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};

use crate::common::{
    Dir, Journal, TIMEOUT, Watchdog, await_start, outcome, stop, test_builder, timing, until,
};
use littleraft::cluster::{Inbox, MemberChange, MemoryCluster, Message, Reply, Role};
use littleraft::error::{StartError, TransferError};
use littleraft::raw::{Bytes, RawStateMachine};
use littleraft::storage::MemoryStorage;
use littleraft::{Builder, Cluster, Context, Replica, StateMachine, testing};
use serde::{Deserialize, Serialize};

const MEMBERS: [(u64, &str); 3] = [(1, "one"), (2, "two"), (3, "three")];

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

#[derive(Serialize, Deserialize)]
enum Command {
    Add(u64),
}

impl StateMachine for Counter {
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, command: Command, _: &Context) -> u64 {
        let Command::Add(amount) = command;
        self.0 += amount;
        self.0
    }
}

/// A link whose requests pass through a blocking function, each on its own thread.
struct Intercepted<C, F>(Arc<C>, Arc<F>);

fn intercept<C, F>(link: C, request: F) -> Intercepted<C, F>
where
    F: Fn(&C, &str, Bytes, Duration) -> io::Result<Bytes>,
{
    Intercepted(Arc::new(link), Arc::new(request))
}

/// Sends a request, and waits for its outcome.
fn call(link: &dyn Cluster, address: &str, request: Bytes, timeout: Duration) -> io::Result<Bytes> {
    let (sender, outcome) = channel();
    link.request(
        address,
        request,
        timeout,
        Box::new(move |it| drop(sender.send(it))),
    );
    outcome.recv().expect("link should reply")
}

impl<C: Cluster, F> Cluster for Intercepted<C, F>
where
    F: Fn(&C, &str, Bytes, Duration) -> io::Result<Bytes> + Send + Sync + 'static,
{
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        Arc::get_mut(&mut self.0)
            .expect("no request should be running")
            .start(inbox)
    }

    fn send(&self, to: &str, message: Box<Message>) {
        self.0.send(to, message);
    }

    fn max_message_bytes(&self) -> usize {
        self.0.max_message_bytes()
    }

    fn request(&self, address: &str, request: Bytes, timeout: Duration, reply: Reply) {
        let (link, function, address) = (self.0.clone(), self.1.clone(), address.to_owned());
        thread::spawn(move || {
            let response = function(&link, &address, request, timeout);
            drop(link);
            reply(response);
        });
    }
}

/// Returns a link that reports the address of each failed request.
fn reporting(link: impl Cluster, failures: Sender<String>) -> impl Cluster {
    intercept(link, move |link, address, request, timeout| {
        let response = call(link, address, request, timeout);
        response.inspect_err(|_| {
            failures
                .send(address.into())
                .expect("channel should be open")
        })
    })
}

fn without_requests(link: impl Cluster) -> impl Cluster {
    intercept(link, |_, _, _, _| Err(ErrorKind::Unsupported.into()))
}

fn builder<M: RawStateMachine>(id: u64, hub: &MemoryCluster) -> Builder<M> {
    let builder = test_builder(id).storage(MemoryStorage::new());
    builder.cluster(hub.link(id)).timing(timing())
}

/// Starts a cluster of one replica, at the address "one".
fn first(hub: &MemoryCluster) -> Replica<Counter> {
    let builder = builder(1, hub).members([(1, "one")]);
    let replica = builder
        .start(Counter::default)
        .and_then(await_start)
        .expect("replica should start");
    assert_eq!(outcome(replica.propose(Command::Add(1))), Ok(1));
    replica
}

fn await_vote<M: RawStateMachine>(replica: &Replica<M>) {
    let voter = replica.status_when(|status| {
        let mut members = status.members.iter();
        members.any(|member| member.id == status.id && member.role == Some(Role::Voter))
    });
    outcome(voter).expect("replica should become a voter");
}

#[test]
fn replica_and_witness_join_over_a_custom_transport() {
    let (_watchdog, hub) = (Watchdog::new(), MemoryCluster::new());
    let _first = first(&hub);
    let witness = builder(2, &hub)
        .join(["one"])
        .address("two")
        .start_witness()
        .and_then(await_start);
    let witness = witness.expect("replica should join");
    await_vote(&witness);
    // The third replica takes its own address from `members`. It sends its join request to a
    // witness, which must be able to handle the request.
    let third = builder(3, &hub).members([(3, "three")]).join(["two"]);
    let third = third
        .start(Counter::default)
        .and_then(await_start)
        .expect("replica should join");
    await_vote(&third);
    assert_eq!(outcome(third.read(|counter| counter.0)), Ok(1));
    let members = third.status().members;
    let members: Vec<_> = members
        .iter()
        .map(|member| (member.address.as_str(), member.witness))
        .collect();
    assert_eq!(members, [("one", false), ("two", true), ("three", false)]);
}

#[test]
fn join_skips_a_dead_address_and_waits_for_a_late_one() {
    let (_watchdog, hub) = (Watchdog::new(), MemoryCluster::new());
    let (sender, failures) = channel();
    let second = builder(2, &hub).cluster(reporting(hub.link(2), sender));
    let second = second.join(["dead", "one"]).address("two");
    let joining = thread::spawn(|| second.start(Counter::default).and_then(await_start));
    for address in ["dead", "one", "dead", "one"] {
        assert_eq!(failures.recv_timeout(TIMEOUT).as_deref(), Ok(address));
    }
    let builder = builder(1, &hub).members([(1, "one")]);
    let _first = builder
        .start(Counter::default)
        .and_then(await_start)
        .expect("replica should start");
    await_vote(
        &joining
            .join()
            .expect("thread should not panic")
            .expect("replica should join"),
    );
}

#[test]
fn join_fails_after_its_timeout() {
    let (_watchdog, hub) = (Watchdog::new(), MemoryCluster::new());
    let second = builder(2, &hub).join(["dead", "gone"]).address("two");
    let second = second.bootstrap(|bootstrap| bootstrap.join_timeout = Duration::from_millis(50));
    let error = second
        .start(Counter::default)
        .and_then(await_start)
        .expect_err("join should fail without members");
    let names_both = |text: &str| text.contains("dead: ") && text.contains("gone: ");
    assert!(
        matches!(&error, StartError::NoClusterToJoin(text) if names_both(text)),
        "{error}"
    );
}

#[test]
fn definite_rejection_ends_a_join() {
    let (_watchdog, hub) = (Watchdog::new(), MemoryCluster::new());
    let _first = first(&hub);
    let second = |address| {
        let builder = builder(2, &hub).join(["one"]).address(address);
        builder.bootstrap(|bootstrap| bootstrap.join_timeout = Duration::MAX)
    };
    let error = second("one")
        .start(Counter::default)
        .and_then(await_start)
        .expect_err("address should be in use");
    assert!(matches!(error, StartError::NotAccepted { .. }), "{error}");
    let unsupported = second("two").cluster(without_requests(hub.link(2)));
    let error = unsupported
        .start(Counter::default)
        .and_then(await_start)
        .expect_err("join should fail without requests");
    assert!(matches!(error, StartError::Cluster(_)), "{error}");
}

#[test]
fn waiting_replica_does_not_request_to_be_added() {
    let (_watchdog, hub) = (Watchdog::new(), MemoryCluster::new());
    let first = first(&hub);
    let second = builder(2, &hub).join(["one"]).address("two");
    let second = second.bootstrap(|bootstrap| bootstrap.wait_to_be_added = true);
    let second = second
        .start(Counter::default)
        .and_then(await_start)
        .expect("replica should start");
    assert_eq!(second.status().cluster_id, first.status().cluster_id);
    outcome(first.read(|_| ())).expect("read should succeed");
    assert_eq!(first.status().members.len(), 1);
    let members = outcome(first.change_members(MemberChange::new().add(2, "two")));
    assert!(
        members
            .expect("replica should be added")
            .is_voter(second.id())
    );
}

#[test]
fn error_kind_decides_whether_the_outcome_is_unknown() {
    let (_watchdog, hub) = (Watchdog::new(), MemoryCluster::new());
    let _first = first(&hub);
    let failure = Arc::new(Mutex::new(None::<ErrorKind>));
    let injected = failure.clone();
    let link = intercept(hub.link(2), move |link, address, request, timeout| {
        let kind = *injected.lock().unwrap();
        kind.map_or_else(
            || call(link, address, request, timeout),
            |kind| Err(kind.into()),
        )
    });
    let second = builder(2, &hub).cluster(link).join(["one"]).address("two");
    let second = second
        .start(Counter::default)
        .and_then(await_start)
        .unwrap();
    await_vote(&second);
    let fail_with = |kind| {
        *failure.lock().unwrap() = Some(kind);
        outcome(second.transfer_leadership(Some(second.id()))).unwrap_err()
    };
    for kind in [ErrorKind::ConnectionRefused, ErrorKind::Unsupported] {
        let error = fail_with(kind);
        assert!(matches!(error, TransferError::NotLeader { .. }), "{error}");
    }
    assert_eq!(
        fail_with(ErrorKind::ConnectionReset),
        TransferError::TimedOut
    );
}

#[test]
fn lost_state_is_fetched_over_a_custom_transport() {
    let (_watchdog, hub, dir) = (
        Watchdog::new(),
        MemoryCluster::new(),
        Dir::new("custom-repair"),
    );
    let start = |id: u64| {
        let builder = test_builder(id).members(MEMBERS).timing(timing());
        let builder = builder.data_dir(dir.0.join(id.to_string()));
        builder
            .cluster(hub.link(id))
            .start(Journal::default)
            .and_then(await_start)
            .expect("replica should start")
    };
    let [first, second, third] = [1, 2, 3].map(start);
    // After three snapshots, the first commands have been compacted out of the log.
    for _ in 0..3 {
        until("a command", || outcome(third.propose("x".into())).ok());
        outcome(third.take_snapshot()).expect("snapshot should succeed");
    }
    until("a command", || outcome(third.propose("y".into())).ok());
    until("the member file", || {
        dir.0.join("3.member").exists().then_some(())
    });
    stop([third]);
    for snapshot in fs::read_dir(dir.0.join("3/snapshots")).expect("directory should be readable") {
        fs::remove_file(snapshot.expect("directory should be readable").path())
            .expect("delete should succeed");
    }
    let third = start(3);
    assert!(third.status().repair.is_some());
    let commands = |replica: &Replica<Journal>| {
        until("a read", || {
            outcome(replica.read(|journal| journal.commands.clone())).ok()
        })
    };
    assert_eq!(commands(&third), commands(&first));
    stop([first, second, third]);
}

#[test]
fn conformance_check_covers_requests() {
    type Request = fn(&dyn Cluster, &str, Bytes, Duration) -> io::Result<Bytes>;
    let check = |request: Request| {
        let hub = MemoryCluster::new();
        let link = |id| {
            intercept(hub.link(id), move |link, to, bytes, time| {
                request(link, to, bytes, time)
            })
        };
        testing::cluster(["one", "two", "three"], link).map_err(|broken| broken.requirement)
    };
    assert_eq!(
        check(|_, _, _, _| Err(ErrorKind::Unsupported.into())),
        Ok(())
    );
    let echoes = check(|_, _, request, _| Ok(request));
    assert!(echoes.is_err_and(|requirement| requirement.contains("returns the bytes")));
    let duplicates = check(|link, to, request, time| {
        call(link, to, request.clone(), time)?;
        call(link, to, request, time)
    });
    assert!(duplicates.is_err_and(|requirement| requirement.contains("at most once")));
    let denies_delivery = check(|link, to, request, time| {
        call(link, to, request, time)?;
        Err(ErrorKind::ConnectionRefused.into())
    });
    assert!(denies_delivery.is_err_and(|requirement| requirement.contains("not delivered")));
}

#[test]
fn start_returns_while_the_transport_cannot_respond() {
    let (_watchdog, hub) = (Watchdog::new(), MemoryCluster::new());
    let _first = first(&hub);
    // As on a single-threaded executor, requests make no progress until the caller continues.
    let executor = Arc::new(Mutex::new(()));
    let (shared, busy) = (executor.clone(), executor.lock().unwrap());
    let link = intercept(hub.link(2), move |link, address, request, timeout| {
        drop(shared.lock());
        call(link, address, request, timeout)
    });
    let second = builder(2, &hub).cluster(link).join(["one"]).address("two");
    let second = second.start(Counter::default).unwrap();
    let (started, proposed) = (second.started(), second.propose(Command::Add(1)));
    assert!(!started.is_ready());
    drop(busy);
    outcome(started).unwrap();
    assert_eq!(outcome(proposed), Ok(2));
}

#[test]
fn stop_interrupts_a_join_and_rejects_queued_requests() {
    use littleraft::error::{ProposeError, ReadError};

    let (_watchdog, hub) = (Watchdog::new(), MemoryCluster::new());
    let second = builder(2, &hub)
        .join(["dead"])
        .address("two")
        .bootstrap(|it| it.join_timeout = Duration::MAX);
    let second = second.start(Counter::default).unwrap();
    let (proposed, read) = (second.propose(Command::Add(1)), second.read_stale(|_| ()));
    assert_eq!(outcome(second.stop()), Ok(()));
    assert_eq!(outcome(proposed), Err(ProposeError::Stopped));
    assert_eq!(outcome(read), Err(ReadError::Stopped));
    assert!(matches!(
        outcome(second.started()),
        Err(StartError::Stopped(_))
    ));
}
