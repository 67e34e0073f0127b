//! Deduplicates reports about faulty peers, which would otherwise repeat with every heartbeat.

use littleraft_core::RaftEvent;

/// The maximum number of reported faults. This limit can only be reached if messages are forged.
const REPORTED_MAX: usize = 64;

/// The faults that were reported.
#[derive(Default)]
pub(crate) struct PeerFaults {
    reported: Vec<RaftEvent>,
}

impl PeerFaults {
    /// Returns whether to report the event. An event is reported if it is about this replica, or if
    /// it has not been reported before.
    pub(crate) fn should_report(&mut self, event: &RaftEvent) -> bool {
        let is_about_another = matches!(event, RaftEvent::Ignored(..) | RaftEvent::LostEntries(..));
        !is_about_another || self.is_new(event)
    }

    fn is_new(&mut self, event: &RaftEvent) -> bool {
        let should_report = self.reported.len() < REPORTED_MAX && !self.reported.contains(event);
        if should_report {
            self.reported.push(event.clone());
        }
        should_report
    }
}

#[cfg(test)]
mod tests {
    use littleraft_core::{IgnoreReason, ReplicaId};

    use super::*;

    #[test]
    fn ignored_peer_is_reported_once_per_reason() {
        let mut peer_faults = PeerFaults::default();
        let mut should_report =
            |id, reason| peer_faults.should_report(&RaftEvent::Ignored(ReplicaId(id), reason));
        assert!(should_report(1, IgnoreReason::DistantTerm));
        assert!(!should_report(1, IgnoreReason::DistantTerm));
        assert!(should_report(1, IgnoreReason::RecipientMismatch));
        assert!(should_report(2, IgnoreReason::DistantTerm));
        let news = (0..1_000).filter(|id| should_report(*id, IgnoreReason::RecipientMismatch));
        assert!(news.count() < REPORTED_MAX, "reports should be limited");
    }
}
