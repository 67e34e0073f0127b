//! Random faults.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use littleraft::error::StopReason;
use littleraft::membership::Role;
use littleraft::raw::RawStateMachine;
use littleraft::status::Status;
use tokio::time::{sleep, timeout};

use super::TestCluster;

/// The limits for the duration of an episode: shorter than an election timeout, longer than that,
/// and longer than the timeout of a request.
const MAX_EPISODE_MILLIS: [u64; 3] = [300, 2_000, 12_000];

impl<M: RawStateMachine> TestCluster<M> {
    /// Starts to inject random faults in the background, until
    /// [`assert_agreement`](Self::assert_agreement) or the end of the run.
    ///
    /// Every few seconds, one or two faults begin, often on the leader and during a write. They are
    /// those of this type's methods, and a power failure of all hosts. After at most 12 seconds,
    /// the cluster is [healed](Self::heal) and the affected hosts restart. A disk is only wiped
    /// while three or more voters are intact, so no acknowledged write may be lost.
    ///
    /// A replica that refuses to restart fails the test.
    pub fn inject_faults(&self) {
        self.has_random_faults.send_replace(true);
    }

    /// Injects faults whenever they are enabled.
    pub(super) async fn run_faults(&self) -> Infallible {
        let mut is_enabled = self.has_random_faults.subscribe();
        loop {
            drop(is_enabled.wait_for(|is_enabled| *is_enabled).await);
            let disabled = is_enabled.wait_for(|is_enabled| !is_enabled);
            select(pin!(disabled), pin!(self.run_episode())).await;
        }
    }

    async fn run_episode(&self) {
        self.sleep_up_to(2_000).await;
        let was_up: Vec<_> = self.ids().into_iter().filter(|id| self.is_up(*id)).collect();
        if was_up.is_empty() {
            return;
        }
        for _ in 0..=self.random(2) {
            // Most bugs need a fault while a request is in flight.
            let write = self.hosts.shared.writes.notified();
            let _ = timeout(Duration::from_millis(500), write).await;
            self.sleep_up_to(5).await;
            self.inject_one(&was_up);
        }
        self.sleep_up_to(self.pick(&MAX_EPISODE_MILLIS)).await;
        self.heal();
        self.restart_crashed(was_up);
    }

    fn inject_one(&self, hosts: &[u64]) {
        let leader = self.current_leader().filter(|_| self.random(2) == 0);
        let id = leader.unwrap_or_else(|| self.pick(hosts));
        match self.random(12) {
            0..=2 => self.crash(id),
            3 => hosts.iter().for_each(|id| self.crash(*id)),
            4 | 5 => self.pause(id),
            6 | 7 => self.isolate(id),
            8 => match self.pick(hosts) {
                from if from == id => self.isolate(id),
                from => self.cut(from, id),
            },
            9 => self.delay(id, Duration::from_millis(self.random(500))),
            10 => self.fill_disk(id),
            _ if self.can_lose_a_disk() => self.wipe(id),
            _ => self.crash(id),
        }
    }

    /// Returns whether all hosts are up and agree that they are the voters, at least three of which
    /// have the state.
    fn can_lose_a_disk(&self) -> bool {
        let statuses = self.ids().into_iter().map(|id| self.hosts.status(id));
        let Some(statuses) = statuses.collect::<Option<Vec<Status>>>() else {
            return false;
        };
        let is_settled = |status: &Status| {
            let all_vote = status.members.iter().all(|member| {
                member.role == Some(Role::Voter)
                    && member.next_role == Some(Role::Voter)
                    && member.replacement.is_none()
            });
            all_vote
                && status.is_voter
                && status.stopped.is_none()
                && status.members.len() == statuses.len()
                && status.members_version == statuses[0].members_version
        };
        let full = statuses.iter().filter(|status| !status.is_witness());
        full.count() >= 3 && statuses.iter().all(is_settled)
    }

    /// Restarts those of these hosts that a fault has taken down.
    pub(super) fn restart_crashed(&self, hosts: Vec<u64>) {
        for id in hosts {
            if self.needs_restart(id)
                && let Err(error) = self.restart(id)
            {
                panic!("replica {id} refuses to restart: {error}");
            }
        }
    }

    /// Returns whether a host has crashed, or a disk error has stopped its replica. A full disk
    /// does that to a replica that is still creating its files.
    fn needs_restart(&self, id: u64) -> bool {
        let Some(status) = self.hosts.status(id) else {
            return self.hosts.get(id).restart.is_some();
        };
        let has_failed = status.stopped.as_ref().is_some_and(StopReason::is_failure);
        has_failed && self.hosts.get(id).disk.has_failed_operation()
    }

    async fn sleep_up_to(&self, millis: u64) {
        sleep(Duration::from_millis(self.random(millis))).await;
    }

    fn pick(&self, choices: &[u64]) -> u64 {
        self.hosts.shared.lock().random.pick(choices)
    }
}
