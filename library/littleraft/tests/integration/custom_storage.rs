//! Custom storages that omit or corrupt parts of the restored state.

use std::sync::Arc;

use littleraft::Replica;
use littleraft::error::{StartError, StorageError};
use littleraft::raw::LogId;
use littleraft::storage::{
    Identity, LogReader, MemoryStorage, Opened, Restored, SnapshotFiles, Space, Storage, Write,
};
use littleraft::transport::MemoryCluster;

use crate::common::{Journal, Watchdog, outcome, stop, test_builder, timing};

/// A storage that passes its restored state through `change`.
struct Changed {
    storage: MemoryStorage,
    change: fn(&mut Opened),
}

impl Storage for Changed {
    fn open(&mut self, new: &Identity) -> Result<Opened, StorageError> {
        let mut opened = Storage::open(&mut self.storage, new)?;
        (self.change)(&mut opened);
        Ok(opened)
    }

    fn set_identity(&mut self, identity: &Identity) -> Result<(), StorageError> {
        self.storage.set_identity(identity)
    }

    fn append(&mut self, writes: &[Write]) -> Result<Space, StorageError> {
        self.storage.append(writes)
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        self.storage.reader()
    }

    fn snapshots(&self) -> Arc<dyn SnapshotFiles> {
        self.storage.snapshots()
    }
}

fn start(storage: &MemoryStorage, change: fn(&mut Opened)) -> Result<Replica<Journal>, StartError> {
    let storage = storage.clone();
    test_builder::<Journal>(1)
        .members([(1, "")])
        .timing(timing())
        .storage(Changed { storage, change })
        .cluster(MemoryCluster::new().link(1))
        .start(Journal::default)
}

#[test]
fn empty_storage_bootstraps_from_initial_members() {
    let _watchdog = Watchdog::new();
    let first = |opened: &mut Opened| opened.restored = Restored::default();
    let replica = start(&MemoryStorage::new(), first).expect("replica should start");
    assert_eq!(outcome(replica.propose("first".into())), Ok(1));
}

#[test]
fn inconsistent_storage_is_rejected_with_field_name() {
    let _watchdog = Watchdog::new();
    let storage = MemoryStorage::new();
    let replica = start(&storage, |_| {}).expect("replica should start");
    for count in 1..=5 {
        assert_eq!(outcome(replica.propose("more".into())), Ok(count));
    }
    stop([replica]);
    let cases: [(&str, fn(&mut Opened)); 9] = [
        ("identity.directory_id", |opened| {
            opened.identity.directory_id = 0
        }),
        ("restored.base.membership", |opened| {
            opened.restored.base = Default::default();
        }),
        ("restored.terms", |opened| {
            opened.restored.last = 5;
            opened.restored.tail.clear();
        }),
        ("restored.terms", |opened| {
            opened.restored.terms = vec![LogId::new(3, 1)];
        }),
        ("restored.tail", |opened| _ = opened.restored.tail.remove(2)),
        ("restored.tail", |opened| opened.restored.last = 4),
        ("restored.memberships", |opened| {
            opened.restored.memberships = opened.restored.tail[1..2].to_vec();
        }),
        ("restored.hard_state.term", |opened| {
            opened.restored.hard_state.term = 0;
        }),
        ("restored.hard_state.committed", |opened| {
            opened.restored.hard_state.committed = 1_000;
        }),
    ];
    for (wrong, change) in cases {
        match start(&storage, change) {
            Err(StartError::Storage(StorageError::Fatal(text))) => {
                let expected = format!("the storage is inconsistent: `{wrong}` ");
                assert!(text.starts_with(&expected), "{text}");
            }
            other => panic!("{wrong}: {other:?}"),
        }
    }
    let other = start(&storage, |opened| opened.identity.replica = 2.into());
    assert!(
        matches!(&other, Err(StartError::Config(text)) if text.contains("belongs to replica")),
        "{other:?}"
    );
    let replica = start(&storage, |_| {}).expect("failed starts should not change the storage");
    assert_eq!(outcome(replica.propose("more".into())), Ok(6));
}

/// A storage that always returns the same snapshot store, so that the test can count the references
/// to that store.
struct Counted(MemoryStorage, Arc<dyn SnapshotFiles>);

impl Storage for Counted {
    fn open(&mut self, new: &Identity) -> Result<Opened, StorageError> {
        Storage::open(&mut self.0, new)
    }

    fn set_identity(&mut self, identity: &Identity) -> Result<(), StorageError> {
        self.0.set_identity(identity)
    }

    fn append(&mut self, writes: &[Write]) -> Result<Space, StorageError> {
        self.0.append(writes)
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        self.0.reader()
    }

    fn snapshots(&self) -> Arc<dyn SnapshotFiles> {
        self.1.clone()
    }
}

/// The storage must be released on stop, because a database-backed storage typically cannot be
/// opened twice at the same time.
#[test]
fn stopped_replica_releases_its_storage() {
    let _watchdog = Watchdog::new();
    let storage = MemoryStorage::new();
    let snapshots = storage.snapshots();
    let replica = test_builder(1)
        .members([(1, "")])
        .storage(Counted(storage, snapshots.clone()))
        .cluster(MemoryCluster::new().link(1))
        .start(Journal::default)
        .expect("replica should start");
    assert_eq!(outcome(replica.propose("first".into())), Ok(1));
    replica.stop().wait().expect("replica should stop cleanly");
    assert_eq!(Arc::strong_count(&snapshots), 1);
}
