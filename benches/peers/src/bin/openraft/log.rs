//! The log, on raft-log, whose own thread syncs all queued appends at once.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::{EntryPayload, OptionalSend, RaftLogReader, RaftTypeConfig};
use raft_log::RaftLog;
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::codeq::{Decode, Encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use crate::Types;

#[derive(Clone)]
pub struct Log(Arc<RwLock<RaftLog<LogTypes>>>);

impl Log {
    pub fn open(dir: &Path) -> io::Result<Self> {
        let mut config = raft_log::Config::new(dir.display());
        // By default, each sync waits for further appends.
        config.wal.flush_batch_wait = Some(Duration::ZERO);
        Ok(Self(Arc::new(RwLock::new(RaftLog::open(Arc::new(config))?))))
    }

    fn read(&self) -> RwLockReadGuard<'_, RaftLog<LogTypes>> {
        self.0.read().expect("no task should panic")
    }

    fn write(&self) -> RwLockWriteGuard<'_, RaftLog<LogTypes>> {
        self.0.write().expect("no task should panic")
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<EntryOf<Types>>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index + 1,
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        let to_entry = |(Stored(log_id), Stored(payload))| EntryOf::<Types> { log_id, payload };
        self.read().read(start, end.max(start)).map(|record| record.map(to_entry)).collect()
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.read().log_state().vote().map(|vote| vote.0))
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let log = self.read();
        Ok(LogState {
            last_purged_log_id: log.log_state().purged().map(|id| id.0),
            last_log_id: log.log_state().last().map(|id| id.0),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        let (sender, synced) = oneshot::channel();
        self.write().save_vote(Stored(*vote))?;
        self.write().flush(true, Some(Synced::Vote(sender)))?;
        synced.await.map_err(io::Error::other)?
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut log = self.write();
        log.append(entries.into_iter().map(|entry| (Stored(entry.log_id), Stored(entry.payload))))?;
        log.flush(true, Some(Synced::Append(callback)))
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.write().truncate(last.map_or(0, |id| id.index + 1)).map(drop)
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        self.write().purge(Stored(last)).map(drop)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct LogTypes;

impl raft_log::Types for LogTypes {
    type LogId = Stored<LogIdOf<Types>>;
    type LogPayload = Stored<<Types as RaftTypeConfig>::Payload>;
    type Vote = Stored<VoteOf<Types>>;
    type UserData = ();
    type Callback = Synced;

    fn log_index(id: &Self::LogId) -> u64 {
        id.0.index
    }

    fn payload_size(payload: &Self::LogPayload) -> u64 {
        if let EntryPayload::Normal(command) = &payload.0 { command.0.len() as u64 } else { 0 }
    }
}

/// The recipient of a sync's result.
enum Synced {
    Append(IOFlushed<Types>),
    Vote(oneshot::Sender<io::Result<()>>),
}

impl raft_log::Callback for Synced {
    fn send(self, result: io::Result<()>) {
        match self {
            Self::Append(callback) => callback.io_completed(result),
            Self::Vote(sender) => drop(sender.send(result)),
        }
    }
}

/// A value that is stored with bincode.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Stored<T>(T);

impl<T: Serialize> Encode for Stored<T> {
    fn encode<W: io::Write>(&self, writer: W) -> io::Result<usize> {
        bincode::serialize_into(writer, &self.0).map_err(io::Error::other)?;
        Ok(bincode::serialized_size(&self.0).map_err(io::Error::other)? as usize)
    }
}

impl<T: DeserializeOwned> Decode for Stored<T> {
    fn decode<R: io::Read>(reader: R) -> io::Result<Self> {
        bincode::deserialize_from(reader).map(Stored).map_err(io::Error::other)
    }
}
