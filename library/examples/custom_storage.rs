//! A custom `Storage` that keeps the log and the snapshots in an embedded database.
use std::error::Error;
use std::io::{self, Cursor};
use std::sync::Arc;

use littleraft::error::StorageError;
use littleraft::raw::LogId;
use littleraft::storage::{
    Entry, HardState, Identity, LogReader, Opened, Restored, SnapshotFiles, SnapshotMeta,
    SnapshotSink, SnapshotStream, Space, Storage, Write,
};
use littleraft::transport::{Codec, MemoryCluster};
use littleraft::{Replica, testing};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

mod common;

use common::Counter;

/// The entries by index.
const LOG: TableDefinition<'_, u64, Vec<u8>> = TableDefinition::new("log");
/// The identity, the hard state and the base, by name.
const STATE: TableDefinition<'_, &str, Vec<u8>> = TableDefinition::new("state");
/// The snapshots and their metadata, by index.
const SNAPSHOTS: TableDefinition<'_, u64, (Vec<u8>, Vec<u8>)> = TableDefinition::new("snapshots");

#[derive(Clone)]
struct RedbStorage(Arc<Database>);

/// Every database error is fatal, because a failed write must not be retried.
fn failed(error: impl Into<redb::Error>) -> StorageError {
    StorageError::fatal(format!("the database failed: {}", error.into()))
}

impl RedbStorage {
    fn state<T: Codec>(&self, name: &str) -> Result<Option<T>, StorageError> {
        let transaction = self.0.begin_read().map_err(failed)?;
        let table = transaction.open_table(STATE).map_err(failed)?;
        let found = table.get(name).map_err(failed)?;
        let found = found.map(|value| T::from_bytes(value.value().into()));
        found
            .transpose()
            .map_err(|error| StorageError::fatal(format!("{name}: {error}")))
    }

    fn base(&self) -> Result<SnapshotMeta, StorageError> {
        Ok(self.state("base")?.unwrap_or_default())
    }
}

impl Storage for RedbStorage {
    fn open(&mut self, new: &Identity) -> Result<Opened, StorageError> {
        let transaction = self.0.begin_write().map_err(failed)?;
        transaction.open_table(LOG).map_err(failed)?;
        transaction.open_table(STATE).map_err(failed)?;
        transaction.open_table(SNAPSHOTS).map_err(failed)?;
        transaction.commit().map_err(failed)?;
        let known = self.state("identity")?;
        if known.is_none() {
            self.set_identity(new)?;
        }
        let transaction = self.0.begin_read().map_err(failed)?;
        let table = transaction.open_table(SNAPSHOTS).map_err(failed)?;
        let mut snapshots = Vec::new();
        for snapshot in table.iter().map_err(failed)? {
            let (base, _) = snapshot.map_err(failed)?.1.value();
            let base = SnapshotMeta::from_bytes(base.into());
            snapshots.push(base.map_err(|error| StorageError::fatal(error.to_string()))?);
        }
        let base = self.base()?;
        let restored = Restored {
            hard_state: self.state::<HardState>("hard state")?.unwrap_or_default(),
            tail: self.read_entries(base.position.index + 1, u64::MAX, usize::MAX)?,
            base,
            ..Restored::default()
        };
        Ok(Opened {
            identity: known.unwrap_or(*new),
            restored,
            snapshots,
        })
    }

    fn set_identity(&mut self, identity: &Identity) -> Result<(), StorageError> {
        let transaction = self.0.begin_write().map_err(failed)?;
        {
            let mut state = transaction.open_table(STATE).map_err(failed)?;
            let identity = identity.to_bytes().to_vec();
            state.insert("identity", identity).map_err(failed)?;
        }
        transaction.commit().map_err(failed)
    }

    fn append(&mut self, writes: &[Write]) -> Result<Space, StorageError> {
        let mut start = self.base()?.position;
        let transaction = self.0.begin_write().map_err(failed)?;
        {
            let mut log = transaction.open_table(LOG).map_err(failed)?;
            let mut state = transaction.open_table(STATE).map_err(failed)?;
            for write in writes {
                let hard_state = write.hard_state.to_bytes().to_vec();
                state.insert("hard state", hard_state).map_err(failed)?;
                if let Some(base) = &write.base {
                    let at = base.position;
                    let known = log.get(at.index).map_err(failed)?;
                    let known =
                        known.and_then(|stored| Entry::from_bytes(stored.value().into()).ok());
                    let stays = at == start || known.is_some_and(|entry| entry.position == at);
                    start = at;
                    let kept = |index: u64| stays && index > at.index;
                    log.retain(|index, _| kept(index)).map_err(failed)?;
                    state
                        .insert("base", base.to_bytes().to_vec())
                        .map_err(failed)?;
                }
                if let Some(first) = write.entries.first() {
                    let from = first.position.index;
                    log.retain_in(from.., |_, _| false).map_err(failed)?;
                }
                for entry in write.entries.iter() {
                    let index = entry.position.index;
                    log.insert(index, entry.to_bytes().to_vec())
                        .map_err(failed)?;
                }
            }
        }
        // The commit also syncs.
        transaction.commit().map_err(failed)?;
        Ok(Space::default())
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        Arc::new(self.clone())
    }

