//! Poison entries, which make the state machine panic until its binary is corrected.

use std::io::{self, Read};

use littleraft::disk::RealDisk;
use littleraft::error::{ProposeError, UnknownCause};
use littleraft::internal::FatalCause;
use littleraft::raw::{
    Bytes, Durable, DurableStateMachine, Encoding, LibraryState, LogId, RawStateMachine,
};
use littleraft::request::ProposeOptions;
use littleraft::{Context, Replica};

use crate::common::durable::{Counter, Disk};
use crate::common::hosts::Hosts;
use crate::common::log::offline_log;
use crate::common::{Journal, prepared, response, stop, stop_failure, until_some, wait};

/// Starts one of three replicas, which panics on the command `panic` unless it is corrected.
fn start(hosts: &Hosts, id: u64, is_corrected: bool) -> Replica<Journal> {
    let journal = move || Journal { is_corrected, ..Journal::default() };
    hosts.track(hosts.initial(id, 3).start(journal).unwrap())
}

/// Waits until the replica has stopped at a poison entry, and returns the index of that entry.
fn poison_index<M: RawStateMachine>(replica: &Replica<M>) -> u64 {
    until_some("the replica stops", || replica.status().stopped);
    match stop_failure(&wait(replica.stop())) {
        FatalCause::Command { index, .. } => *index,
        other => panic!("unexpected stop result: {other:?}"),
    }
}

#[test]
fn corrected_binary_continues_a_stopped_cluster() {
    let hosts = Hosts::new();
    let replicas = [1, 2, 3].map(|id| start(&hosts, id, false));
    assert_eq!(wait(replicas[0].propose("before".into())), Ok(1));
    drop(replicas[0].propose("panic".into()));

    // The last replica may lose its quorum before it learns that the entry is committed.
    let stopped = until_some("a majority has stopped", || {
        let stopped: Vec<_> =
            replicas.iter().filter(|replica| replica.status().stopped.is_some()).collect();
        (stopped.len() >= 2).then_some(stopped)
    });
    let index = poison_index(stopped[0]);
    assert_eq!(poison_index(stopped[1]), index);
    stop(replicas);

    let replicas = [1, 2, 3].map(|id| start(&hosts, id, true));
    assert_eq!(wait(replicas[0].propose("after".into())), Ok(3));
    for replica in &replicas {
        let commands = wait(replica.read(|journal| journal.commands.clone()));
        assert_eq!(commands.unwrap(), ["before", "panic", "after"]);
    }
    stop(replicas);
    let log = offline_log(RealDisk, hosts.data(1));
    let mut entries = log.restored().tail.iter();
    let poison = entries.find(|entry| entry.position.index == index);
    assert_eq!(poison.unwrap().payload, "panic");
}

/// A durable counter that panics on the command `panic`, after counting it.
struct Fragile(Counter);

impl RawStateMachine for Fragile {
    type Kind = Durable;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;
    const RESPONSE_ENCODING: Option<Encoding<u64>> = Counter::RESPONSE_ENCODING;

    fn apply(&mut self, command: Bytes, context: &Context) -> io::Result<u64> {
        let count = self.0.apply(command.clone(), context)?;
        assert_ne!(command, "panic", "injected panic");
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
    fn commit(&mut self, position: LogId, library: &LibraryState) -> io::Result<()> {
        self.0.commit(position, library)
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.0.is_empty()
    }

    fn last_persisted(&self) -> Option<(LogId, LibraryState)> {
        self.0.last_persisted()
    }
}

#[test]
fn corrected_binary_applies_the_command_exactly_once() {
    let hosts = Hosts::new();
    let disk = Disk::default();
    let fragile = prepared(Fragile(Counter::open(&disk)));
    let replica = hosts.initial(1, 1).start_any(fragile).unwrap();
    let mut session = wait(replica.register_session()).unwrap();
    let options = ProposeOptions::new().request_id(session.next_request_id());
    assert_eq!(
        response(replica.propose_with("panic".into(), options)),
        Err(ProposeError::Unknown(UnknownCause::Stopped))
    );
    poison_index(&replica);

    let corrected = prepared(Counter::open(&disk));
    let replica = hosts.initial(1, 1).start_any(corrected).unwrap();
    let retry = replica.propose_with("panic".into(), options);
    assert_eq!(response(retry), Ok(1));
    assert_eq!(wait(replica.propose("+".into())), Ok(2));
}
