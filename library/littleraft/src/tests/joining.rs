//! A replica that waits to enter a cluster, and its requests.

use std::time::Duration;

use littleraft_core::join::{JoinOutcome, JoinRejection, JoinRequest};
use littleraft_core::message::Body;
use littleraft_core::{MemberId, Message, State};

use super::fixture::{
    Cluster, Journal, Node, REQUEST_TIMEOUT, SECOND, Settings, TICK, Tasks, TestDisk, id,
    initial_snapshot_meta, outcome,
};
use crate::config::addresses::token_hash;
use crate::error::{ProposeError, Rejected, Unavailable, UnknownCause};
use crate::replica::options::ProposeOptions;
use crate::request::Applied;
use crate::runtime::host::TaskKind;
use crate::{Builder, Pending, Replica};

/// Returns a replica whose only peer never replies.
fn start_waiting() -> Node {
    start(Replica::builder(1).members([(1, "1"), (2, "2")]))
}

fn start(builder: Builder<Journal>) -> Node {
    let mut settings = Settings::default();
    settings.config.uncommitted_bytes = 4_000;
    Node::new(
        builder,
        Journal::default,
        TestDisk::default(),
        &settings,
        Tasks::new(1, Duration::ZERO),
    )
}

fn propose(node: &Node, seconds: Option<u64>) -> Pending<Applied<usize>, ProposeError> {
    let options =
        ProposeOptions { timeout: seconds.map(Duration::from_secs), ..ProposeOptions::new() };
    node.replica.propose_with(String::new(), options)
}

#[test]
fn each_request_fails_at_its_deadline() {
    let mut node = start_waiting();
    let [endless, default, short] =
        [Some(u64::MAX), None, Some(1)].map(|seconds| propose(&node, seconds));
    node.run();
    node.advance(SECOND - TICK);
    assert!(!short.is_ready());
    node.advance(TICK);
    let joining = Unavailable::Joining(node.status().joining.unwrap());
    assert_eq!(outcome(short), Err(joining.into()));
    node.replica.inbox().rejected("2", "other token");
    node.advance(REQUEST_TIMEOUT - SECOND);
    let rejected = Unavailable::Rejected(Rejected::new(id(1), "other token".into()));
    assert_eq!(outcome(default), Err(rejected.into()));
    drop(node.replica.stop());
    node.run();
    assert_eq!(outcome(endless), Err(Unavailable::Stopped.into()));
}

#[test]
fn member_receives_requests_in_order_with_their_remaining_time() {
    let (mut cluster, leader, wiped) = Cluster::start();
    cluster.isolate(wiped);
    cluster.wipe(wiped, 100);
    cluster.nodes[wiped].tasks.hold(TaskKind::Apply);
    let [first, second, third] =
        [20, 6, 9].map(|seconds| propose(&cluster.nodes[wiped], Some(seconds)));
    cluster.advance(2 * SECOND);
    cluster.heal();
    cluster.advance(4 * SECOND);
    assert!(!second.is_ready());
    cluster.advance(TICK);
    assert_eq!(outcome(second), Err(ProposeError::Unknown(UnknownCause::Timeout)));
    assert_eq!(cluster.read(leader).unwrap().commands.len(), 3);
    cluster.nodes[wiped].tasks.release(TaskKind::Apply);
    assert_eq!([first, third].map(|pending| cluster.wait(pending).unwrap().response), [1, 3]);
}

#[test]
fn requests_beyond_the_limits_are_rejected() {
    for (count, bytes) in [(16, 0), (1, 4_000)] {
        let mut node = start_waiting();
        assert!((0..count).all(|_| !node.propose("x".repeat(bytes)).is_ready()));
        node.run();
        assert_eq!(outcome(node.propose("")), Err(Unavailable::Busy.into()));
        node.advance(REQUEST_TIMEOUT);
        assert!(!node.propose("").is_ready());
    }
}

#[test]
fn last_error_of_the_transport_is_reported() {
    let mut founder = start_waiting();
    let mut joiner = start(Replica::builder(1).address("1").join(["2"]));
    for node in [&mut founder, &mut joiner] {
        node.run();
        node.replica.inbox().unreachable("2", "no route");
        node.advance(SECOND);
    }
    assert_eq!(&*founder.status().disconnected[&id(1)], "no route");
    assert_eq!(joiner.count_warnings("(last error: 2: no route)"), 1);
}

/// A rejection because of the old token would stop the joining replica.
#[test]
fn joiner_waits_until_a_sole_member_has_recorded_its_token() {
    let mut settings = Settings::default();
    settings.config.token = "new".into();
    let disk = TestDisk::of_member(MemberId::new(1, 1), &initial_snapshot_meta(1, 1));
    let builder = Replica::builder(1).members([(1, "1")]);
    let mut node = Node::new(builder, Journal::default, disk, &settings, Tasks::new(1, TICK));
    // Persist the vote, but not the leader's first entry.
    for held in [TaskKind::Log, TaskKind::Raft, TaskKind::Log] {
        node.tasks.release(TaskKind::Log);
        node.tasks.release(TaskKind::Raft);
        node.tasks.hold(held);
        node.run();
    }
    assert_eq!(node.status().state, State::Leader);

    let request = JoinRequest {
        address: "2".into(),
        witness: false,
        token_hash: Some(token_hash("new")),
        may_add: true,
        initial_members: Vec::new(),
    };
    let message = Message {
        cluster: Message::NO_CLUSTER,
        from: MemberId::new(2, 2),
        to: MemberId::new(0, 0),
        process: 1,
        term: 0,
        body: Body::Join(request.into()),
    };
    node.replica.inbox().deliver(message.into());
    node.run();
    let (_, message) = node.sent.try_recv().unwrap();
    let Body::JoinReply(reply) = message.body else {
        panic!("unexpected message: {message:?}");
    };
    assert_eq!(reply.outcome, JoinOutcome::Rejected(JoinRejection::InProgress));
}
