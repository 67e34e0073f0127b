//! Measures how long the cluster was without a working leader.

use std::mem;
use std::time::Duration;

use littleraft_core::{ClusterTime, Raft, State};

pub(crate) struct OutageDetector {
    /// The last time at which the cluster is known to have had a working leader.
    served_at: Option<ClusterTime>,
    /// Whether a candidate has requested a vote since this replica last had a leader.
    has_seen_election: bool,
    /// The start of the current outage.
    began_at: Option<ClusterTime>,
}

impl OutageDetector {
    /// `newest_entry` is the time of the newest stored entry.
    pub(super) fn new(newest_entry: Option<ClusterTime>) -> Self {
        Self { served_at: newest_entry, has_seen_election: false, began_at: None }
    }

    pub(super) fn record_election(&mut self) {
        self.has_seen_election = true;
    }

    pub(super) fn record_leader(&mut self, now: ClusterTime) {
        self.served_at = Some(now);
    }

    /// Returns the length of an outage that has just ended. Call it in each step.
    pub(crate) fn update(&mut self, raft: &Raft, now: ClusterTime) -> Option<Duration> {
        let is_leader = raft.state() == State::Leader;
        if raft.leader().is_none() || (is_leader && !raft.is_eligible_to_lead()) {
            self.began_at.get_or_insert(self.served_at.unwrap_or(now));
            return None;
        }
        if is_leader {
            self.record_leader(now);
        }
        let has_seen_election = mem::take(&mut self.has_seen_election);
        let began_at = self.began_at.take()?;
        // A follower that has seen no election was merely absent.
        (has_seen_election || is_leader).then(|| now - began_at)
    }
}
