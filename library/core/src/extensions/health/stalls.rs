//! Detects a leader that is in contact with a quorum, but makes no progress.

use core::time::Duration;

use crate::extensions::health::could_take_over;
use crate::extensions::timeouts::{STALL_TIMEOUTS, TIMEOUT_MAX};
use crate::figure2::leader::{Peers, Progress, reached_by_quorum};
use crate::figure2::server::Server;
use crate::{Index, Instant, MemberId, StepDown};

/// The number of configured election timeouts after which a lagging disk counts as hung. The leader
/// then steps down even without a successor, because its unsynced entries accumulate in memory.
const HUNG_DISK_TIMEOUTS: u32 = 10;

/// Tracks the progress of the leader's commit index and of its disk.
#[derive(Clone, Debug, Hash)]
pub(crate) struct StallDetector {
    /// The time at which the commit index last advanced or the log was last fully committed.
    pub(in crate::extensions) committed_at: Instant,
    /// A committed index that the leader's own disk has not synced yet, and when it was recorded.
    pub(in crate::extensions) disk_lag: Option<(Index, Instant)>,
}

impl StallDetector {
    pub(crate) fn new(server: &Server) -> Self {
        Self { committed_at: server.now, disk_lag: None }
    }

    pub(crate) fn record_commit(&mut self, server: &Server) {
        self.committed_at = server.now;
    }

    /// Returns the reason for stepping down if the leader has stalled. `term_start` is the first
    /// index of its term.
    pub(crate) fn check(
        &mut self,
        server: &Server,
        peers: &Peers,
        term_start: Index,
    ) -> Option<StepDown> {
        let now = server.now;
        if server.commit_index == server.log.last_index() {
            self.committed_at = now;
        }
        let advanced_at = quorum_advanced_at(server, peers, term_start);
        let progress_at = self.committed_at.max(advanced_at);
        let progress_at = progress_at.min(successor_waits_since(server, peers));
        if self.is_disk_hung(server) {
            Some(StepDown::HungDisk)
        } else if now >= progress_at + STALL_TIMEOUTS * server.election_timeout() {
            Some(StepDown::NoProgress)
        } else {
            None
        }
    }

    /// Records the commit index if the leader's own disk has not synced up to that index yet. The
    /// record is cleared as soon as the disk reaches the recorded index, so that a disk that always
    /// lags slightly is not treated as hung.
    fn is_disk_hung(&mut self, server: &Server) -> bool {
        let now = server.now;
        let durable = server.log.durable_index();
        self.disk_lag.take_if(|(index, _)| *index <= durable);
        if server.commit_index > durable {
            self.disk_lag.get_or_insert((server.commit_index, now));
        }
        let limit = HUNG_DISK_TIMEOUTS * server.config.timing.election;
        self.disk_lag.is_some_and(|(_, since)| now >= since + limit)
    }
}

/// The number of terms that this replica has led in a row without a commit.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct FailedTerms(u64);

impl FailedTerms {
    /// Records a step-down, and returns how long this replica delays its next election so that
    /// the followers can elect a successor. The delay doubles with each term without a commit,
    /// because the round trips between the followers may be long.
    pub(crate) fn campaign_delay(&mut self, server: &Server, peers: &Peers) -> Duration {
        if !followers_form_quorum(server, peers) {
            return Duration::ZERO;
        }
        let committed_term = server.log.term_at(server.commit_index).unwrap_or_default();
        self.0 = (self.0 + 1).min(server.current_term - committed_term);
        let timeouts = peers.values().map(|peer| peer.link.timeout(server));
        let longest = timeouts.max().unwrap_or_default();
        longest.saturating_mul(1 << self.0.min(16)).min(TIMEOUT_MAX)
    }
}

/// Returns the time at which a quorum was last receiving data, or the current time if a quorum
/// already has the next entry to commit.
fn quorum_advanced_at(server: &Server, peers: &Peers, term_start: Index) -> Instant {
    let now = server.now;
    // An entry from an earlier term cannot be committed on its own.
    let next = term_start.max(server.commit_index + 1);
    // Count the leader toward the quorum, except when its disk lacks the next entry and the
    // followers form a quorum on their own. The exception exists because a different leader would
    // then be able to commit.
    let leader_counts = server.log.durable_index() >= next || !followers_form_quorum(server, peers);
    let own = if leader_counts { now } else { Instant::ZERO };
    reached_by_quorum(server, peers, own, |peer| {
        if peer.match_index >= next {
            now
        } else if leader_counts {
            peer.link.assumed_progress_at()
        } else {
            // A stalled disk may also have stopped the transfer, so assume no progress.
            peer.link.advanced_at().unwrap_or(Instant::ZERO)
        }
    })
}

/// Returns the time at which an ineligible leader started waiting for its disk to read the entries
/// that a successor needs. Returns the current time if the leader is not waiting.
fn successor_waits_since(server: &Server, peers: &Peers) -> Instant {
    let waits = |id: MemberId, peer: &Progress| {
        could_take_over(server, id, peer) && peer.is_fetching() && !server.is_eligible_to_lead()
    };
    let waiting = peers.iter().filter(|(id, peer)| waits(**id, peer));
    let since = waiting.map(|(_, peer)| peer.link.progress_at()).min();
    since.unwrap_or(server.now)
}

fn followers_form_quorum(server: &Server, peers: &Peers) -> bool {
    let is_in_contact = |peer: &Progress| peer.link.is_in_contact(server);
    let membership = server.membership();
    membership.has_quorum_of(|id| peers.get(&id).is_some_and(is_in_contact))
}
