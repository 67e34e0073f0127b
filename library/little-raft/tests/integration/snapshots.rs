//! Tests for snapshot triggers, the interaction between snapshots and commands, and log retention.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::common::straggler::{
    COMMANDS, STATE_BYTES, STRAGGLER, TestCluster, assert_caught_up, fill,
};
use crate::common::{Journal, Watchdog, outcome, stop, timing, until};
use little_raft::cluster::MemoryCluster;
use little_raft::error::StorageError;
use little_raft::raw::{Bytes, Encoding, InMemory, RawStateMachine, Snapshot};
use little_raft::status::State;
use little_raft::storage::{
    Identity, LogReader, MemoryStorage, Opened, SnapshotFiles, Space, Storage, Write as LogWrite,
};
use little_raft::{Builder, Context, Replica};

/// A state machine that counts commands. Its snapshots are written only when the test allows it.
#[derive(Clone, Default)]
struct Counter {
    count: u64,
    snapshots: Arc<AtomicU64>,
    is_writing: Arc<AtomicBool>,
    may_write: Arc<AtomicBool>,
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
        until("writing is allowed", || {
            self.may_write.load(Ordering::SeqCst).then_some(())
        });
        out.write_all(&self.count.to_le_bytes())
    }
}

fn alone(storage: &MemoryStorage) -> Builder<Counter> {
    Replica::<Counter>::builder(1)
        .members([(1, "")])
        .storage(storage.clone())
        .cluster(MemoryCluster::new().link(1))
}

#[test]
fn commands_are_applied_while_snapshot_is_written() {
    let _watchdog = Watchdog::new();
    let (machine, storage) = (Counter::default(), MemoryStorage::new());
    let builder = alone(&storage).options(|options| options.snapshot_entries = 10);
    let replica = builder
        .start(crate::common::prepared(machine.clone()))
        .expect("replica should start");
    let propose = |count| assert_eq!(outcome(replica.propose("+1".into())), Ok(count));
    (1..=10).for_each(propose);
    until("a snapshot is being written", || {
        machine.is_writing.load(Ordering::SeqCst).then_some(())
    });
    (11..=100).for_each(propose);
    assert_eq!(outcome(replica.read(|counter| counter.count)), Ok(100));
    assert_eq!(
        machine.snapshots.load(Ordering::SeqCst),
        1,
        "only one snapshot should be in progress"
    );

    machine.may_write.store(true, Ordering::SeqCst);
    let log = storage.reader();
    until("two snapshots are saved and the log is compacted", || {
        log.entries(1, 1, 1).is_err().then_some(())
    });
    stop([replica]);
    let replica = alone(&storage).start(Counter::default);
    let replica = replica.expect("replica should start");
    assert_eq!(outcome(replica.propose("+1".into())), Ok(101));
}

#[test]
fn snapshot_is_triggered_by_log_size() {
    let _watchdog = Watchdog::new();
    let machine = Counter::default();
    machine.may_write.store(true, Ordering::SeqCst);
    let builder =
        alone(&MemoryStorage::new()).options(|options| options.snapshot_bytes = 100_000..=100_000);
    let replica = builder
        .start(crate::common::prepared(machine.clone()))
        .expect("replica should start");
    for count in 1..=10 {
        assert_eq!(outcome(replica.propose(vec![0; 10_000].into())), Ok(count));
        // If the command triggers a snapshot, the snapshot is taken before this read is served.
        assert_eq!(outcome(replica.read(|counter| counter.count)), Ok(count));
        let taken = machine.snapshots.load(Ordering::SeqCst);
        assert_eq!(taken, count / 10, "after {count} commands of 10,000 bytes");
    }
}

/// A state machine with 100 kB of state that counts its snapshots.
struct Large(Arc<AtomicU64>);

impl RawStateMachine for Large {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = ();
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, _: Bytes, _: &Context) -> io::Result<()> {
        Ok(())
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        self.0.fetch_add(1, Ordering::SeqCst);
        Ok(vec![0; 100_000])
    }
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        io::copy(snapshot, &mut io::sink()).map(drop)
    }
}

