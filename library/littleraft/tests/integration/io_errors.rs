//! Checks that an I/O error from a durable state machine pauses the apply thread, and never causes
//! an entry to be lost.

use std::io::{self, ErrorKind, Read};
use std::sync::Arc;

use littleraft::disk::MemoryDisk;
use littleraft::error::{ProposeError, Unavailable};
use littleraft::internal::FatalCause;
use littleraft::raw::{
    Bytes, Durable, DurableStateMachine, Encoding, LibraryState, LogId, RawStateMachine,
};
use littleraft::status::ApplyError;
use littleraft::{Builder, Context, Replica};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::common::durable::{Counter, Disk};
use crate::common::log::is_compacted;
use crate::common::{
    TIMEOUT, VirtualTime, prepared, stop, stop_failure, test_builder, test_config, time, timing,
    until_some, wait,
};

#[derive(Clone, Copy, PartialEq)]
enum Operation {
    /// Applying the command `write`.
    Apply,
    Commit,
    Restore,
}

/// The operation that currently fails, and the kind of its error.
#[derive(Clone, Default)]
struct Fault(Arc<Mutex<Option<(Operation, ErrorKind)>>>);

impl Fault {
    fn set(&self, operation: Operation, kind: ErrorKind) {
        *self.0.lock() = Some((operation, kind));
    }

    fn clear(&self) {
        *self.0.lock() = None;
    }

    fn check(&self, operation: Operation) -> io::Result<()> {
        match *self.0.lock() {
            Some((failing, kind)) if failing == operation => Err(kind.into()),
            _ => Ok(()),
        }
    }
}

struct Faulty {
    counter: Counter,
    fault: Fault,
}

impl RawStateMachine for Faulty {
    type Kind = Durable;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, context: &Context) -> io::Result<u64> {
        if command == "write" {
            self.fault.check(Operation::Apply)?;
        }
        self.counter.apply(command, context)
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        self.counter.snapshot()
    }
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.counter.restore(snapshot)?;
        self.fault.check(Operation::Restore)
    }
}

impl DurableStateMachine for Faulty {
    fn commit(&mut self, position: LogId, library: &LibraryState) -> io::Result<()> {
        self.fault.check(Operation::Commit)?;
        self.counter.commit(position, library)
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.counter.is_empty()
    }

    fn last_persisted(&self) -> Option<(LogId, LibraryState)> {
        self.counter.last_persisted()
    }
}

/// The parts of a member that survive a restart.
#[derive(Default)]
struct Host {
    log: MemoryDisk,
    disk: Disk,
    fault: Fault,
}

impl Host {
    fn start(&self, builder: Builder<Faulty>) -> Replica<Faulty> {
        let machine = Faulty { counter: Counter::open(&self.disk), fault: self.fault.clone() };
        let builder = builder.timing(timing()).disk(self.log.clone());
        builder.start_any(prepared(machine)).unwrap()
    }

    fn start_sole_member(&self, dir: &TempDir) -> Replica<Faulty> {
        let builder = test_builder(1).members([(1, "")]).data_dir(dir.path().join("data"));
        let replica = self.start(builder);
        wait(replica.read(|_| ())).unwrap();
        replica
    }

    fn start_member(&self, id: u64) -> Replica<Faulty> {
        let builder = test_builder(id).members([(1, "1"), (2, "2"), (3, "3")]);
        let builder = builder.config(test_config(|config| {
            config.retained_entries = Some(10);
            config.cache_bytes = 1 << 20;
        }));
        self.start(builder)
    }
}

fn await_pause(replica: &Replica<Faulty>) -> ApplyError {
    until_some("a pause", || {
        assert_eq!(replica.status().stopped, None);
        replica.status().apply_error
    })
}

fn count(replica: &Replica<Faulty>) -> u64 {
    wait(replica.read(|machine| machine.counter.count)).unwrap()
}

#[test]
fn failed_command_is_retried_without_repeating_others() {
    let _time = VirtualTime::start();
    let host = Host::default();
    let dir = TempDir::new().unwrap();
    let replica = host.start_sole_member(&dir);
    host.fault.set(Operation::Apply, ErrorKind::Other);
    let commands = ["first", "write"].map(|command| replica.propose(command.into()));
    assert_eq!(await_pause(&replica).kind, ErrorKind::Other);
    assert_eq!(wait(replica.propose("more".into())), Err(Unavailable::ApplyPaused.into()));

    host.fault.clear();
    assert_eq!(commands.map(wait), [Ok(1), Ok(2)]);
    assert_eq!(replica.status().apply_error, None);
    assert_eq!(wait(replica.propose("more".into())), Ok(3));
    stop([replica]);
}

