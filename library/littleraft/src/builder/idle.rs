//! Replicas that start before their cluster is known.

use std::collections::BTreeSet;
use std::time::Duration;

use littleraft_engine::error::StartError;
use littleraft_engine::pending::Pending;
use littleraft_engine::raw::{Kind, RawStateMachine};
use littleraft_node::SLOW_PROBE;

use super::Builder;
use super::host::RealHost;
use crate::replica::Replica;
use crate::runtime::{Invitation, Invitations};

impl<M: RawStateMachine> Builder<M> {
    /// Starts the replica at `address` without a cluster, instead of setting
    /// [`members`](Self::members) or [`join`](Self::join).
    ///
    /// The replica waits until it is [initialized](Replica::initialize), or until a cluster with
    /// the same [token](crate::config::BootstrapOptions::token) [adds](Replica::change_members) its
    /// id and address. Until then, it does not vote, and all requests except
    /// [`read_stale`](Replica::read_stale) fail with `NoLeader`. A replica that already belongs to
    /// a cluster resumes as its member, even if it has lost its data.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use littleraft::cluster::MemberChange;
    /// # let hub = littleraft::cluster::MemoryCluster::new();
    /// # let builder = |id: u64| littleraft::Replica::builder(id).cluster(hub.link(id))
    /// #     .storage(littleraft::storage::MemoryStorage::new());
    /// let first = builder(1).idle("first:7001").start(Counter::default)?;
    /// let second = builder(2).idle("second:7001").start(Counter::default)?;
    /// first.initialize().wait()?;
    /// first.change_members(MemberChange::new().add(2, "second:7001")).wait()?;
    /// assert_eq!(second.propose(1).wait()?, 1);
    /// # Ok(())
    /// # }
    /// ```
    pub fn idle(mut self, address: impl ToString) -> Self {
        (self.is_idle, self.bootstrap.wait_to_be_added) = (true, true);
        self.address(address)
    }
}

impl<M: RawStateMachine> Replica<M> {
    /// Makes an [idle](Builder::idle) replica the only member of a new cluster, and resolves like
    /// [`started`](Self::started). Call it on exactly one replica, and then add the others.
    ///
    /// It has no effect on a replica that already belongs to a cluster, or that has lost its data
    /// but still has its member file, so it can be called at every start.
    ///
    /// # Errors
    /// Returns the same errors as [`started`](Self::started).
    pub fn initialize(&self) -> Pending<(), StartError> {
        self.runtime().invite(Invitation::Initialize);
        self.started()
    }
}

impl<M: RawStateMachine> RealHost<M> {
    /// Waits for invitations, and changes the settings if one is acceptable. Returns whether it is.
    pub(super) fn accept_invitation(&mut self, machine: &M) -> Result<bool, StartError> {
        let Invitations {
            is_initialized,
            sources,
        } = self.runtime.invitations(Duration::MAX);
        self.runtime.serve_stale_reads(machine);
        let (settings, sources) = (&mut self.settings, BTreeSet::from_iter(sources));
        let bootstrap = settings.plan_bootstrap();
        let peers = self.peers.probe(&sources, SLOW_PROBE);
        // A cluster that already lists this replica takes precedence over a new one.
        if let Some(peer) = peers.iter().find(|peer| bootstrap.is_invited_by(peer)) {
            settings.bootstrap.cluster_id = Some(peer.cluster);
            settings.join_at = sources.into_iter().collect();
        } else if is_initialized && M::Kind::IS_WITNESS {
            return Err(StartError::NoEligibleLeader);
        } else if is_initialized {
            settings.members.retain(|member| member.id == settings.id);
            settings.joins = false;
        } else {
            return Ok(false);
        }
        settings.is_idle = false;
        Ok(true)
    }
}