#[test]
fn snapshot_threshold_grows_with_state_size() {
    let (_watchdog, taken) = (Watchdog::new(), Arc::new(AtomicU64::new(0)));
    let builder = Replica::<Large>::builder(1).members([(1, "")]);
    let builder = builder.storage(MemoryStorage::new());
    let builder = builder.cluster(MemoryCluster::new().link(1));
    let builder = builder.options(|options| options.snapshot_bytes = 20_000..=1_000_000);
    let replica = builder
        .start(crate::common::prepared(Large(taken.clone())))
        .expect("replica should start");
    for _ in 0..30 {
        outcome(replica.propose(vec![0; 10_000].into())).expect("proposal should succeed");
    }
    // The first snapshot is due after 20 kB of commands, and each later snapshot after another 100
    // kB. The second snapshot is taken only after a background thread has saved the first.
    let taken = until("a second snapshot", || {
        let taken = taken.load(Ordering::SeqCst);
        (taken >= 2).then_some(taken)
    });
    assert!(taken <= 4, "{taken} snapshots");
}

/// An in-memory storage whose writes block while `hangs` is set.
#[derive(Clone, Default)]
struct Hanging {
    memory: MemoryStorage,
    hangs: Arc<AtomicBool>,
}

impl Storage for Hanging {
    fn open(&mut self, bootstrap: &Identity) -> Result<Opened, StorageError> {
        Storage::open(&mut self.memory, bootstrap)
    }
    fn append(&mut self, writes: &[LogWrite]) -> Result<Space, StorageError> {
        until("the storage is unblocked", || {
            (!self.hangs.load(Ordering::SeqCst)).then_some(())
        });
        self.memory.append(writes)
    }
    fn reader(&self) -> Arc<dyn LogReader> {
        self.memory.reader()
    }
    fn snapshots(&self) -> Arc<dyn SnapshotFiles> {
        self.memory.snapshots()
    }
}

#[test]
fn log_retained_for_lagging_follower_is_bounded() {
    let _watchdog = Watchdog::new();
    let (hub, storages) = (MemoryCluster::new(), [(); 3].map(|()| Hanging::default()));
    let cluster = [1, 2, 3].map(|id: u64| {
        let machine = Counter::default();
        machine.may_write.store(true, Ordering::SeqCst);
        let builder = Replica::builder(id).members([(1, "1"), (2, "2"), (3, "3")]);
        let builder = builder.timing(timing()).cluster(hub.link(id));
        let builder = builder.storage(storages[id as usize - 1].clone());
        let builder = builder
            .options(|options| options.snapshot_bytes = 500..=500)
            .held_log_max(1_000);
        builder
            .start(crate::common::prepared(machine))
            .expect("replica should start")
    });
    let leader = until("a leader", || {
        let leads = |replica: &Replica<Counter>| replica.status().state == State::Leader;
        cluster.iter().position(leads)
    });
    let laggard = &storages[(leader + 1) % 3];
    laggard.hangs.store(true, Ordering::SeqCst);
    let log = storages[leader].reader();
    until("the log is compacted", || {
        let _leadership_may_move = outcome(cluster[leader].propose("+1".into()));
        log.entries(1, 1, 1).is_err().then_some(())
    });
    laggard.hangs.store(false, Ordering::SeqCst);
}

/// The leader must retain the log while it sends a snapshot. Otherwise, the log would be compacted
/// past each snapshot before the transfer completes, and the follower would never catch up.
#[test]
fn follower_needs_only_one_snapshot_under_write_load() {
    let cluster = TestCluster::new("catching-up");
    let start = |id| {
        cluster.start_with(id, Journal::default(), |builder| {
            let builder = builder.held_log_max(STATE_BYTES / 8);
            builder.options(|options| options.snapshot_rate = Some(STATE_BYTES / 4))
        })
    };
    let pair = fill(&cluster, [start(1), start(2)]);
    let straggler = start(STRAGGLER);
    let filling = "y".repeat((STATE_BYTES / COMMANDS / 2) as usize);
    let mut written = 0;
    while written < STATE_BYTES {
        // Write at the rate at which the snapshot is transferred, regardless of the host's load.
        until("the snapshot transfer advances", || {
            (cluster.proxy.passed() > written).then_some(())
        });
        outcome(pair[0].propose(filling.clone().into())).expect("proposal should succeed");
        written += filling.len() as u64;
    }
    assert_caught_up(&straggler, &pair[0]);
    let restored = outcome(straggler.read(|journal| journal.restored));
    assert_eq!(restored, Ok(1));
}
