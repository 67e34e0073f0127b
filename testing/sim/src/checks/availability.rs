//! Determines whether a set of replicas is sufficient for the cluster to make progress.

use littleraft_core::{LogId, MemberId, Membership, ReplicaId};

use super::quorum::has_quorum;
use super::{Checks, ReplicaModel};

impl Checks {
    /// Returns whether the healthy replicas are sufficient to commit entries. The healthy replicas
    /// must form a majority of every membership that may be in effect. They must also include a
    /// replica that is eligible to become the leader, and that either has all committed entries or
    /// can fetch the missing entries from a witness.
    pub(crate) fn can_make_progress(&self, is_healthy: impl Fn(u64) -> bool) -> bool {
        self.can_make_progress_on(|id| is_healthy(id.replica.0))
    }

    /// Like [`can_make_progress`](Self::can_make_progress), for the data directories that last ran.
    pub(crate) fn can_make_progress_on(&self, is_healthy: impl Fn(MemberId) -> bool) -> bool {
        let is_healthy = |id| is_healthy(id) && self.model(id).is_some();
        self.memberships().into_iter().all(|membership| {
            has_quorum(&membership, is_healthy) && self.has_successor(&membership, is_healthy)
        })
    }

    fn has_successor(&self, members: &Membership, is_healthy: impl Fn(MemberId) -> bool) -> bool {
        let last = self.committed.last_position();
        let healthy = || self.replicas.values().filter(|replica| is_healthy(replica.id));
        let mut candidates = healthy().filter(|replica| members.may_lead(replica.id));
        candidates.any(|replica| {
            replica.durable.log().holds(last)
                || healthy().any(|other| other.supplies(replica, last))
        })
    }

    /// Returns the memberships that may be in effect, which are the committed membership and any
    /// newer membership in a replica's log.
    pub(crate) fn memberships(&self) -> Vec<Membership> {
        let committed = self.changes.newest();
        let logs = self.replicas.values().flat_map(|replica| {
            let durable = replica.durable.log().membership().clone();
            [durable, replica.logical.membership().clone()]
        });
        let newer = logs.filter(|other| {
            other.version > committed.version && other.cluster == committed.cluster
        });
        let all = newer.chain([committed.clone()]);
        all.flat_map(with_promotions).collect()
    }
}

impl ReplicaModel {
    /// Returns whether this witness has all the entries up to `last` that `other` is missing.
    fn supplies(&self, other: &Self, last: LogId) -> bool {
        let snapshot = self.durable.log().base.position;
        self.is_witness && self.durable.log().holds(last) && other.durable.log().holds(snapshot)
    }
}

/// Returns all memberships that can result from `membership` through automatic promotions.
fn with_promotions(membership: Membership) -> Vec<Membership> {
    let waiting = membership.members.iter().filter(|member| member.promote_when_caught_up);
    let waiting: Vec<ReplicaId> = waiting.map(|member| member.id).collect();
    let mut all = vec![membership];
    for id in waiting {
        let promoted = |membership: &Membership| {
            let stable = membership.leave_joint();
            Some(stable.with_changes(&membership.promotion(id)).ok()?.leave_joint())
        };
        let mut others = all.iter().filter_map(promoted).collect();
        all.append(&mut others);
    }
    all
}
