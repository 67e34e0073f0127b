//! Passes an idle replica the events that give it a cluster.

use std::collections::VecDeque;
use std::time::Duration;

use little_raft_engine::raw::RawStateMachine;

use super::Runtime;
use super::queue::Limits;

/// Further invitations are dropped, which is harmless because pings are repeated.
pub(super) const INVITATIONS: Limits = Limits {
    max_count: 16,
    max_bytes: usize::MAX,
};

/// An event that may give an idle replica a cluster.
pub(crate) enum Invitation {
    /// The user has initialized it.
    Initialize,
    /// A replica at this address lists it as a member.
    Ping(String),
}

impl<M: RawStateMachine> Runtime<M> {
    /// Rejects all requests until an engine starts.
    pub(crate) fn become_idle(&self) {
        self.status.set_idle();
        self.reject_queued();
    }

    pub(crate) fn invite(&self, invitation: Invitation) {
        match invitation {
            Invitation::Initialize => self.invitations.push(invitation),
            Invitation::Ping(_) => drop(self.invitations.offer(invitation, 0)),
        }
    }

    /// Waits for invitations. Returns none if the replica is stopping.
    pub(crate) fn invitations(&self) -> VecDeque<Invitation> {
        self.invitations.take(Duration::MAX).unwrap_or_default()
    }
}
