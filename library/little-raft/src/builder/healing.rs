//! Starts a member that has lost some or all of its data.

use std::sync::Arc;
use std::time::Duration;

use little_raft_core::Member;

use super::Builder;
use crate::builtin::Dialer;
use crate::clock;
#[cfg(feature = "wal")]
use crate::heal::HealError;
use crate::heal::{Corruption, Healing, MemberFile, RemotePeers, unix_time};
use crate::options::HealingOptions;
use crate::random::random;
use little_raft_engine::StartingReplica;
use little_raft_engine::error::StartError;
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::storage::{Identity, Storage};

/// The bootstrap timeout of an initial member that must wait for all the other initial members. At
/// 100 years, it never expires in practice.
pub(super) const WAIT_FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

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
        let (bootstrap, file) = self.identify(&*storage)?;
        let opening = StartingReplica::open(storage, &bootstrap, machine, clock::now())?;
        Ok((opening, bootstrap, file))
    }

    /// Returns the identity to open the storage with, and the updated member file.
    fn identify(
        &mut self,
        storage: &dyn Storage,
    ) -> Result<(Identity, Option<MemberFile>), StartError> {
        let file = self.healing.as_ref().map(Healing::member_file);
        let mut file = file.transpose()?.flatten();
        // A wiped disk counts as a new identity. A former member whose data directory is empty may
        // bootstrap the cluster only if all the other members take part, because any of those
        // members may still have the data of the existing cluster.
        self.bootstrap.wait_for_all |= file.is_some();
        let (cluster, initial_members) = match &mut file {
            Some(file) => self.cluster_of_former_member(storage, file)?,
            None => self.configured_cluster(storage)?,
        };
        let bootstrap = Identity {
            cluster,
            replica: self.id,
            directory_id: random(),
            initial_members,
            incarnation: 0,
        };
        Ok((bootstrap, file))
    }

    /// Returns the cluster id and the initial members for a directory that has a member file.
    fn cluster_of_former_member(
        &self,
        storage: &dyn Storage,
        file: &mut MemberFile,
    ) -> Result<(u64, Vec<Member>), StartError> {
        let (id, cluster) = (file.identity.replica, file.identity.cluster);
        let joins_again = Ok((cluster, Vec::new()));
        if let Some(recorded) = storage.identity()? {
            // If the replica rejoined the cluster after a repair during an earlier start, it
            // continues as a joined member, regardless of the settings.
            let has_healed = !file.repairs.is_empty() && recorded.initial_members.is_empty();
            return if has_healed && recorded.cluster == cluster {
                joins_again
            } else {
                self.configured_cluster(storage)
            };
        }
        if !file.is_repairing() {
            file.begin_repair("its data directory was empty".into(), unix_time(), None);
        }
        let healing = self
            .healing
            .as_ref()
            .expect("a member file implies that self-healing is enabled");
        let responds = |peer| file.about(&self.peers(), peer).is_ok();
        let is_cluster_up = || id == self.id && file.others().any(responds);
        let is_described = |member: &Member| {
            self.members
                .iter()
                .any(|configured| configured.id == member.id)
        };
        let waits_for_all_former = file.members.members.iter().all(is_described);
        let former = || StartError::FormerMember {
            id,
            cluster,
            member_file: healing.member_file_path(),
        };
        match self.configured_cluster(storage) {
            Err(StartError::NoClusterToJoin(_)) if is_cluster_up() => joins_again,
            Err(StartError::NoClusterToJoin(_)) if id == self.id => Err(former()),
            // An operator may have added this replica to another cluster.
            described if self.joins => described,
            Ok(described) if waits_for_all_former && described.0 == cluster => Ok(described),
            _ if is_cluster_up() => joins_again,
            _ => Err(former()),
        }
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
        let (bootstrap, Some(_)) = self.identify(&*storage)? else {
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
