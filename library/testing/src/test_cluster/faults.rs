//! Random faults.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use littleraft::error::StopReason;
use littleraft::internal::Work;
use littleraft::raw::RawStateMachine;
use littleraft::status::Status;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::TestCluster;

/// The limits for the duration of an episode: shorter than an election timeout, longer than that,
/// and longer than the timeout of a request.
const MAX_EPISODE_MILLIS: [u64; 3] = [300, 2_000, 12_000];
/// The limit for the slowdown of each kind of work, in milliseconds.
const MAX_SLOWDOWNS: [(Work, u64); 5] = [
    (Work::Apply, 100),
    (Work::Commit, 1_000),
    (Work::Sync, 1_000),
    (Work::WriteSnapshot, 5_000),
    (Work::StageSnapshot, 5_000),
];
/// The limit for the jump of a clock. A service that survives the longest episode survives it too.
const MAX_JUMP_SECONDS: u64 = 10;
const BANDWIDTHS: [u64; 2] = [16 << 10, 1 << 20];

impl<M: RawStateMachine> TestCluster<M> {
    /// Starts to inject random faults in the background, until
    /// [`assert_agreement`](Self::assert_agreement) or the end of the run.
    ///
    /// Every few seconds, one or two faults begin, often on the leader and during a write. They are
    /// those of this type's methods, and a power failure of all hosts. After at most 12 seconds,
    /// the cluster is [healed](Self::heal) and the affected hosts restart. Each jump of a clock is
    /// at most ten seconds. A disk is only wiped while three or more voters are intact, so no
    /// acknowledged write may be lost.
    ///
    /// A replica that refuses to restart fails the test.
    pub fn inject_faults(&self) {
        self.has_random_faults.send_replace(true);
    }

    /// Ends all faults, and restarts the crashed hosts.
    #[doc(hidden)]
    pub fn end_faults(&self) {
        self.has_random_faults.send_replace(false);
        self.heal();
        self.restart_crashed(self.ids());
    }

    /// Injects faults whenever they are enabled.
    pub(super) async fn run_faults(&self) -> ! {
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
            self.inject_during_write(&was_up).await;
        }
        self.sleep_up_to(self.pick(&MAX_EPISODE_MILLIS)).await;
        self.heal();
        self.restart_crashed(was_up);
    }

    /// Most bugs need a fault while a request is in flight.
    async fn inject_during_write(&self, hosts: &[u64]) {
        // A commit is too short to be hit often by chance.
        if self.random(4) == 0
            && let Some(id) = next_writer(&self.hosts.shared.commits).await
            && hosts.contains(&id)
        {
            return self.crash(id);
        }
        next_writer(&self.hosts.shared.syncs).await;
        self.sleep_up_to(5).await;
        self.inject_one(hosts);
    }

    fn inject_one(&self, hosts: &[u64]) {
        let leader = self.current_leader().filter(|_| self.random(2) == 0);
        let id = leader.unwrap_or_else(|| self.pick(hosts));
        let other = self.pick(hosts);
        match self.random(16) {
            0..=2 => self.crash(id),
            3 => hosts.iter().for_each(|id| self.crash(*id)),
            4 | 5 => self.pause(id),
            6..=8 if other != id && self.random(2) == 0 => self.cut(other, id),
            6..=8 => self.isolate(id),
            9 if other != id => self.slow_down_link(id, other),
            9 | 10 => self.delay(id, Duration::from_millis(self.random(500))),
            11 | 12 => {
                let (work, max) = self.pick(&MAX_SLOWDOWNS);
                self.slow_down(id, work, Duration::from_millis(self.random(max)));
            }
            13 => {
                let seconds = 1 + self.random(MAX_JUMP_SECONDS) as i64;
                self.shift_clock(id, self.pick(&[-seconds, seconds]));
            }
            14 => self.fill_disk(id),
            _ if self.can_lose_a_disk() => self.wipe(id),
            _ => self.crash(id),
        }
    }

    fn slow_down_link(&self, from: u64, to: u64) {
        if self.random(2) == 0 {
            self.delay_link(from, to, Duration::from_millis(self.random(500)));
        } else {
            self.limit_bandwidth(from, to, self.pick(&BANDWIDTHS));
        }
    }

    fn can_lose_a_disk(&self) -> bool {
        self.ids().into_iter().all(|id| self.is_up(id))
            && self.hosts.groups().into_iter().all(|group| self.is_redundant(group))
    }

    /// Returns whether the replicas of a group agree that they are its members, and at least three
    /// voters have the state.
    fn is_redundant(&self, group: u64) -> bool {
        let statuses = self.ids().into_iter().filter_map(|id| self.hosts.status(id, group));
        let statuses: Vec<Status> = statuses.collect();
        let voters = || statuses.iter().filter(|status| status.is_voter);
        let is_settled = |status: &Status| {
            let mut members = status.membership.members.iter();
            members.all(|member| member.next_role == Some(member.role) && !member.is_rejoining)
                && status.membership.voters().count() == voters().count()
                && status.stopped.is_none()
                && status.membership.members.len() == statuses.len()
                && status.membership.version == statuses[0].membership.version
        };
        let full = voters().filter(|status| !status.is_witness());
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
        if !self.is_up(id) {
            return self.hosts.get(id).restart.is_some();
        }
        let groups = self.hosts.groups().into_iter();
        let mut reasons = groups.filter_map(|group| self.hosts.status(id, group)?.stopped);
        let has_failed = reasons.any(|reason| matches!(reason, StopReason::Failed(_)));
        has_failed && self.hosts.get(id).hardware.disk.has_failed_operation()
    }

    async fn sleep_up_to(&self, millis: u64) {
        sleep(Duration::from_millis(self.random(millis))).await;
    }

    fn pick<T: Clone>(&self, choices: &[T]) -> T {
        self.hosts.shared.lock().random.pick(choices)
    }
}

/// Waits briefly for a host to begin a write, and returns that host.
async fn next_writer(writers: &watch::Sender<u64>) -> Option<u64> {
    let mut writer = writers.subscribe();
    timeout(Duration::from_millis(500), writer.changed()).await.ok()?.ok()?;
    Some(*writer.borrow())
}
