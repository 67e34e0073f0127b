//! The other members, as a corrupt member reaches them during a repair.

use std::cell::RefCell;
use std::fmt::Debug;

use littleraft::raw::RawStateMachine;
use littleraft_core::{Member, Membership};
use littleraft_node::{Demotion, PeerReply, Peers, RepairError};

use super::any_replica::AnyReplica;
use super::disk_faults::is_foreign;
use super::world::World;

/// The peers of one member, for the duration of one attempt. Simulated time does not advance during
/// an attempt, so a demotion is only recorded, and a later attempt receives its outcome.
pub(super) struct SimPeers<'w, 'a, M: RawStateMachine<Response: Debug>> {
    pub(super) world: &'w World<'a, M>,
    pub(super) id: u64,
    /// Whether the previous request for a demotion has been committed.
    pub(super) is_demoted: bool,
    /// The demotion that this attempt has requested.
    pub(super) request: RefCell<Option<DemotionRequest>>,
}

/// A demotion that a peer has accepted.
pub(super) struct DemotionRequest {
    pub(super) peer: u64,
    pub(super) demotion: Demotion,
    /// The version of the membership against which the peer has checked the request.
    pub(super) version: u64,
}

impl<'a, M: RawStateMachine<Response: Debug>> World<'a, M> {
    pub(super) fn peers_of(&self, id: u64) -> SimPeers<'_, 'a, M> {
        SimPeers {
            world: self,
            id,
            is_demoted: false,
            request: RefCell::default(),
        }
    }

    /// Returns the replica `to`, if it would reply to a request from the host `from`.
    pub(super) fn reachable(&self, from: u64, to: u64) -> Option<&AnyReplica<M>> {
        let is_cut = self.cut.contains(&(from, to)) || self.cut.contains(&(to, from));
        let host = self.hosts.get(&to)?;
        let replies = !is_cut && !host.stall.is_paused;
        host.running.as_ref().filter(|_| replies)
    }
}

impl<M: RawStateMachine<Response: Debug>> SimPeers<'_, '_, M> {
    /// Returns the membership that a real peer would read after a read barrier.
    fn committed_members(&self, replica: &AnyReplica<M>) -> Membership {
        if is_foreign(self.world.disks.as_ref(), replica.raft()) {
            replica.raft().membership().clone()
        } else {
            self.world.checks.members().clone()
        }
    }

    fn replica(&self, peer: &Member) -> Result<&AnyReplica<M>, RepairError> {
        let replica = self.world.reachable(self.id, peer.id.0);
        replica.ok_or_else(|| RepairError::Waiting("it is unreachable".into()))
    }
}

impl<M: RawStateMachine<Response: Debug>> Peers for &SimPeers<'_, '_, M> {
    fn peer_info(&self, peer: &Member) -> Result<PeerReply, RepairError> {
        Ok(self.replica(peer)?.peer_info())
    }

    fn members(&self, peer: &Member) -> Option<Membership> {
        let replica = self.replica(peer).ok()?;
        let is_caught_up = replica.applied() >= self.world.checks.committed();
        is_caught_up.then(|| self.committed_members(replica))
    }

    fn demote(&self, peer: &Member, demotion: &Demotion) -> Result<(), RepairError> {
        if self.is_demoted {
            return Ok(());
        }
        let members = &self.committed_members(self.replica(peer)?);
        if !demotion.is_for(members) {
            return Err(RepairError::Waiting("it belongs to another cluster".into()));
        }
        if members.member(demotion.id).is_none() {
            return Err(RepairError::Rejected("it is not a member".into()));
        }
        self.request.borrow_mut().get_or_insert(DemotionRequest {
            peer: peer.id.0,
            demotion: demotion.clone(),
            version: members.version,
        });
        Err(RepairError::Waiting("the demotion is not committed".into()))
    }
}
