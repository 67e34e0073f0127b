//! Releases the jobs that were reserved through a replica that is gone. Its clients can neither
//! finish nor release them, and their time to run may be long.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use littleraft::Replica;
use littleraft::status::Status;
use tokio::time::sleep;

use crate::job::Client;
use crate::machine::{Command, Machine};

/// How long a member may be unreachable before its jobs are released.
const ABSENCE_TIMEOUT: Duration = Duration::from_secs(30);
const INTERVAL: Duration = Duration::from_secs(1);

/// The time since which this leader has not reached each replica that holds jobs.
#[derive(Default)]
struct Absences(BTreeMap<u64, Instant>);

impl Absences {
    /// Returns the `holders` that were removed or have been unreachable for too long.
    fn update(
        &mut self,
        holders: BTreeSet<u64>,
        is_member: impl Fn(u64) -> bool,
        is_reachable: impl Fn(u64) -> bool,
        now: Instant,
    ) -> Vec<u64> {
        let absent = holders.into_iter().filter(|id| !is_reachable(*id));
        self.0 = absent
            .map(|id| (id, *self.0.get(&id).unwrap_or(&now)))
            .collect();
        let abandoned = (self.0.iter())
            .filter(|(id, since)| !is_member(**id) || now - **since >= ABSENCE_TIMEOUT);
        abandoned.map(|(id, _)| *id).collect()
    }
}

/// Releases abandoned jobs whenever this replica is the leader. Runs until the replica stops.
pub async fn release(replica: Replica<Machine>) {
    let mut absences = Absences::default();
    while replica.status().stopped.is_none() {
        sleep(INTERVAL).await;
        let holders = replica.read_stale(|machine| machine.jobs.holders()).await;
        let Status {
            id: own_id,
            leader,
            term,
            members,
            followers,
            ..
        } = replica.status();
        let holders = holders.ok().filter(|_| leader == Some(own_id));
        let is_member = |id| members.iter().any(|member| member.id.0 == id);
        let is_reachable = |id| id == own_id.0 || followers.iter().any(|peer| peer.id.0 == id);
        let holders = holders.map(|read| read.value).unwrap_or_default();
        for holder in absences.update(holders, is_member, is_reachable, Instant::now()) {
            let first = Client {
                replica: holder,
                connection: u64::MAX,
            };
            let options = apps_common::propose_options().in_term(term);
            match replica
                .propose_with(Command::Start { first }, options)
                .await
            {
                Ok(_) => apps_common::log!("released the jobs that replica {holder} had reserved"),
                Err(error) => {
                    apps_common::log!("cannot release the jobs of replica {holder} yet: {error}")
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_absence_releases_the_jobs_of_a_member() {
        let mut absences = Absences::default();
        let start = Instant::now();
        let mut abandoned = |seconds, is_reachable| {
            let now = start + Duration::from_secs(seconds);
            absences.update([3].into(), |_| true, |_| is_reachable, now)
        };
        for (seconds, is_reachable) in [
            (0, false),
            (29, false),
            (30, true),
            (31, false),
            (60, false),
        ] {
            assert!(abandoned(seconds, is_reachable).is_empty(), "{seconds}");
        }
        assert_eq!(abandoned(61, false), [3]);
    }
}
