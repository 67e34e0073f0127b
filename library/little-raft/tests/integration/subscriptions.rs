//! Subscriptions to committed commands.

use std::pin::{Pin, pin};
use std::task::{Context, Waker};

use futures_core::Stream;
use little_raft::error::ReadError;
use little_raft::request::ProposeOptions;
use little_raft_engine::pending::block_on;

use crate::common::{TestCluster, outcome, until};

#[test]
fn follower_delivers_old_and_new_commands_in_order() {
    let cluster = TestCluster::stable(3);
    let (leader, follower) = (cluster.at(cluster.leader()), cluster.at(cluster.follower()));
    let propose = |number: usize| {
        // These commands are large enough to require several reads.
        let command = number.to_string().repeat(50_000);
        let committed = outcome(leader.propose_with(command.clone().into(), ProposeOptions::new()));
        (
            committed.expect("proposal should succeed").index,
            command.into(),
        )
    };
    let mut expected = Vec::from_iter((0..10).map(propose));
    let mut subscription = follower.subscribe(expected[2].0);
    expected.extend((10..20).map(propose));
    for command in &expected[2..] {
        let item = subscription
            .blocking_recv()
            .expect("log should contain the command");
        assert!((item.index, item.command) == *command && item.request_id.is_none());
        assert!(follower.status().applied >= item.index);
    }
}

#[test]
fn retry_is_delivered_with_the_same_session_key() {
    let cluster = TestCluster::new(1);
    let replica = cluster.at(1);
    let request_id = outcome(replica.register_session())
        .expect("session should be registered")
        .next_request_id();
    let mut subscription = replica.subscribe(0);
    for _ in 0..2 {
        let attempt =
            replica.propose_with("pay".into(), ProposeOptions::new().request_id(request_id));
        let committed = outcome(attempt).expect("proposal should succeed");
        let item = subscription
            .blocking_recv()
            .expect("log should contain the command");
        assert_eq!((committed.response, item.index), (1, committed.index));
        assert_eq!(
            (item.command, item.request_id),
            ("pay".into(), Some(request_id))
        );
    }
}

#[test]
fn canceled_recv_loses_no_command() {
    let cluster = TestCluster::new(1);
    let mut subscription = cluster.at(1).subscribe(1);
    let mut poll_once = || {
        let polled = pin!(subscription.recv()).poll(&mut Context::from_waker(Waker::noop()));
        polled.map(|item| item.expect("log should contain the command").command)
    };
    assert!(poll_once().is_pending());
    for command in ["one", "two"] {
        outcome(cluster.at(1).propose(command.into())).expect("proposal should succeed");
        let received = until("the command is delivered", || match poll_once() {
            std::task::Poll::Ready(command) => Some(command),
            std::task::Poll::Pending => None,
        });
        assert_eq!(received, command);
    }
}

/// Proposes 30 commands, taking a snapshot after each command. Returns the index of the tenth
/// command from the end.
fn write_and_compact(cluster: &TestCluster) -> u64 {
    let replica = cluster.at(1);
    for _ in 0..30 {
        outcome(replica.propose("+".into())).expect("proposal should succeed");
        outcome(replica.take_snapshot()).expect("snapshot should succeed");
    }
    replica.status().applied - 9
}

#[test]
fn lagging_subscriber_gets_an_error_and_its_stream_ends() {
    let cluster = TestCluster::new(1);
    let index = write_and_compact(&cluster);
    let mut subscription = cluster.at(1).subscribe(index);
    let mut next = || {
        block_on(std::future::poll_fn(|context| {
            Pin::new(&mut subscription).poll_next(context)
        }))
    };
    assert_eq!(next(), Some(Err(ReadError::Compacted { index })));
    assert_eq!(next(), None);
}

#[test]
fn retention_keeps_entries_that_snapshots_cover() {
    let cluster = TestCluster::with(1, |builder| {
        builder.options(|options| options.retained_entries = Some(10))
    });
    let index = write_and_compact(&cluster);
    let first = |index| {
        cluster
            .at(1)
            .subscribe(index)
            .blocking_recv()
            .map(|item| item.index)
    };
    assert_eq!(first(index), Ok(index));
    assert_eq!(first(1), Err(ReadError::Compacted { index: 1 }));
}

#[test]
fn stop_ends_a_waiting_subscription() {
    let cluster = TestCluster::new(1);
    let mut subscription = cluster.at(1).subscribe(1);
    let subscriber = std::thread::spawn(move || subscription.blocking_recv());
    outcome(cluster.at(1).stop()).expect("replica should stop cleanly");
    assert_eq!(
        subscriber.join().expect("thread should not panic"),
        Err(ReadError::Stopped)
    );
}

/// When a client's session expires, the client retries its command in a new session. Only the retry
/// must be delivered. If both attempts were delivered, a subscriber could not recognize them as
/// duplicates, because their session keys differ.
#[test]
fn attempt_in_an_expired_session_is_not_delivered() {
    let cluster = TestCluster::new(1);
    let replica = cluster.at(1);
    let mut request_id = outcome(replica.register_session())
        .expect("session should be registered")
        .next_request_id();
    request_id.session += 1_000;
    let attempt = replica.propose_with(
        "rejected".into(),
        ProposeOptions::new().request_id(request_id),
    );
    outcome(attempt).expect_err("unknown session should be rejected");
    outcome(replica.propose("applied".into())).expect("proposal should succeed");
    let item = replica
        .subscribe(1)
        .blocking_recv()
        .expect("log should contain the command");
    assert_eq!(item.command, "applied");
}

#[test]
fn full_apply_queue_does_not_end_a_subscription() {
    let cluster = TestCluster::new(1);
    let replica = cluster.at(1);
    outcome(replica.propose("one".into())).expect("proposal should succeed");
    let (resume, resumed) = std::sync::mpsc::channel::<()>();
    let (enter, entered) = std::sync::mpsc::channel();
    let _blocking = replica.read_stale(move |_| (enter.send(()), resumed.recv()));
    entered.recv().expect("channel should be open");
    let mut reads = vec![replica.read_stale(|_| ())];
    while !reads.last().is_some_and(|read| read.is_ready()) {
        reads.push(replica.read_stale(|_| ()));
    }

    let mut subscription = replica.subscribe(1);
    assert_eq!(subscription.blocking_recv(), Err(ReadError::Busy));
    drop(resume);
    let item = until("the queue drains", || subscription.blocking_recv().ok());
    assert_eq!(item.command, "one");
}
