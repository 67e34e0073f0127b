//! A repair that is retried until the other members allow it to complete.

use std::time::Duration;

use little_raft_engine::MissingState;
use little_raft_engine::error::StartError;
use little_raft_wal::CorruptDirectory;

use super::{Corruption, Peers, RepairError, Repairer};

/// A repair in progress. It keeps the data directory locked between attempts.
pub(crate) struct PendingRepair<M> {
    pub(crate) corruption: Corruption,
    /// The error with which the start failed, or `None` if a running replica found the corruption.
    pub(crate) error: Option<StartError>,
    pub(crate) work: Work<M>,
}

pub(crate) enum Work<M> {
    /// Move the corrupt data aside. The directory is read once, by the first attempt.
    MoveAside(Option<Box<CorruptDirectory>>),
    /// Fetch a snapshot for the given state machine, which stages it.
    Fetch(Box<MissingState>, M),
}

impl<M> PendingRepair<M> {
    /// Makes one attempt. `now` is the time since the Unix epoch.
    pub(crate) fn attempt(
        &mut self,
        repairer: &Repairer,
        peers: &dyn Peers,
        now: Duration,
    ) -> Result<(), RepairError> {
        let corruption = &self.corruption;
        match &mut self.work {
            Work::MoveAside(Some(old)) => repairer.repair(old, corruption, peers, now),
            Work::MoveAside(old) => {
                let old = old.insert(Box::new(repairer.inspect()?));
                repairer.repair(old, corruption, peers, now)
            }
            Work::Fetch(missing, _) => {
                repairer.fetch_state(missing, &corruption.to_string(), peers, now)
            }
        }
    }
}
