//! etcd's checks that enough members have been started. The library checks that the new voters can
//! commit entries.

use littleraft::membership::{Member, ReplicaId, Role};
use littleraft::status::Status as ReplicaStatus;
use tonic::Status;

use super::Api;
use crate::status;

impl Api {
    /// Checks whether a voter can be added safely. A majority of the resulting voters must have
    /// been started.
    pub(super) fn check_addition(&self, before: &ReplicaStatus) -> Result<(), Status> {
        let voters: Vec<&Member> =
            before.membership.members.iter().filter(|member| will_vote(member)).collect();
        let started = voters.iter().filter(|member| self.was_ever_started(member)).count();
        let after = voters.len() + 1;
        // Adding a voter to a single-voter cluster is always allowed, because that cluster has no
        // fault tolerance to lose.
        if voters.len() > 1 && started < majority(after) {
            return Err(status::not_enough_started());
        }
        Ok(())
    }

    /// Checks whether a voter can be removed safely. A majority of the remaining voters must have
    /// been started.
    pub(super) fn check_removal(
        &self,
        before: &ReplicaStatus,
        removed: ReplicaId,
    ) -> Result<(), Status> {
        let voters: Vec<&Member> =
            before.membership.members.iter().filter(|member| is_voter(member)).collect();
        let remaining: Vec<&Member> =
            voters.into_iter().filter(|member| member.id != removed).collect();
        let started = remaining.iter().filter(|member| self.was_ever_started(member)).count();
        if remaining.is_empty() || started < majority(remaining.len()) {
            return Err(status::not_enough_started());
        }
        Ok(())
    }

    /// Returns whether the member has ever been started. A witness that was added with only
    /// `--join` has no name to show that it has started, so it counts as started once it is a
    /// voter, which implies that it has caught up.
    fn was_ever_started(&self, member: &Member) -> bool {
        self.is_started(member.id.0) || (member.is_witness && is_voter(member))
    }
}

fn is_voter(member: &Member) -> bool {
    member.role == Role::Voter
}

fn will_vote(member: &Member) -> bool {
    is_voter(member) || member.next_role == Some(Role::Voter)
}

fn majority(voters: usize) -> usize {
    voters / 2 + 1
}
