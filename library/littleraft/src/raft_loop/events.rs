//! Derives the observer's events from the events and the state of the core.

use std::mem;
use std::time::Duration;

use littleraft_core::{Raft, RaftEvent, ReplicaId};

use crate::status::Event;
use crate::status::event::detail::Detail;

/// The maximum number of reported faults. This limit can only be reached if messages are forged.
const FAULTS_MAX: usize = 64;

/// What has already been reported.
pub(super) struct EventCollector {
    /// The faults of peers, which would otherwise repeat with every heartbeat.
    faults: Vec<RaftEvent>,
    stalled: Vec<ReplicaId>,
    members_version: u64,
    /// The lowest effective election timeout since an increase was last reported.
    lowest_timeout: Duration,
}

impl EventCollector {
    pub(super) fn new(members_version: u64) -> Self {
        Self {
            faults: Vec::new(),
            stalled: Vec::new(),
            members_version,
            lowest_timeout: Duration::ZERO,
        }
    }

    /// Adds the events of one step to `events`.
    pub(super) fn collect(
        &mut self,
        raft: &Raft,
        raft_events: Vec<RaftEvent>,
        events: &mut Vec<Event>,
    ) {
        events.extend(
            raft_events
                .into_iter()
                .filter(|event| self.should_report(event))
                .map(|event| Detail::Raft(event).into()),
        );

        let membership = raft.membership();
        if mem::replace(&mut self.members_version, membership.version) != membership.version {
            events.push(Event::Members(membership.into()));
        }

        let stalled = raft.followers().filter(|follower| follower.is_stalled);
        let previous =
            mem::replace(&mut self.stalled, stalled.map(|follower| follower.id.replica).collect());
        let new = self.stalled.iter().filter(|id| !previous.contains(id));
        events.extend(new.map(|id| Detail::FollowerStalled(*id).into()));

        // The backoff between elections does not count.
        let timeout = raft.election_timeout();
        self.lowest_timeout = self.lowest_timeout.clamp(raft.config().timing.election, timeout);
        if timeout >= 2 * self.lowest_timeout && raft.leader().is_some() {
            self.lowest_timeout = timeout;
            events.push(Detail::TimeoutDoubled(timeout).into());
        }
    }

    fn should_report(&mut self, event: &RaftEvent) -> bool {
        if matches!(event, RaftEvent::Ignored(..) | RaftEvent::LostEntries(..)) {
            if self.faults.len() >= FAULTS_MAX || self.faults.contains(event) {
                return false;
            }
            self.faults.push(event.clone());
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use littleraft_core::{IgnoreReason, ReplicaId};

    use super::*;

    #[test]
    fn ignored_peer_is_reported_once_per_reason() {
        let mut events = EventCollector::new(0);
        let mut should_report =
            |id, reason| events.should_report(&RaftEvent::Ignored(ReplicaId(id), reason));
        assert!(should_report(1, IgnoreReason::DistantTerm));
        assert!(!should_report(1, IgnoreReason::DistantTerm));
        assert!(should_report(1, IgnoreReason::RecipientMismatch));
        assert!(should_report(2, IgnoreReason::DistantTerm));
        let reported = (0..1_000).filter(|id| should_report(*id, IgnoreReason::RecipientMismatch));
        assert!(reported.count() < FAULTS_MAX, "reports should be limited");
    }
}
