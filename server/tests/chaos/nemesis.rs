//! The fault scheduler. Each round injects one or more faults and clears them before the next
//! round.

use std::ops::RangeInclusive;
use std::time::Duration;

use fastrand::Rng;

use crate::cluster::{COUNT, Cluster};
use crate::faults::{DEGRADATIONS, Fault, OUTAGES};

const HOLD_MS: RangeInclusive<u64> = 300..=5_000;
const QUIET_MS: RangeInclusive<u64> = 200..=1_500;
/// The maximum duration of network faults during a maintenance task.
const DEGRADED_TIME_MAX: Duration = Duration::from_secs(10);
/// The number of rounds between checks that every server is available.
const ROUNDS_PER_CHECK: u64 = 5;

/// Maintenance tasks, which often run while the network is degraded.
#[derive(Clone, Copy)]
enum Task {
    MoveLeader,
    /// Stops or kills and then restarts each server in turn.
    RollingRestart,
    /// Replaces one server with a new one.
    Replace,
}

pub struct Nemesis {
    pub cluster: Cluster,
    rng: Rng,
    rounds: u64,
    tasks: u64,
}

impl Nemesis {
    pub fn new(cluster: Cluster, rng: Rng) -> Self {
        Self { cluster, rng, rounds: 0, tasks: 0 }
    }

    /// Injects faults until `time` has passed. Fails if a server exits unexpectedly, or if an
    /// operation times out after all faults were cleared.
    pub async fn inject_faults(&mut self, time: Duration) -> Result<(), String> {
        while self.cluster.journal.elapsed() < time {
            self.rounds += 1;
            if self.rounds.is_multiple_of(3) {
                self.task().await?;
            } else {
                self.faults().await?;
            }
            self.wait(QUIET_MS).await;
            self.cluster.check_alive()?;
            if self.rounds.is_multiple_of(ROUNDS_PER_CHECK) {
                self.cluster.wait_until_all_serve().await?;
                self.record("all servers are available");
            }
        }
        Ok(())
    }

    /// Clears all faults and waits until every server is available.
    pub async fn recover_all(&mut self) -> Result<(), String> {
        self.record("fault injection finished");
        self.cluster.heal()?;
        self.cluster.wait_until_all_serve().await
    }

    async fn faults(&mut self) -> Result<(), String> {
        let outage = *self.rng.choice(OUTAGES).unwrap();
        self.inject(outage).await;
        if self.rng.f64() < 0.4 {
            let other = if self.rng.bool() {
                *self.rng.choice(OUTAGES).unwrap()
            } else {
                *self.rng.choice(DEGRADATIONS).unwrap()
            };
            self.wait(0..=1_000).await;
            self.inject(other).await;
        }
        self.wait(HOLD_MS).await;
        self.record("mended");
        self.cluster.heal()
    }

    async fn inject(&mut self, fault: Fault) {
        let description = fault.inject(&mut self.cluster, &mut self.rng).await;
        self.record(&description);
    }

    async fn task(&mut self) -> Result<(), String> {
        let is_degraded = self.rng.f64() < 0.6;
        if is_degraded {
            let fault = *self.rng.choice(DEGRADATIONS).unwrap();
            self.inject(fault).await;
        }
        let healing = self.cluster.heal_network_after(DEGRADED_TIME_MAX);
        // Rotate through the tasks, so that even a short run covers all of them.
        self.tasks += 1;
        let task = [Task::Replace, Task::RollingRestart, Task::MoveLeader];
        match task[(self.tasks % 3) as usize] {
            Task::MoveLeader => self.move_leader().await,
            Task::RollingRestart => self.rolling_restart().await?,
            Task::Replace => self.replace().await?,
        }
        healing.abort();
        self.cluster.heal()
    }

    /// Tries to transfer leadership. The result is ignored, since a lossy network may prevent the
    /// transfer.
    async fn move_leader(&mut self) {
        for _ in 0..self.rng.u64(1..=4) {
            let to = self.rng.usize(..COUNT);
            let Some(leader) = self.cluster.leader().await else {
                continue;
            };
            let id = self.cluster.members[to].id;
            let moved = self.cluster.client(leader).move_leader(id).await;
            let from = self.cluster.name(leader);
            let to = self.cluster.name(to);
            self.record(&match moved {
                Ok(()) => format!("{from} transferred leadership to {to}"),
                Err(status) => {
                    format!("{from} failed to transfer leadership to {to}: {}", status.message())
                }
            });
        }
    }

    async fn rolling_restart(&mut self) -> Result<(), String> {
        let is_graceful = self.rng.bool();
        for slot in 0..COUNT {
            if is_graceful {
                self.cluster.members[slot].stop().await?
            } else {
                self.cluster.members[slot].kill()
            }
            let action = if is_graceful { "stopped" } else { "killed" };
            self.wait(0..=300).await;
            self.cluster.members[slot].start();
            self.record(&format!("{} {action} and restarted", self.cluster.name(slot)));
            self.wait(0..=600).await;
        }
        Ok(())
    }

    async fn replace(&mut self) -> Result<(), String> {
        let slot = self.rng.usize(..COUNT);
        let old = self.cluster.name(slot).to_owned();
        if self.rng.bool() {
            self.cluster.members[slot].kill();
            self.record(&format!("{old} killed"));
        }
        let mut others = (0..COUNT).filter(|other| *other != slot);
        let has_witness = others.any(|other| self.cluster.members[other].is_witness);
        let by_witness = self.rng.bool() && !has_witness;
        let suffix = if by_witness { " by a witness" } else { "" };
        self.record(&format!("{old} is being replaced{suffix}"));
        self.cluster.replace(slot, by_witness).await?;
        self.record(&format!("{} is joining", self.cluster.name(slot)));
        self.cluster.wait_until_voter(slot).await?;
        self.record(&format!("{} is a voter", self.cluster.name(slot)));
        Ok(())
    }

    async fn wait(&mut self, millis: RangeInclusive<u64>) {
        let time = self.rng.u64(millis);
        tokio::time::sleep(Duration::from_millis(time)).await;
    }

    fn record(&self, line: &str) {
        self.cluster.journal.record(line);
    }
}
