//! Remembers what is wrong with other replicas. Each thing is told once, because it comes back with every heartbeat.

use little_raft_core::RaftEvent;

/// How many are told at most. An honest group has fewer.
const TOLD_MAX: usize = 64;

/// The events that were told.
#[derive(Default)]
pub(in crate::engine) struct PeerFaults {
    told: Vec<RaftEvent>,
}

impl PeerFaults {
    /// Whether the event is to be told: it is about the replica itself, or was not told before.
    pub(in crate::engine) fn is_news(&mut self, event: &RaftEvent) -> bool {
        let is_about_another = matches!(event, RaftEvent::Ignored(..) | RaftEvent::LostEntries(..));
        !is_about_another || self.is_new(event)
    }

    fn is_new(&mut self, event: &RaftEvent) -> bool {
        let is_news = self.told.len() < TOLD_MAX && !self.told.contains(event);
        if is_news {
            self.told.push(event.clone());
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
        assert!(news.count() < TOLD_MAX, "there is an end to it");
    }
}
