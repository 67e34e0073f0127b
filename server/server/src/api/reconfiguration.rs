//! Safety checks that reject membership changes which would cause a loss of quorum. They run before
//! anything is proposed and return etcd's errors.

use std::collections::BTreeSet;
use std::time::Duration;

use little_raft::cluster::{Member, ReplicaId, Role};
use little_raft::internals::identify_peer;
use little_raft::status::Status as ReplicaStatus;
use tonic::Status;

use super::Api;
use crate::status;

/// How long a voter has to respond on its peer port before it is considered down.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

impl Api {
    /// Checks whether a voter can be added safely. A majority of the resulting voters must have
    /// been started, and a majority must be reachable. The new voter is assumed to be reachable.
    /// etcd is stricter and requires all voters to be reachable, because in etcd a new member
    /// becomes a voter immediately.
    pub(super) async fn check_addition(&self, before: &ReplicaStatus) -> Result<(), Status> {
        let voters: Vec<&Member> = before
            .members
            .iter()
            .filter(|member| will_vote(member))
            .collect();
        let started = voters
            .iter()
            .filter(|member| self.was_ever_started(member))
            .count();
        let after = voters.len() + 1;
        // Adding a voter to a single-voter cluster is always allowed, because that cluster has no
        // fault tolerance to lose.
        if voters.len() > 1 && started < majority(after) {
            return Err(status::not_enough_started());
        }
        let live = self.live(&voters).await;
        if live.len() + 1 < majority(after) {
            return Err(status::unhealthy());
        }
        Ok(())
    }

    /// Checks whether a voter can be removed safely. A majority of the remaining voters must have
    /// been started and must be reachable. The removed voter may be down.
    pub(super) async fn check_removal(
        &self,
        before: &ReplicaStatus,
        leaves: ReplicaId,
    ) -> Result<(), Status> {
        let voters: Vec<&Member> = before
            .members
            .iter()
            .filter(|member| votes(member))
            .collect();
        let rest: Vec<&Member> = voters
            .into_iter()
            .filter(|member| member.id != leaves)
            .collect();
        let started = rest
            .iter()
            .filter(|member| self.was_ever_started(member))
            .count();
        if rest.is_empty() || started < majority(rest.len()) {
            return Err(status::not_enough_started());
        }
        if self.live(&rest).await.len() < majority(rest.len()) {
            return Err(status::unhealthy());
        }
        Ok(())
    }

    /// Returns whether the member has ever been started. A witness that was added with only
    /// `--join` has no name to show that it has started, so it counts as started once it is a
    /// voter, which implies that it has caught up.
    fn was_ever_started(&self, member: &Member) -> bool {
        self.is_started(member.id.0) || (member.witness && votes(member))
    }

    /// Probes the members concurrently and returns those that respond on their peer port with the
    /// expected ID.
    async fn live(&self, members: &[&Member]) -> BTreeSet<ReplicaId> {
        let mut asked = tokio::task::JoinSet::new();
        for member in members {
            let (id, address, own) = (member.id, member.address.clone(), self.id);
            let tls = self.peer_tls.clone();
            asked.spawn_blocking(move || {
                let listens = || identify_peer(&address, PROBE_TIMEOUT, tls.as_ref());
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
