//! Finds the version and the release that a new group may require.
//!
//! They are the lowest ones among the groups of its hosts, so that those hosts can be rolled back
//! until `finish_upgrade`.

use std::collections::BTreeSet;
use std::time::Duration;

use littleraft::error::StopReason;
use littleraft::internal::Binary;
use littleraft::status::Status;
use littleraft_core::Instant;

/// How long a result is reused, because a burst of creations would inspect all groups for each one.
pub(crate) const LIFETIME: Duration = Duration::from_millis(250);

pub(crate) struct Versions {
    /// The groups on the disk that the host has not tried to start yet.
    unopened: BTreeSet<u64>,
    lowest: Option<Binary>,
    expires_at: Instant,
}

impl Versions {
    pub(crate) fn new(present: &[u64]) -> Self {
        let unopened = present.iter().copied().collect();
        Self { unopened, lowest: None, expires_at: Instant::ZERO }
    }

    pub(crate) fn record_attempt(&mut self, group: u64) {
        self.unopened.remove(&group);
    }

    /// Returns the lowest requirement, or `None` until a starting host has opened a group.
    pub(crate) fn lowest(
        &mut self,
        now: Instant,
        statuses: impl FnOnce() -> Vec<Status>,
    ) -> Option<Binary> {
        if now >= self.expires_at {
            self.lowest = self.find_lowest(&statuses());
            self.expires_at = now + LIFETIME;
        }
        self.lowest
    }

    fn find_lowest(&self, statuses: &[Status]) -> Option<Binary> {
        let lowest_of = |counts: fn(&Status) -> bool| {
            let members = statuses.iter().filter(|status| is_member(status) && counts(status));
            members.map(|own| Binary::required_by(own.stored_membership())).reduce(Binary::min)
        };
        // A restored replica shows its version only once its cluster exists.
        let is_restored = |own: &Status| own.cluster_id.is_some() && own.repair.is_none();
        let is_starting =
            |own: &Status| own.stopped.is_none() && (own.joining.is_none() || is_restored(own));
        let is_empty = self.unopened.is_empty() && !statuses.iter().any(is_starting);
        // A new member passes through the old memberships while it catches up.
        lowest_of(|status| status.is_voter)
            .or_else(|| lowest_of(|_| true))
            .or(is_empty.then_some(Binary::NEWEST))
    }
}

fn is_member(status: &Status) -> bool {
    status.stored_membership().cluster != 0
        && !matches!(status.stopped, Some(StopReason::Removed | StopReason::Deleted))
}
