//! Leader health: whether a replica could lead, and whether the leader makes progress.
//!
//! A replica with a full disk or a paused state machine is not eligible to lead, and a slow one is
//! not preferred. Followers report both in their replies. The caller decides whether this replica
//! is slow.

mod stalls;

pub(crate) use stalls::{FailedTerms, StallDetector};

use crate::figure2::leader::Progress;
use crate::figure2::server::Server;
use crate::message::AppendEntriesReply;
use crate::{MemberId, Rejection};

/// This replica's health, as the caller has reported it.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Health {
    is_disk_full: bool,
    is_apply_paused: bool,
    is_slow: bool,
}

impl Health {
    pub(crate) fn set_disk_full(&mut self, is_full: bool) {
        self.is_disk_full = is_full;
    }

    pub(crate) fn set_apply_paused(&mut self, is_paused: bool) {
        self.is_apply_paused = is_paused;
    }

    pub(crate) fn set_slow(&mut self, is_slow: bool) {
        self.is_slow = is_slow;
    }

    /// Returns the reason why this replica cannot accept proposals, if any.
    pub(crate) fn fault(&self) -> Option<Rejection> {
        if self.is_disk_full {
            Some(Rejection::DiskFull)
        } else if self.is_apply_paused {
            Some(Rejection::ApplyPaused)
        } else {
            None
        }
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.is_slow
    }
}

/// A follower's health, according to its latest reply.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct PeerHealth {
    is_eligible_to_lead: bool,
    is_slow: bool,
}

impl PeerHealth {
    pub(crate) fn record_reply(&mut self, reply: &AppendEntriesReply) {
        self.is_eligible_to_lead = reply.is_eligible_to_lead;
        self.is_slow = reply.is_slow;
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.is_slow
    }
}

/// Returns whether the follower `id` could become the next leader once it has caught up.
pub(crate) fn could_take_over(server: &Server, id: MemberId, peer: &Progress) -> bool {
    server.membership().may_lead(id)
        && peer.health.is_eligible_to_lead
        && peer.link.is_in_contact(server)
}
