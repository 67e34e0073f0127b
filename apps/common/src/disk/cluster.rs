//! Shares the disk status of the replicas within the cluster, using leader queries.
//!
//! If only a minority of the replicas has free space, new data would use up the reserved space that
//! the full replicas need to commit deletions. The leader therefore collects reports of full disks.
//! If the reports show that no majority has free space, the leader replies that all replicas must
//! reject new data. An idle cluster with enough space sends no queries.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use littleraft::Replica;
use littleraft::membership::{ReplicaId, Role};
use littleraft::raw::{LeaderQuery, RawStateMachine};
use littleraft::status::{Follower, Status};
use tokio::time::{sleep, timeout};

use super::{DiskSpace, INTERVAL};

/// The time after which a report of a full disk expires. A new leader also waits this long, so that
/// it receives the reports of all replicas.
const REPORT_TTL: Duration = Duration::from_secs(1);
/// The payload that a replica sends as its query when its disk is full. The leader replies with the
/// same payload if no majority of the replicas has free space.
const FULL: &[u8] = b"full";

/// The time at which each replica last reported a full disk.
pub(super) type Reports = HashMap<ReplicaId, Instant>;

impl DiskSpace {
    /// Handles another replica's query. Call this from [`RawStateMachine::handle_query`].
    pub fn handle_query(&self, query: &LeaderQuery) -> Bytes {
        if query.query == FULL {
            self.0
                .reports
                .lock()
                .insert(query.from.replica, Instant::now());
        } else {
            self.0.reports.lock().remove(&query.from.replica);
        }
        encode(self.0.is_cluster_full.load(Relaxed))
    }

    /// Runs until the replica stops.
    pub(super) async fn coordinate<M: RawStateMachine>(self, replica: Replica<M>) {
        let mut leader_since = None;
        while replica.status().stopped.is_none() {
            let status = replica.status();
            if status.leader == Some(status.id) {
                let since = leader_since.get_or_insert_with(Instant::now);
                if let Some(successor) = self.assess(&status, since.elapsed() >= REPORT_TTL) {
                    // A failed leadership transfer is retried after the disk reports have been
                    // collected again.
                    let _ = replica.transfer_leadership(Some(successor)).await;
                    leader_since = None;
                }
            } else {
                leader_since = None;
                self.query_leader(&replica).await;
            }
            sleep(INTERVAL).await;
        }
    }

    /// Determines whether the cluster is out of disk space. If the leader's disk is full but a
    /// majority of the voters still has space, returns the follower to which leadership should be
    /// transferred.
    fn assess(&self, status: &Status, has_all_reports: bool) -> Option<ReplicaId> {
        let mut reports = self.0.reports.lock();
        reports.retain(|_, at| at.elapsed() < REPORT_TTL);
        let voters: Vec<_> = status
            .members
            .iter()
            .filter(|member| member.role == Some(Role::Voter))
            .map(|member| member.id)
            .collect();
        let has_space = |follower: &&Follower| {
            voters.contains(&follower.id) && !reports.contains_key(&follower.id)
        };
        let followers = status.followers.iter().filter(has_space);

        let is_leader_full = self.is_replica_full();
        let with_space = followers.clone().count() + usize::from(!is_leader_full);
        let is_full = (is_leader_full || !reports.is_empty()) && 2 * with_space <= voters.len();
        if is_full || has_all_reports {
            self.0.is_cluster_full.store(is_full, Relaxed);
        }
        let successor = followers.max_by_key(|follower| follower.durable)?;
        (is_leader_full && !is_full && has_all_reports).then_some(successor.id)
    }

    async fn query_leader<M: RawStateMachine>(&self, replica: &Replica<M>) {
        if !self.0.has_write_attempt.swap(false, Relaxed) && !self.is_full() {
            return;
        }
        let reply = replica.query_leader(encode(self.is_replica_full()));
        // If no leader replies, the previous reply stays in effect.
        if let Ok(Ok(reply)) = timeout(REPORT_TTL, reply).await {
            self.0.is_cluster_full.store(reply == FULL, Relaxed);
        }
    }
}

fn encode(is_full: bool) -> Bytes {
    Bytes::from_static(if is_full { FULL } else { b"" })
}
