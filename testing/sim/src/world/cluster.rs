//! Queries about the cluster: its leader, its members, and the faults that it can tolerate.

use littleraft::membership::ReplicaId;
use littleraft::status::State;
use littleraft_core::{Membership, Raft};

use super::World;
use crate::fault::Fault;
use crate::host::running::Running;
use crate::state_machine::Simulated;

/// The minimum number of voters that a cluster needs to tolerate the loss of one voter.
const VOTERS_MIN: usize = 3;

impl<M: Simulated> World<'_, M> {
    /// Returns the ids of all hosts, including those that are down.
    pub(crate) fn host_ids(&self) -> Vec<u64> {
        self.hosts.keys().copied().collect()
    }

    /// Returns the replicas that are waiting to enter a cluster.
    pub(crate) fn joiners(&self) -> impl Iterator<Item = u64> {
        self.hosts.iter().filter(|(_, host)| host.is_joining()).map(|(id, _)| *id)
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = u64> {
        self.hosts.iter().filter(|(_, host)| host.running.is_some()).map(|(id, _)| *id)
    }

    /// Returns the member on a host, which must be running.
    pub(crate) fn member(&mut self, id: u64) -> &mut Running<M> {
        self.host(id).running.as_mut().expect("replica should be running")
    }

    /// Returns the leader with the highest term, or `None` if a member of that leader's cluster has
    /// a higher term.
    ///
    /// The terms of non-members are ignored for two reasons. A forged message may have raised their
    /// terms. In addition, a new replica is not notified if the membership change that added it is
    /// lost, so it may keep running as a non-member.
    pub(crate) fn leader(&self) -> Option<u64> {
        let running = self.hosts.values().filter_map(|replica| replica.running.as_ref());
        // Replicas left over from before a quorum-loss recovery may have higher terms.
        let ours = running.filter(|replica| replica.raft().config().cluster == self.cluster);
        let ours: Vec<_> = ours.map(Running::raft).collect();
        let leaders = ours.iter().filter(|replica| replica.state() == State::Leader);
        let newest = leaders.max_by_key(|replica| replica.term())?;
        // The leader ignores a member whose data directory was wiped, regardless of its term.
        let mut members =
            ours.iter().filter(|replica| newest.membership().contains(replica.config().id));
        let is_deposed = members.any(|replica| replica.term() > newest.term());
        (!is_deposed).then_some(newest.config().id.replica.0)
    }

    /// Returns whether this member is a voter and not a witness.
    pub(crate) fn may_lead(&self, id: u64) -> bool {
        self.checks.members().is_voter(ReplicaId(id)) && !self.hosts[&id].setup.is_witness
    }

    /// Returns whether this replica considers itself the leader.
    pub(crate) fn claims_leadership(&self, id: u64) -> bool {
        let running = self.hosts[&id].running.as_ref();
        running.is_some_and(|running| running.progress().state == State::Leader)
    }

    /// Returns whether this replica considers itself the leader although a newer leader has a
    /// higher commit index.
    pub(crate) fn is_replaced(&self, id: u64) -> bool {
        let running = self.hosts[&id].running.as_ref();
        let is_lagging =
            running.is_some_and(|replica| replica.raft().commit_index() < self.checks.committed());
        is_lagging && self.claims_leadership(id) && self.leader().is_some_and(|newest| newest != id)
    }

    /// Returns the current leader's committed members, or an empty list if there is no leader.
    pub(crate) fn members(&self) -> Vec<u64> {
        let leader = self.leader().and_then(|id| self.hosts[&id].running.as_ref());
        let settled = leader.and_then(|leader| leader.raft().settled_membership());
        let members = settled.map(|settled| settled.members.iter());
        members.into_iter().flatten().map(|member| member.id.0).collect()
    }

    pub(crate) fn members_running(&self) -> impl Iterator<Item = &Running<M>> {
        let members = self.members();
        let hosts = self.hosts.iter().filter(move |(id, _)| members.contains(id));
        hosts.filter_map(|(_, host)| host.running.as_ref())
    }

    /// Picks a running member other than `id`. Non-members are excluded because they have no
    /// leader.
    pub(crate) fn other_member(&mut self, id: u64) -> Option<u64> {
        let members = self.members();
        let others = self.running().filter(|other| *other != id && members.contains(other));
        let others: Vec<u64> = others.collect();
        (!others.is_empty()).then(|| self.random.pick(&others))
    }

    /// Returns whether clients send requests to this replica. They use only the cluster under test,
    /// and in the disk-fault mode a joining replica may enter another one.
    pub(crate) fn serves_clients(&self, id: u64) -> bool {
        let host = &self.hosts[&id];
        match &host.running {
            Some(running) => {
                self.disks.is_none() || running.raft().config().cluster == self.cluster
            }
            None => self.disks.is_none() && host.is_joining(),
        }
    }

    /// Returns the highest effective election timeout of the running members.
    pub(crate) fn effective_timeout(&self) -> u64 {
        let running = self
            .checks
            .members()
            .members
            .iter()
            .filter_map(|member| self.hosts.get(&member.id.0)?.running.as_ref());
        let timeouts = running.map(|member| member.raft().election_timeout().as_nanos() as u64);
        timeouts.fold(self.election_nanos(), u64::max)
    }

    pub(crate) fn can_move(&self) -> bool {
        self.faults.allows(Fault::Move)
    }

    /// Returns a member whose address is outdated in the membership of a running member.
    pub(crate) fn outdated_address(&self) -> Option<u64> {
        if !self.can_move() {
            return None;
        }
        let members = self.members();
        let running = members.iter().filter_map(|id| self.hosts[id].running.as_ref());
        let mut recorded = running.flat_map(|running| &running.membership().members);
        let outdated_address =
            recorded.find(|member| self.addresses.address_of(member.id.0) != member.address);
        outdated_address.map(|member| member.id.0)
    }

    /// Returns whether some members may depend on one particular member to find each other.
    pub(crate) fn may_lose_contact(&self) -> bool {
        self.can_move() && (self.members().is_empty() || self.outdated_address().is_some())
    }

    /// Returns whether the cluster can tolerate any failure of `id`.
    pub(crate) fn can_tolerate_loss(&self, id: u64) -> bool {
        let members = self.members();
        let is_settled = members.contains(&id) && self.operator.is_quiet(self.now);
        let newest = self.checks.members();
        let knows_members = |member: &u64| match self.hosts.get(member).map(|host| &host.running) {
            Some(Some(running)) => {
                // Require the membership to be durable, because it could otherwise be lost in a
                // crash.
                let raft =
                    Some(running.raft()).filter(|raft| raft.durable_index() >= raft.commit_index());
                raft.and_then(Raft::settled_membership) == Some(newest)
            }
            Some(None) => *member != id && self.hosts[member].durable.log().membership() == newest,
            None => false,
        };
        let all_agree =
            members.iter().all(knows_members) && tolerates_loss_of(newest, id, &members);
        self.faults.data_loss.is_none() && is_settled && all_agree && self.has_other_full_copy(id)
    }

    /// Returns whether another full replica has received the initial state, which a witness cannot
    /// supply.
    pub(crate) fn has_other_full_copy(&self, id: u64) -> bool {
        let has_log = |other: u64| self.hosts[&other].durable.log().last().index > 0;
        self.members()
            .into_iter()
            .any(|other| other != id && self.may_lead(other) && has_log(other))
    }
}

/// Returns whether the cluster can tolerate the loss of `id`. All members must have exactly one
/// data directory, and enough other voters must remain, at least one of which is eligible to become
/// the leader.
pub(crate) fn tolerates_loss_of(settled: &Membership, id: u64, members: &[u64]) -> bool {
    let member = |id: &u64| settled.member(ReplicaId(*id));
    let has_joined = |id: &u64| member(id).is_some_and(|member| member.directories().count() == 1);
    let mut others = settled.voting_ids().filter(|other| other.replica.0 != id);
    settled.voters().count() >= VOTERS_MIN
        && others.any(|other| settled.may_lead(other))
        && members.iter().all(has_joined)
}
