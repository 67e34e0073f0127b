//! State machines that are imported.

use std::io;

use bytes::Bytes;
use littleraft_core::{Codec, Identity, LogId, Membership, ReplicaId, SnapshotMeta};

use super::journal::Journal;
use crate::encoding::Encoding;
use crate::error::StartError;
use crate::memory_storage::MemoryStorage;
use crate::raw::{Durable, DurableStateMachine, LibraryState, RawStateMachine};
use crate::{Context, FullSnapshot, OpenLog, Sessions, StartingReplica};

/// Stores only the arguments of the last commit.
#[derive(Default)]
struct Store((LogId, LibraryState));

impl RawStateMachine for Store {
    type Kind = Durable;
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

    fn restore(&mut self, _: &mut dyn io::Read) -> io::Result<()> {
        Ok(())
    }
}

impl DurableStateMachine for Store {
    fn commit(&mut self, position: LogId, library: &LibraryState) -> io::Result<()> {
        self.0 = (position, library.clone());
        Ok(())
    }

    fn last_persisted(&self) -> (LogId, LibraryState) {
        self.0.clone()
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(false)
    }
}

fn open() -> OpenLog {
    open_on(MemoryStorage::new())
}

fn open_on(storage: MemoryStorage) -> OpenLog {
    let identity = Identity {
        cluster: 0,
        replica: ReplicaId(1),
        directory_id: 1,
    };
    OpenLog::open(Box::new(storage), &identity).unwrap()
}

fn first(cluster: u64) -> SnapshotMeta {
    let membership = Membership {
        cluster,
        ..Membership::default()
    };
    SnapshotMeta {
        membership,
        ..SnapshotMeta::default()
    }
}

fn start(
    mut log: OpenLog,
    cluster: u64,
    machine: &mut impl RawStateMachine,
) -> Result<(), StartError> {
    log.enter(cluster, &first(cluster))?;
    StartingReplica::restore(log, machine).map(drop)
}

/// Otherwise, the leader could continue the log of a wiped member that has imported other data.
#[test]
fn imported_state_belongs_to_one_cluster() {
    let (mut log, mut store) = (open(), Store::default());
    let error = start(open(), 1, &mut store).unwrap_err();
    assert!(matches!(error, StartError::ExistingState), "{error}");
    log.import(&mut store, &first(1).membership).unwrap();
    start(log, 1, &mut store).unwrap();
    let error = start(open(), 2, &mut store).unwrap_err();
    assert!(matches!(error, StartError::ForeignState), "{error}");
}

/// The snapshot is the only copy of an in-memory state, and the import deletes it.
#[test]
fn import_restores_a_snapshot_that_has_lost_its_log() {
    let storage = MemoryStorage::new();
    let base = SnapshotMeta {
        position: LogId::new(5, 2),
        ..first(1)
    };
    let sessions = Sessions::default().to_bytes();
    let view = rmp_serde::to_vec(&["saved"]).unwrap();
    crate::storage::save(&storage, &base, &mut FullSnapshot { sessions, view }).unwrap();
    let mut log = open_on(storage);
    log.import(&mut Journal::default(), &first(2).membership)
        .unwrap();
    assert_eq!(log.last(), LogId::new(6, 1));
    let mut restarted = Journal::default();
    start(log, 2, &mut restarted).unwrap();
    assert_eq!(restarted.commands, ["saved"]);
}
