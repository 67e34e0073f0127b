//! Passes an idle replica the events that give it a cluster.

use std::time::Duration;

use littleraft_engine::ApplyWork;
use littleraft_engine::raw::RawStateMachine;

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
    /// There is work in the apply queue, which no worker serves yet.
    Work,
}

/// The invitations since they were last taken.
#[derive(Default)]
pub(crate) struct Invitations {
    pub(crate) is_initialized: bool,
    /// The addresses from which the replica was pinged.
    pub(crate) sources: Vec<String>,
}

impl<M: RawStateMachine> Runtime<M> {
    /// Rejects all requests except stale reads, until an engine starts.
    pub(crate) fn become_idle(&self) {
        self.status.set_idle();
        self.reject_queued();
        self.apply.open();
    }

    pub(crate) fn invite(&self, invitation: Invitation) {
        match invitation {
            Invitation::Initialize => self.invitations.push(invitation),
            Invitation::Ping(_) => drop(self.invitations.offer(invitation, 0)),
            Invitation::Work if self.invitations.is_empty() => self.invitations.push(invitation),
            Invitation::Work => {}
        }
    }

    /// Waits for invitations. Returns none if the replica is stopping.
    pub(crate) fn invitations(&self, timeout: Duration) -> Invitations {
        let mut found = Invitations::default();
        for invitation in self.invitations.take(timeout).unwrap_or_default() {
            match invitation {
                Invitation::Initialize => found.is_initialized = true,
                Invitation::Ping(source) => found.sources.push(source),
                Invitation::Work => {}
            }
        }
        found
    }

    /// Runs the queued reads on the state machine of an idle replica, and fails other work.
    pub(crate) fn serve_stale_reads(&self, machine: &M) {
        for work in self.apply.drain() {
            self.guard(|| match work {
                ApplyWork::Read(task) => task.run(machine, 0),
                work => self.status.unavailable().discard(work),
            });
        }
    }
}
