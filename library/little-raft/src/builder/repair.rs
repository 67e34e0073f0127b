//! A repair that the supervisor retries until the other members allow it to complete.

use little_raft_engine::MissingState;
use little_raft_engine::error::StartError;
use little_raft_engine::raw::RawStateMachine;
use little_raft_wal::CorruptDirectory;

use super::Builder;
use crate::heal::{Corruption, HealError, unix_time};

/// A repair in progress. It keeps the data directory locked between attempts.
pub(super) struct PendingRepair<M> {
    pub(super) corruption: Corruption,
    /// The error with which the start failed, or `None` if a running replica found the corruption.
    pub(super) error: Option<StartError>,
    pub(super) work: Work<M>,
}

pub(super) enum Work<M> {
    /// Move the corrupt data aside. The directory is read once, by the first attempt.
    MoveAside(Option<Box<CorruptDirectory>>),
    /// Fetch a snapshot for the given state machine, which stages it.
    Fetch(Box<MissingState>, M),
}

impl<M: RawStateMachine> Builder<M> {
    /// Reopens the storage of a replica whose state is missing, in order to fetch a snapshot.
    pub(super) fn open_for_fetch(&mut self, machine: M) -> Result<Option<Work<M>>, StartError> {
        let storage = self.take_storage()?;
        let Some(identity) = storage.identity()? else {
            return Ok(None);
        };
        let mut missing = MissingState::open(storage, &identity)?;
        missing.snapshots = crate::runtime::staging::staged(missing.snapshots, &machine);
        Ok(Some(Work::Fetch(Box::new(missing), machine)))
    }

    /// Makes one attempt at a repair.
    pub(super) fn attempt(&self, repair: &mut PendingRepair<M>) -> Result<(), HealError> {
        let healing = self.healing.as_ref().ok_or(HealError::Alone)?;
        let (corruption, peers, now) = (&repair.corruption, self.peers(), unix_time());
        match &mut repair.work {
            Work::MoveAside(Some(old)) => healing.repair(old, corruption, &peers, now),
            Work::MoveAside(old) => {
                let old = old.insert(Box::new(healing.inspect()?));
                healing.repair(old, corruption, &peers, now)
            }
            Work::Fetch(missing, _) => {
                healing.fetch_state(missing, &corruption.to_string(), &peers, now)
            }
        }
    }
}
