//! Tests for snapshot triggers, and for the interaction between snapshots and commands.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use littleraft::disk::MemoryDisk;
use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine, Snapshot};
use littleraft::transport::MemoryCluster;
use littleraft::{Builder, Context};
use littleraft_test_support::Watchdog;

use crate::common::hosts::await_status;
use crate::common::log::is_compacted;
use crate::common::{prepared, stop, test_builder, test_config, until, wait};

/// A state machine that counts commands. Its snapshots are written only when the test allows it.
#[derive(Clone, Default)]
struct Counter {
    count: u64,
    snapshots: Arc<AtomicU64>,
    is_writing: Arc<AtomicBool>,
    may_write: Arc<AtomicBool>,
    fails_next_write: Arc<AtomicBool>,
}

impl RawStateMachine for Counter {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Self;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, _: Bytes, _: &Context) -> io::Result<u64> {
        self.count += 1;
        Ok(self.count)
    }
    fn snapshot(&self) -> io::Result<Self> {
        if self.count == 0 {
            // The initial state is neither counted nor delayed.
            return Ok(Self { may_write: Arc::new(true.into()), ..Self::default() });
        }
        self.snapshots.fetch_add(1, Ordering::SeqCst);
        Ok(self.clone())
    }
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        snapshot.read_exact(&mut bytes)?;
        self.count = u64::from_le_bytes(bytes);
        Ok(())
    }
}

impl Snapshot for Counter {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        self.is_writing.store(true, Ordering::SeqCst);
        until("writing is allowed", || self.may_write.load(Ordering::SeqCst));
        if self.fails_next_write.swap(false, Ordering::SeqCst) {
            return Err(io::Error::other("injected failure"));
        }
        out.write_all(&self.count.to_le_bytes())
    }
}

fn sole_member(disk: &MemoryDisk) -> Builder<Counter> {
    test_builder::<Counter>(1)
        .members([(1, "")])
        .disk(disk.clone())
        .cluster(MemoryCluster::new().link(1))
}

#[test]
fn commands_are_applied_while_snapshot_is_written() {
    let _watchdog = Watchdog::start();
    let machine = Counter::default();
    let disk = MemoryDisk::new();
    let builder =
        sole_member(&disk).config(test_config(|config| config.snapshot_entries = Some(10)));
    let replica = builder.start(prepared(machine.clone())).expect("replica should start");
    let propose = |count| assert_eq!(wait(replica.propose("+1".into())), Ok(count));
    (1..=10).for_each(propose);
    until("a snapshot is being written", || machine.is_writing.load(Ordering::SeqCst));
    (11..=100).for_each(propose);
    assert_eq!(wait(replica.read(|counter| counter.count)), Ok(100));
    assert_eq!(
        machine.snapshots.load(Ordering::SeqCst),
        1,
        "only one snapshot should be in progress"
    );

    machine.may_write.store(true, Ordering::SeqCst);
    until("two snapshots are saved and the log is compacted", || is_compacted(&replica, 1));
    stop([replica]);
    let replica = sole_member(&disk).start(Counter::default);
    let replica = replica.expect("replica should start");
    assert_eq!(wait(replica.propose("+1".into())), Ok(101));
}

#[test]
fn snapshot_is_triggered_by_log_size() {
    let _watchdog = Watchdog::start();
    let machine = Counter::default();
    machine.may_write.store(true, Ordering::SeqCst);
    let builder = sole_member(&MemoryDisk::new())
        .config(test_config(|config| config.snapshot_bytes = 100_000..=100_000));
    let replica = builder.start(prepared(machine.clone())).expect("replica should start");
    for count in 1..=10 {
        assert_eq!(wait(replica.propose(vec![0; 10_000].into())), Ok(count));
        // If the command triggers a snapshot, the snapshot is taken before this read is served.
        assert_eq!(wait(replica.read(|counter| counter.count)), Ok(count));
        let taken = machine.snapshots.load(Ordering::SeqCst);
        assert_eq!(taken, count / 10, "after {count} commands of 10,000 bytes");
    }
}

#[test]
fn snapshots_resume_after_a_failure() {
    let _watchdog = Watchdog::start();
    let counter = Counter {
        may_write: Arc::new(true.into()),
        fails_next_write: Arc::new(true.into()),
        ..Counter::default()
    };
    let replica =
        sole_member(&MemoryDisk::new()).start(prepared(counter)).expect("replica should start");
    assert_eq!(wait(replica.propose(Bytes::new())), Ok(1));
    wait(replica.take_snapshot()).expect_err("first snapshot should fail");
    await_status(&replica, |status| status.snapshot_error.is_some());
    wait(replica.take_snapshot()).expect("second snapshot should succeed");
    await_status(&replica, |status| status.snapshot_error.is_none());
}
