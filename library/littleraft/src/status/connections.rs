//! Tracks failed connections, and limits the rate at which they are reported.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use littleraft_core::{Instant, Member, ReplicaId};

/// The minimum interval between two reported failures of one peer.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Connections(BTreeMap<ReplicaId, Peer>);

#[derive(Default)]
struct Peer {
    error: Option<Arc<str>>,
    reported_at: Option<Instant>,
    /// Whether the last report was a failure.
    is_reported: bool,
}

impl Connections {
    /// Records a failure, and returns whether to report it.
    pub(super) fn record_failure(&mut self, now: Instant, id: ReplicaId, error: Arc<str>) -> bool {
        let peer = self.0.entry(id).or_default();
        peer.error = Some(error);
        let is_due = peer.reported_at.is_none_or(|at| now >= at + REPORT_INTERVAL);
        if is_due {
            peer.reported_at = Some(now);
            peer.is_reported = true;
        }
        is_due
    }

    /// Records a new connection, and returns whether to report it.
    pub(super) fn record_connection(&mut self, id: ReplicaId) -> bool {
        let Some(peer) = self.0.get_mut(&id) else {
            return false;
        };
        peer.error = None;
        std::mem::take(&mut peer.is_reported)
    }

    pub(super) fn errors(&self, members: &[Member]) -> BTreeMap<ReplicaId, Arc<str>> {
        let error = |member: &Member| Some((member.id, self.0.get(&member.id)?.error.clone()?));
        members.iter().filter_map(error).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flapping_peer_is_reported_once_per_interval() {
        let mut connections = Connections::default();
        let start = Instant::ZERO;
        let id = ReplicaId(2);
        let members = [Member::voter(2, "b")];
        for (seconds, is_reported) in [(0, true), (1, false), (59, false), (60, true)] {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(connections.record_failure(now, id, "reset".into()), is_reported);
            assert_eq!(&*connections.errors(&members)[&id], "reset");
            assert_eq!(connections.record_connection(id), is_reported);
            assert!(connections.errors(&members).is_empty());
        }
    }
}
