//! Durable state machines that are imported, or that store each command by themselves.

use std::io;

use bytes::Bytes;
use littleraft_core::{Identity, LogId, Member, ReplicaId, SnapshotMeta};

use super::START;
use crate::encoding::Encoding;
use crate::memory_storage::MemoryStorage;
use crate::raw::{Durable, DurableStateMachine, LibraryState, RawStateMachine};
use crate::{Context, StartingReplica, persisted_meta};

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
}

/// Otherwise, the leader could continue the log of a wiped member that has imported other data.
#[test]
fn each_import_is_another_instance() {
    let [first, second] = [1, 2].map(|directory_id| {
        let identity = Identity {
            cluster: 1,
            replica: ReplicaId(1),
            directory_id,
            incarnation: 0,
            initial_members: vec![Member::voter(1, "")],
        };
        let (storage, mut store) = (Box::new(MemoryStorage::new()), Store::default());
        StartingReplica::open_with(storage, &identity, &mut store, START, Some(0)).unwrap();
        let (imported, _) = persisted_meta(&store, &SnapshotMeta::default()).unwrap();
        imported.membership.instance
    });
    assert_ne!(first, second);
}