    fn snapshots(&self) -> Arc<dyn SnapshotFiles> {
        Arc::new(self.clone())
    }
}

impl RedbStorage {
    /// Reads entries from `first` to `last`, up to a total size of `max_bytes`.
    fn read_entries(
        &self,
        first: u64,
        last: u64,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        let transaction = self.0.begin_read().map_err(failed)?;
        let log = transaction.open_table(LOG).map_err(failed)?;
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for entry in log.range(first..=last).map_err(failed)? {
            let encoded = entry.map_err(failed)?.1.value();
            bytes += encoded.len();
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            let entry = Entry::from_bytes(encoded.into());
            entries.push(entry.map_err(|error| StorageError::fatal(error.to_string()))?);
        }
        Ok(entries)
    }
}

impl LogReader for RedbStorage {
    fn entries(&self, first: u64, last: u64, max_bytes: usize) -> Result<Vec<Entry>, StorageError> {
        if first <= self.base()?.position.index {
            return Err(StorageError::Compacted(
                "the entries have been compacted".into(),
            ));
        }
        let entries = self.read_entries(first, last, max_bytes)?;
        if entries.is_empty() {
            Err(StorageError::fatal(format!("entry {first} is missing")))
        } else {
            Ok(entries)
        }
    }
}

impl SnapshotFiles for RedbStorage {
    fn create(&self, base: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, StorageError> {
        Ok(Box::new(Sink(self.clone(), base.clone(), Vec::new())))
    }

    fn open(&self, position: LogId) -> Result<Box<dyn SnapshotStream>, StorageError> {
        let transaction = self.0.begin_read().map_err(failed)?;
        let table = transaction.open_table(SNAPSHOTS).map_err(failed)?;
        let found = table.get(position.index).map_err(failed)?;
        let missing = || StorageError::fatal(format!("no snapshot exists at {position}"));
        let (_, data) = found.ok_or_else(missing)?.value();
        Ok(Box::new(Cursor::new(data)))
    }

    fn remove_up_to(&self, index: u64) -> Result<(), StorageError> {
        let transaction = self.0.begin_write().map_err(failed)?;
        {
            let mut table = transaction.open_table(SNAPSHOTS).map_err(failed)?;
            table.retain(|at, _| at > index).map_err(failed)?;
        }
        transaction.commit().map_err(failed)
    }
}

struct Sink(RedbStorage, SnapshotMeta, Vec<u8>);

impl io::Write for Sink {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.2.write(data)
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SnapshotSink for Sink {
    fn finish(self: Box<Self>) -> Result<(), StorageError> {
        let Self(RedbStorage(database), base, data) = *self;
        let transaction = database.begin_write().map_err(failed)?;
        {
            let mut table = transaction.open_table(SNAPSHOTS).map_err(failed)?;
            let value = (base.to_bytes().to_vec(), data);
            table.insert(base.position.index, value).map_err(failed)?;
            // Keep the previous snapshot, in case the newest one is corrupt.
            while table.iter().map_err(failed)?.count() > 2 {
                table.pop_first().map_err(failed)?;
            }
        }
        transaction.commit().map_err(failed)
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let open = |name| Database::create(dir.path().join(name)).map(|db| RedbStorage(Arc::new(db)));
    // The conformance suite checks the contract of the trait.
    let checked = open("checked")?;
    // This check requires the `testing` feature.
    testing::storage(|| checked.clone())?;
    for start in 1..=3 {
        let replica = Replica::builder(1)
            .members([(1, "")])
            .storage(open("used")?)
            .cluster(MemoryCluster::new().link(1))
            .start(Counter::default)?;
        println!("total after start {start}: {}", replica.propose(1).wait()?);
        replica.stop().wait()?;
    }
    Ok(())
}
