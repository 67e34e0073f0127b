//! Tests for sessions, which ensure that a retried command is applied exactly once.

use std::io::{self, Read};

use littleraft::disk::MemoryDisk;
use littleraft::error::ProposeError;
use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use littleraft::request::{ProposeOptions, RequestId, Session};
use littleraft::{Context, Replica};

use crate::common::durable::{Counter, Disk};
use crate::common::{
    Journal, Journals, VirtualTime, prepared, read_commands, request_id, response, stop,
    test_builder, wait,
};

fn with_id(request_id: RequestId) -> ProposeOptions {
    ProposeOptions::new().request_id(request_id)
}

fn session(replica: &Replica<Journal>) -> Session {
    wait(replica.register_session()).expect("session should be registered")
}

#[test]
fn retry_on_any_replica_returns_original_response() {
    let mut cluster = Journals::new(3);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let mut session = session(cluster.at(follower));
    let first = session.next_request_id();
    let second = session.next_request_id();
    for id in [follower, leader, follower] {
        let result = response(cluster.at(id).propose_with("first".into(), with_id(first)));
        assert_eq!(result, Ok(1));
    }
    assert_eq!(response(cluster.at(leader).propose_with("second".into(), with_id(second))), Ok(2));
    cluster.kill(leader);
    let result = response(cluster.at(follower).propose_with("first".into(), with_id(first)));
    assert_eq!(result, Ok(1), "the next leader should return the same response");
    assert_eq!(read_commands(cluster.at(follower)), ["first", "second"]);
}

#[test]
fn durable_state_machine_persists_sessions() {
    let _time = VirtualTime::start();
    let log = MemoryDisk::new();
    let disk = Disk::default();
    let start = || {
        test_builder::<Counter>(1)
            .members([(1, "")])
            .disk(log.clone())
            .start_any(prepared(Counter::open(&disk)))
            .expect("replica should start")
    };
    let replica = start();
    let mut session = wait(replica.register_session()).expect("session should be registered");
    let request_id = session.next_request_id();
    assert_eq!(response(replica.propose_with("+1".into(), with_id(request_id))), Ok(1));
    stop([replica]);
    let replica = start();
    assert_eq!(response(replica.propose_with("+1".into(), with_id(request_id))), Ok(1));
    assert_eq!(wait(replica.propose("+1".into())), Ok(2));
}

/// A state machine that does not store its responses.
#[derive(Default)]
struct WithoutResponses;

impl RawStateMachine for WithoutResponses {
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
    let _time = VirtualTime::start();
    let replica = test_builder::<WithoutResponses>(1)
        .members([(1, "")])
        .disk(MemoryDisk::new())
        .start(|| WithoutResponses)
        .expect("replica should start");
    let rejected = wait(replica.register_session());
    assert!(
        matches!(&rejected, Err(ProposeError::Invalid(text)) if text.contains("RESPONSE_ENCODING"))
    );
    let request_id = request_id(1, 1);
    let rejected = response(replica.propose_with("x".into(), with_id(request_id)));
    assert!(
        matches!(&rejected, Err(ProposeError::Invalid(text)) if text.contains("RESPONSE_ENCODING"))
    );
    wait(replica.propose("x".into())).expect("proposal should succeed");
}
