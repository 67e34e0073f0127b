//! Deduplicates reports about faulty peers, which would otherwise repeat with every heartbeat.

use little_raft_core::RaftEvent;

/// The maximum number of reported faults. It is only reached with forged messages.
const REPORTED_MAX: usize = 64;

/// The faults that were reported.
#[derive(Default)]
pub(crate) struct PeerFaults {
    reported: Vec<RaftEvent>,
}

impl PeerFaults {
    /// Returns whether to report the event: either it is about this replica, or it has not been
    /// reported before.
    pub(crate) fn is_news(&mut self, event: &RaftEvent) -> bool {
        let is_about_another = matches!(event, RaftEvent::Ignored(..) | RaftEvent::LostEntries(..));
        !is_about_another || self.is_new(event)
    }

    fn is_new(&mut self, event: &RaftEvent) -> bool {
        let is_news = self.reported.len() < REPORTED_MAX && !self.reported.contains(event);
        if is_news {
            self.reported.push(event.clone());
        }
        is_news
    }
}

#[cfg(test)]
mod tests {
    use little_raft_core::{IgnoreReason, ReplicaId};

    use super::*;

    #[test]
    fn an_ignored_peer_is_reported_once_for_each_reason() {
        let mut peer_faults = PeerFaults::default();
        let mut is_news =
            |id, reason| peer_faults.is_news(&RaftEvent::Ignored(ReplicaId(id), reason));
        assert!(is_news(1, IgnoreReason::SenderDirectoryId));
        assert!(!is_news(1, IgnoreReason::SenderDirectoryId));
        assert!(is_news(1, IgnoreReason::OtherRecipient));
        assert!(is_news(2, IgnoreReason::SenderDirectoryId));
        let news = (0..1_000).filter(|id| is_news(*id, IgnoreReason::FormerBoot));
        assert!(news.count() < REPORTED_MAX, "reports should be limited");
    }
}
