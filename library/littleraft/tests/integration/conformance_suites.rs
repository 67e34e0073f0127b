//! Tests for the public conformance checks. The built-in implementations must pass the checks, and
//! faulty implementations must fail them.

use std::cell::Cell;
use std::io::{self, Read};
use std::rc::Rc;
use std::sync::Arc;

use littleraft::Context;
use littleraft::error::StorageError;
use littleraft::internal::WalStorage;
use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use littleraft::storage::{
    Identity, LogReader, MemoryStorage, Opened, SnapshotFiles, Space, Storage, Write,
};
use littleraft::testing::{self, Violation};
use littleraft::transport::{Cluster, Inbox, MemoryCluster, Message, MessageClass, TcpCluster};

use crate::common::{Dir, Journal, members};

#[path = "conformance_kv.rs"]
mod kv;

#[test]
fn built_in_implementations_pass() {
    let memory = MemoryStorage::new();
    testing::storage(|| memory.clone()).expect("memory storage should conform");
    let dir = Dir::new("storage-suite");
    testing::storage(|| WalStorage::new(&dir.0)).expect("WAL storage should conform");
    let hub = MemoryCluster::new();
    testing::cluster(["one", "two", "three"], |id| hub.link(id))
        .expect("memory transport should conform");
    let addresses = members(3);
    let addresses = [0, 1, 2].map(|at| addresses[at].1.as_str());
    testing::cluster(addresses, |_| TcpCluster::new(Vec::new(), None))
        .expect("TCP transport should conform");
    let commands = (0..50).map(|number| format!("command {number}").into());
    testing::state_machine(Journal::default, commands).expect("test state machine should conform");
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
    assert!(
        error.contains(requirement) && error.contains(found),
        "{error}"
    );
}

/// A storage with an injected bug.
struct Wrong(MemoryStorage, Mistake);

#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    ForgetsVotes,
    ForgetsCluster,
    ForgetsFirstBase,
    AppendsBackwards,
}

impl Storage for Wrong {
    fn open(&mut self, new: &Identity) -> Result<Opened, StorageError> {
        let mut opened = Storage::open(&mut self.0, new)?;
        match self.1 {
            Mistake::ForgetsVotes => opened.restored.hard_state.vote = None,
            Mistake::ForgetsFirstBase if opened.restored.base.position.index == 0 => {
                opened.restored.base = Default::default();
            }
            _ => {}
        }
        Ok(opened)
    }
    fn set_identity(&mut self, identity: &Identity) -> Result<(), StorageError> {
        match self.1 {
            Mistake::ForgetsCluster => Ok(()),
            _ => self.0.set_identity(identity),
        }
    }
    fn append(&mut self, writes: &[Write]) -> Result<Space, StorageError> {
        match self.1 {
            Mistake::AppendsBackwards => {
                let writes: Vec<Write> = writes.iter().rev().cloned().collect();
                self.0.append(&writes)
            }
            _ => self.0.append(writes),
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
fn faulty_storage_is_detected() {
    for (mistake, requirement, found) in [
        (Mistake::ForgetsVotes, "survive a restart", "vote"),
        (Mistake::ForgetsCluster, "`set_identity`", "cluster: 0"),
        (
            Mistake::ForgetsFirstBase,
            "a base at index 0",
            "members: []",
        ),
        (
            Mistake::AppendsBackwards,
            "applied in order",
            "entries 1 to 5",
        ),
    ] {
        let disk = MemoryStorage::new();
        let checked = testing::storage(|| Wrong(disk.clone(), mistake));
        assert_detected(checked, requirement, found);
    }
}

/// A link that passes each message through a function, which may drop it.
struct FaultyLink<C>(C, fn(Box<Message>) -> Option<Box<Message>>);

impl<C: Cluster> Cluster for FaultyLink<C> {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.0.start(inbox)
    }
    fn send(&self, to: &str, message: Box<Message>) {
        if let Some(message) = self.1(message) {
            self.0.send(to, message);
        }
    }
    fn max_message_bytes(&self) -> usize {
        self.0.max_message_bytes()
    }
}

#[test]
fn transport_that_alters_messages_is_detected() {
    let hub = MemoryCluster::new();
    let alter = |message: Box<Message>| {
        Some(Box::new(Message {
            term: 9,
            ..*message
        }))
    };
    let checked = testing::cluster(["one", "two", "three"], |id| {
        FaultyLink(hub.link(id), alter)
    });
    assert_detected(checked, "delivered unaltered", "was altered");
}

#[test]
fn transport_that_drops_snapshots_is_detected() {
    let hub = MemoryCluster::new();
    let filter =
        |message: Box<Message>| (message.class() != MessageClass::Snapshot).then_some(message);
    let checked = testing::cluster(["one", "two", "three"], |id| {
        FaultyLink(hub.link(id), filter)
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
    let made = Rc::new(Cell::new(0));
    let looks = || {
        made.set(made.get() + 1);
        Nondeterministic(made.get())
    };
    let checked = testing::state_machine(looks, commands.clone());
    assert_detected(
        checked,
        "the same responses",
        "responses differ at command 0: 1 and 2",
    );
    let checked = testing::state_machine(Forgetful::default, commands);
    assert_detected(
        checked,
        "a snapshot restores",
        "Forgetful(1) and Forgetful(0)",
    );
}
