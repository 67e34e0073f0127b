//! The start of a member that has lost data, or some of it.

use std::time::Duration;

use little_raft_core::Member;

use super::Builder;
use crate::clock;
use crate::heal::mark::{Mark, now};
use crate::heal::{HealError, Healing};
use crate::random::random;
use little_raft_engine::Opening;
use little_raft_engine::error::StartError;
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::storage::{Bootstrap, Storage};

/// An initial member that must not begin without the others waits this long for them: a hundred years.
pub(super) const FOR_EVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// A storage that is open, the identity that was asked of it, and the mark as it is to be now.
pub(super) type Open = (Opening, Bootstrap, Option<Mark>);

impl<M: RawStateMachine> Builder<M> {
    /// Whether a member that has lost data becomes whole again by itself; default: yes. See [`heal`](crate::heal).
    ///
    /// An empty member always heals. A corrupt one needs the built-in storage, and a transport that
    /// implements [`Cluster::request`](crate::Cluster::request).
    pub fn heal(mut self, heals: bool) -> Self {
        self.heals = heals;
        self
    }

    /// Heals with these settings. They also give the [`data_dir`](Self::data_dir).
    pub fn healing(mut self, healing: Healing) -> Self {
        self.data_dir = Some(healing.log_dir.clone());
        self.healing = Some(healing);
        self
    }

    /// Completes the settings for healing. There are none for a storage of the user's own.
    pub(super) fn complete_healing(&mut self) {
        let given = self.healing.take();
        if self.heals && self.storage.is_none() {
            let dir = self.chosen_data_dir();
            let healing = given.unwrap_or_else(|| Healing::new(&dir)).log_dir(dir);
            #[cfg(feature = "net")]
            let healing = match self.tls.clone().filter(|_| healing.tls.is_none()) {
                Some(tls) => healing.tls(tls),
                None => healing,
            };
            let mut healing = healing;
            healing.cluster = self.cluster.clone();
            self.healing = Some(healing);
        }
    }

    /// Opens the storage. A missing state is fetched. A damaged log is given up, if the group can go on without it.
    pub(super) fn open_or_repair(&mut self, machine: &mut M) -> Result<Open, StartError> {
        match self.open(machine) {
            Err(error) if self.fetch_state(machine, &error)? || self.repair(&error) => {
                self.open(machine)
            }
            opened => opened,
        }
    }

    fn open(&mut self, machine: &mut M) -> Result<Open, StartError> {
        let storage = self.take_storage()?;
        let (bootstrap, mark) = self.identify(&*storage)?;
        let opening = Opening::open(storage, &bootstrap, machine, clock::now())?;
        Ok((opening, bootstrap, mark))
    }

    /// Returns the identity to ask of the storage, and the mark as it is to be now.
    fn identify(&mut self, storage: &dyn Storage) -> Result<(Bootstrap, Option<Mark>), StartError> {
        let mark = self.healing.as_ref().map(Healing::former_mark);
        let mut mark = mark.transpose()?.flatten();
        // Rule 13: an empty former member begins a new group only together with all others. Any of them may have the data.
        self.bootstrap.wait_for_all |= mark.is_some();
        let (cluster, initial_members) = match &mut mark {
            Some(mark) => self.cluster_of_former_member(storage, mark)?,
            None => self.described_cluster(storage)?,
        };
        let bootstrap = Bootstrap {
            cluster,
            replica: self.id,
            directory_id: random(),
            initial_members,
        };
        Ok((bootstrap, mark))
    }

    /// Returns the cluster and the initial members for a directory in which a member has lived.
    fn cluster_of_former_member(
        &self,
        storage: &dyn Storage,
        mark: &mut Mark,
    ) -> Result<(u64, Vec<Member>), StartError> {
        let (id, cluster) = (mark.identity.replica, mark.identity.cluster);
        let joins_again = Ok((cluster, Vec::new()));
        if let Some(recorded) = storage.identity()? {
            // An earlier start has joined again, whatever the description says.
            let has_healed = !mark.repairs.is_empty() && recorded.initial_members.is_empty();
            return match has_healed && recorded.cluster == cluster {
                true => joins_again,
                false => self.described_cluster(storage),
            };
        }
        if !mark.is_healing() {
            mark.begin_repair("its data directory was empty".into(), now(), None);
        }
        let healing = self.healing.as_ref().expect("it has given the mark");
        let is_group_up = || id == self.id && healing.is_group_up(mark);
        let is_described = |member: &Member| self.members.iter().any(|it| it.id == member.id);
        let waits_for_all_former = mark.members.members.iter().all(is_described);
        let former = || HealError::FormerMember {
            id,
            cluster,
            mark: healing.mark_path(),
        };
        match self.described_cluster(storage) {
            Err(StartError::NobodyToJoin(_)) if is_group_up() => joins_again,
            Err(StartError::NobodyToJoin(_)) if id == self.id => Err(former().into()),
            // An operator may have added it to another cluster.
            described if self.joins => described,
            Ok(described) if waits_for_all_former && described.0 == cluster => Ok(described),
            _ if is_group_up() => joins_again,
            _ => Err(former().into()),
        }
    }
}

#[cfg(feature = "wal")]
impl<M: RawStateMachine> Builder<M> {
    /// Returns whether the state that this error is about has come from another member.
    fn fetch_state(&mut self, machine: &M, error: &StartError) -> Result<bool, StartError> {
        let (Some(healing), StartError::Damaged(text)) = (self.healing.clone(), error) else {
            return Ok(false);
        };
        let storage = self.take_storage()?;
        let (bootstrap, Some(mark)) = self.identify(&*storage)? else {
            return Ok(false);
        };
        // The directory may have been recovered or restored since. The marked members are then those of the lost group.
        if storage
            .identity()?
            .is_none_or(|it| it.cluster != mark.identity.cluster)
        {
            return Ok(false);
        }
        let mut missing = little_raft_engine::MissingState::open(storage, &bootstrap)?;
        missing.snapshots = crate::runtime::staging::staged(missing.snapshots, machine);
        let damage = crate::heal::Damage::State(text.clone());
        Ok(self.has_healed(healing.fetch_state(mark, &missing, &damage)))
    }

    /// Returns whether the log that this error is about was moved aside.
    fn repair(&self, error: &StartError) -> bool {
        use crate::heal::Damage;
        match (&self.healing, Damage::of_start(error)) {
            (Some(healing), Some(damage @ Damage::Log(_))) => {
                self.has_healed(healing.repair(&damage))
            }
            // The files of a state machine can't be moved while it has them open.
            _ => false,
        }
    }

    fn has_healed(&self, outcome: Result<(), HealError>) -> bool {
        match &outcome {
            Ok(()) | Err(HealError::Alone) => {}
            Err(why) => tracing::error!(id = %self.id, "this member can't heal: {why}"),
        }
        outcome.is_ok()
    }
}

#[cfg(not(feature = "wal"))]
impl<M: RawStateMachine> Builder<M> {
    fn fetch_state(&self, _: &M, _: &StartError) -> Result<bool, StartError> {
        Ok(false)
    }

    fn repair(&self, _: &StartError) -> bool {
        false
    }
}