#[test]
fn requests_fail_with_the_cause_of_a_pause() {
    let _time = VirtualTime::start();
    let host = Host::default();
    let dir = TempDir::new().unwrap();
    let replica = host.start_sole_member(&dir);
    count(&replica);
    host.fault.set(Operation::Apply, ErrorKind::Other);
    let _backlog = ["write"; 100].map(|command| replica.propose(command.into()));
    await_pause(&replica);
    assert_eq!(wait(replica.propose("more".into())), Err(Unavailable::ApplyPaused.into()));
    let busy = Some(Unavailable::MachineBusy.into());
    assert_eq!(wait(replica.read_stale(|_| ())).err(), busy);
    assert_eq!(wait(replica.export_snapshot()).err(), busy);
    stop([replica]);
}

#[test]
fn commit_is_retried_on_a_full_disk() {
    let _time = VirtualTime::start();
    let host = Host::default();
    let dir = TempDir::new().unwrap();
    let replica = host.start_sole_member(&dir);
    host.fault.set(Operation::Commit, ErrorKind::StorageFull);
    let command = replica.propose("write".into());
    await_pause(&replica);
    host.fault.clear();
    assert_eq!(wait(command), Ok(1));
    assert_eq!(host.disk.load().count, 1);
    stop([replica]);
}

#[test]
fn read_when_sees_no_uncommitted_state_during_a_pause() {
    let _time = VirtualTime::start();
    let host = Host::default();
    let dir = TempDir::new().unwrap();
    let replica = host.start_sole_member(&dir);
    let read_count = || {
        replica.read_when(|machine| (machine.counter.count > 0).then_some(machine.counter.count))
    };
    let before = read_count();
    host.fault.set(Operation::Commit, ErrorKind::StorageFull);
    let _command = replica.propose("write".into());
    await_pause(&replica);
    let during = read_count();
    time::sleep(TIMEOUT);
    assert!(!before.is_ready() && !during.is_ready());
    host.fault.clear();
    assert_eq!([before, during].map(wait), [Ok(1), Ok(1)]);
    stop([replica]);
}

#[test]
fn paused_replica_stops_and_applies_the_entry_after_a_restart() {
    let _time = VirtualTime::start();
    let host = Host::default();
    let dir = TempDir::new().unwrap();
    let replica = host.start_sole_member(&dir);
    host.fault.set(Operation::Apply, ErrorKind::StorageFull);
    let command = replica.propose("write".into());
    await_pause(&replica);
    assert_eq!(wait(replica.stop()), Ok(()));
    assert!(matches!(wait(command), Err(ProposeError::Unknown(_))));

    host.fault.clear();
    let replica = host.start_sole_member(&dir);
    assert_eq!(count(&replica), 1);
    stop([replica]);
}

#[test]
fn corruption_and_failed_sync_stop_the_replica() {
    let _time = VirtualTime::start();
    for (operation, kind) in
        [(Operation::Apply, ErrorKind::InvalidData), (Operation::Commit, ErrorKind::Other)]
    {
        let host = Host::default();
        let dir = TempDir::new().unwrap();
        let replica = host.start_sole_member(&dir);
        host.fault.set(operation, kind);
        assert!(wait(replica.propose("write".into())).is_err());
        until_some("the replica to stop", || replica.status().stopped);
        let reason = wait(replica.stop());
        match kind {
            ErrorKind::InvalidData => {
                assert!(matches!(stop_failure(&reason), FatalCause::CorruptState(_)))
            }
            _ => assert!(matches!(stop_failure(&reason), FatalCause::Machine(_)), "{reason:?}"),
        }
    }
}

#[test]
fn paused_leader_transfers_leadership() {
    let _time = VirtualTime::start();
    let hosts = <[Host; 3]>::default();
    let replicas = [1, 2, 3].map(|id| hosts[id as usize - 1].start_member(id));
    let leader = until_some("a leader", || replicas[0].status().leader);
    let old = leader.0 as usize - 1;
    let other = &replicas[(old + 1) % 3];
    hosts[old].fault.set(Operation::Apply, ErrorKind::Other);
    assert_eq!(wait(other.propose("write".into())), Ok(1));
    await_pause(&replicas[old]);
    until_some("a new leader", || other.status().leader.filter(|id| *id != leader));
    assert_eq!(wait(other.propose("write".into())), Ok(2));

    hosts[old].fault.clear();
    assert_eq!(count(&replicas[old]), 2);
    stop(replicas);
}

#[test]
fn snapshot_is_restored_once_there_is_space() {
    let _time = VirtualTime::start();
    let hosts = <[Host; 3]>::default();
    let start = |id: u64| hosts[id as usize - 1].start_member(id);
    let [first, second, third] = [1, 2, 3].map(start);
    assert_eq!(count(&third), 0);
    stop([third]);
    let total = until_some("compacted logs", || {
        let commands: Vec<_> = (0..1_000).map(|_| first.propose("write".into())).collect();
        let total = commands.into_iter().map(|pending| wait(pending).unwrap()).max();
        total.filter(|_| is_compacted(&first, 1) && is_compacted(&second, 1))
    });
    hosts[2].fault.set(Operation::Restore, ErrorKind::StorageFull);
    let third = start(3);
    await_pause(&third);
    hosts[2].fault.clear();
    assert_eq!(count(&third), total);
    stop([first, second, third]);
}
