//! Starts a member that has lost some or all of its data.

use std::sync::Arc;

use super::Builder;
use crate::builtin::Dialer;
use crate::clock;
use crate::heal::{Corruption, Healing, MemberFile, RemotePeers};
#[cfg(feature = "wal")]
use crate::heal::{HealError, unix_time};
use crate::options::HealingOptions;

use little_raft_engine::StartingReplica;
use little_raft_engine::error::StartError;
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::storage::Identity;

/// An open storage, the identity that it was opened with, and the updated member file.
pub(super) type OpenedStorage = (StartingReplica, Identity, Option<MemberFile>);

impl<M: RawStateMachine> Builder<M> {
    /// Changes how the replica repairs lost or corrupt data, in the same way as
    /// [`options`](Self::options).
    ///
    /// When a replica detects that its log, a snapshot or its state is corrupt, or that its state
    /// has diverged, it drops the state machine, moves the affected data aside, calls the factory
    /// again and catches up from the other members. Its [`Replica`](crate::Replica) handles stay
    /// valid. During the repair, requests fail with
    /// [`Repairing`](crate::error::ProposeError::Repairing), and
    /// [`Status::repair`](crate::status::Status::repair) shows the cause.
    ///
    /// Data is discarded only if the cluster can replace it. Repairing a corrupt state or snapshot
    /// requires one other member, and any other repair requires a majority of the other members. If
    /// they do not respond within 30 election timeouts, the replica keeps its data and stops, or
    /// fails to start.
    ///
    /// Repairing corruption also requires the built-in storage and a transport that implements
    /// [`Cluster::request`](crate::Cluster::request). A replica that starts empty needs neither.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let builder = builder();
    /// let replica = builder
    ///     .healing(|healing| healing.repairs_per_day = 1)
    ///     .start(Counter::default)?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn healing(mut self, change: impl FnOnce(&mut HealingOptions)) -> Self {
        change(&mut self.healing_options);
        self
    }

    /// Returns the paths and settings for repairs, which require the built-in storage.
    #[cfg(feature = "wal")]
    pub(super) fn plan_healing(&self) -> Option<Healing> {
        if !self.healing_options.enabled || self.storage.is_some() {
            return None;
        }
        let data_dir = self.chosen_data_dir();
        let (dir, state) = match &self.layout {
            Some(layout) => (&layout.dir, layout.state.clone()),
            None => (&data_dir, vec![self.state_dir()]),
        };
        let healing = state.into_iter().fold(Healing::new(dir), Healing::state);
        let version = self.release.clone().unwrap_or(M::VERSION.to_string());
        let mut healing = healing
            .log_dir(data_dir)
            .version(version)
            .options(self.healing_options.clone());
        healing.peers = Some(self.peers());
        Some(healing)
    }

    /// Returns a client for the other members, whose requests fail once the replica is stopped.
    pub(super) fn peers(&self) -> RemotePeers {
        #[cfg(feature = "net")]
        let dialer = Dialer::new(self.tls.clone());
        #[cfg(not(feature = "net"))]
        let dialer = Dialer::default();
        let cluster = self.cluster.clone().unwrap_or_else(|| Arc::new(dialer));
        RemotePeers(self.interrupt.wrap(cluster))
    }

    /// Opens the storage, and fetches the state if it is missing.
    pub(super) fn open_or_fetch(&mut self, machine: &mut M) -> Result<OpenedStorage, StartError> {
        match self.open(machine) {
            Err(error) if self.fetch_state(machine, &error)? => self.open(machine),
            opened => opened,
        }
    }

    fn open(&mut self, machine: &mut M) -> Result<OpenedStorage, StartError> {
        let storage = self.take_storage()?;
        let (bootstrap, file) = self.identify(&*storage, machine)?;
        let opening = StartingReplica::open(storage, &bootstrap, machine, clock::now())?;
        Ok((opening, bootstrap, file))
    }
}

#[cfg(feature = "wal")]
impl<M: RawStateMachine> Builder<M> {
    /// Fetches the state from another member if `error` reports it as corrupt. Returns `true` on
    /// success.
    fn fetch_state(&mut self, machine: &M, error: &StartError) -> Result<bool, StartError> {
        let (Some(healing), StartError::Corrupt(text)) = (self.healing.clone(), error) else {
            return Ok(false);
        };
        let storage = self.take_storage()?;
        let (bootstrap, Some(_)) = self.identify(&*storage, machine)? else {
            return Ok(false);
        };
        let mut missing = little_raft_engine::MissingState::open(storage, &bootstrap)?;
        missing.snapshots = crate::runtime::staging::staged(missing.snapshots, machine);
        Ok(self.retry(|| healing.fetch_state(&missing, text, &self.peers(), unix_time())))
    }

    /// Moves the corrupt data aside, and returns `true` on success.
    pub(super) fn repair(&self, corruption: &Corruption) -> bool {
        self.healing.as_ref().is_some_and(|healing| {
            self.retry(|| {
                healing.repair(&healing.inspect()?, corruption, &self.peers(), unix_time())
            })
        })
    }

    fn retry(&self, mut attempt: impl FnMut() -> Result<(), HealError>) -> bool {
        let end = std::time::Instant::now() + self.timing.election * 30;
        let mut outcome = attempt();
        while matches!(outcome, Err(HealError::Waiting(_)))
            && std::time::Instant::now() < end
            && !self.interrupt.wait(self.timing.heartbeat)
        {
            outcome = attempt();
        }
        match &outcome {
            Ok(()) | Err(HealError::Alone) => {}
            Err(_) if self.interrupt.is_set() => {}
            Err(why) => tracing::error!(id = %self.id, "cannot repair this member: {why}"),
        }
        outcome.is_ok()
    }
}

#[cfg(not(feature = "wal"))]
impl<M: RawStateMachine> Builder<M> {
    pub(super) fn plan_healing(&self) -> Option<Healing> {
        None
    }

    fn fetch_state(&self, _: &M, _: &StartError) -> Result<bool, StartError> {
        Ok(false)
    }

    pub(super) fn repair(&self, _: &Corruption) -> bool {
        false
    }
}
