//! Checks that refuse member changes which would cost the group its majority. The errors are etcd's, and come before
//! anything is proposed.

use std::collections::BTreeSet;
use std::time::Duration;

use little_raft::cluster::{Member, ReplicaId, Role};
use little_raft::internals::who_listens;
use little_raft::status::Status as ReplicaStatus;
use tonic::Status;

use super::Api;
use crate::status;

/// Time after which a voter that doesn't answer at its peer port counts as dead.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

impl Api {
    /// Checks whether a voter may join. A majority of the voters after the change must have been started, and a
    /// majority must be alive. The new voter counts as alive. (etcd wants every voter alive, because a new one votes
    /// at once there.)
    pub(super) async fn check_addition(&self, before: &ReplicaStatus) -> Result<(), Status> {
        let voters: Vec<&Member> = before.members.iter().filter(|member| will_vote(member)).collect();
        let started = voters.iter().filter(|member| self.has_run(member)).count();
        let after = voters.len() + 1;
        // A single voter may always add a second one: no majority is lost that was there.
        if voters.len() > 1 && started < majority(after) {
            return Err(status::not_enough_started());
        }
        let live = self.live(&voters).await;
        if live.len() + 1 < majority(after) {
            return Err(status::unhealthy());
        }
        Ok(())
    }

    /// Checks whether a voter may leave. A majority of the other voters must have been started, and a majority must
    /// be alive. The leaving voter may be dead.
    pub(super) async fn check_removal(
        &self,
        before: &ReplicaStatus,
        leaves: ReplicaId,
    ) -> Result<(), Status> {
        let voters: Vec<&Member> = before.members.iter().filter(|member| votes(member)).collect();
        let rest: Vec<&Member> = voters.into_iter().filter(|member| member.id != leaves).collect();
        let started = rest.iter().filter(|member| self.has_run(member)).count();
        if rest.is_empty() || started < majority(rest.len()) {
            return Err(status::not_enough_started());
        }
        if self.live(&rest).await.len() < majority(rest.len()) {
            return Err(status::unhealthy());
        }
        Ok(())
    }

    /// Returns whether the member was ever started. A witness that came by `--join` alone has no name, but it votes only after it
    /// has caught up.
    fn has_run(&self, member: &Member) -> bool {
        self.is_started(member.id.0) || (member.witness && votes(member))
    }

    /// Returns the members that answer at their peer port with their own id. Asks all at once.
    async fn live(&self, members: &[&Member]) -> BTreeSet<ReplicaId> {
        let mut asked = tokio::task::JoinSet::new();
        for member in members {
            let (id, address, own) = (member.id, member.address.clone(), self.id);
            let tls = self.peer_tls.clone();
            asked.spawn_blocking(move || {
                let listens = || who_listens(&address, PROBE_TIMEOUT, tls.as_ref());
                let lives = id == own || listens() == Some(id);
                lives.then_some(id)
            });
        }
        let answers = asked.join_all().await;
        answers.into_iter().flatten().collect()
    }
}

fn votes(member: &Member) -> bool {
    member.role == Some(Role::Voter)
}

fn will_vote(member: &Member) -> bool {
    votes(member) || member.promote_when_caught_up
}

fn majority(voters: usize) -> usize {
    voters / 2 + 1
}
