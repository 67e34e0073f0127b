//! Tests for the public conformance checks. The built-in implementations must pass the checks, and
//! faulty implementations must fail them.

use std::cell::Cell;
use std::io::{self, Read};
use std::rc::Rc;

use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use littleraft::transport::{Inbox, MemoryCluster, Message, MessageClass, TcpCluster};
use littleraft::{Cluster, Context};
use littleraft_testing::Violation;

use crate::common::{Journal, members};

#[test]
fn built_in_implementations_pass() {
    let hub = MemoryCluster::new();
    littleraft_testing::cluster(["one", "two", "three"], |id| hub.link(id))
        .expect("memory transport should conform");
    let addresses = members(3);
    let addresses = [0, 1, 2].map(|at| addresses[at].1.as_str());
    littleraft_testing::cluster(addresses, |_| TcpCluster::new(Vec::new(), None))
        .expect("TCP transport should conform");
    let commands = (0..50).map(|number| format!("command {number}").into());
    littleraft_testing::state_machine(Journal::default, commands)
        .expect("test state machine should conform");
}

impl PartialEq for Journal {
    fn eq(&self, other: &Self) -> bool {
        self.commands == other.commands
    }
}

impl std::fmt::Debug for Journal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.commands.fmt(f)
    }
}

/// Asserts that the check has detected this violation.
fn assert_detected(checked: Result<(), Violation>, requirement: &str, found: &str) {
    let error = checked.expect_err("the check should fail").to_string();
    assert!(error.contains(requirement) && error.contains(found), "{error}");
}

/// A link that passes each message through a function, which may drop it.
struct FaultyLink<C> {
    link: C,
    fault: fn(Message) -> Option<Message>,
}

impl<C: Cluster> Cluster for FaultyLink<C> {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.link.start(inbox)
    }
    fn send(&self, to: &str, message: Message) {
        if let Some(message) = (self.fault)(message) {
            self.link.send(to, message);
        }
    }
    fn max_message_bytes(&self) -> usize {
        self.link.max_message_bytes()
    }
}

#[test]
fn transport_that_alters_messages_is_detected() {
    let hub = MemoryCluster::new();
    let alter = |message: Message| {
        Some(littleraft_core::Message { term: 9, ..message.into_contents() }.into())
    };
    let checked = littleraft_testing::cluster(["one", "two", "three"], |id| FaultyLink {
        link: hub.link(id),
        fault: alter,
    });
    assert_detected(checked, "delivered unaltered", "was altered");
}

#[test]
fn transport_that_drops_snapshots_is_detected() {
    let hub = MemoryCluster::new();
    let filter = |message: Message| (message.class() != MessageClass::Snapshot).then_some(message);
    let checked = littleraft_testing::cluster(["one", "two", "three"], |id| FaultyLink {
        link: hub.link(id),
        fault: filter,
    });
    assert_detected(checked, "receives a snapshot", "");
}

/// A nondeterministic state machine, which responds with its serial number.
#[derive(Debug)]
struct Nondeterministic(u64);

/// All values compare equal, because the serial number is not part of the replicated state.
impl PartialEq for Nondeterministic {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl RawStateMachine for Nondeterministic {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, _: Bytes, _: &Context) -> io::Result<u64> {
        Ok(self.0)
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(Vec::new())
    }
    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

/// A counter that omits the count from its snapshots.
#[derive(Debug, Default, PartialEq)]
struct Forgetful(u64);

impl RawStateMachine for Forgetful {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, _: Bytes, _: &Context) -> io::Result<u64> {
        self.0 += 1;
        Ok(self.0)
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(Vec::new())
    }
    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn faulty_state_machine_is_detected() {
    let commands = ["a", "b"].map(Bytes::from);
    let created = Rc::new(Cell::new(0));
    let factory = || {
        created.set(created.get() + 1);
        Nondeterministic(created.get())
    };
    let checked = littleraft_testing::state_machine(factory, commands.clone());
    assert_detected(checked, "the same responses", "responses differ at command 0: 1 and 2");
    let checked = littleraft_testing::state_machine(Forgetful::default, commands);
    assert_detected(checked, "a snapshot restores", "Forgetful(1) and Forgetful(0)");
}
