//! Normalizes the state of this directory for [`Raft::fingerprint`].

use super::{Estimator, LateEntries, Link};
use crate::figure2::server::ServerState;
use crate::fingerprint::Origin;
use crate::{Instant, Raft};

pub(crate) fn normalize(raft: &mut Raft, origin: Origin) {
    let timeouts = &mut raft.server.timeouts;
    timeouts.estimator = Estimator::default();
    timeouts.first_leader_at = None;
    if let Some((_, until)) = &mut timeouts.crash {
        origin.shift_deadline(until);
    }
    origin.shift_deadline(&mut raft.timing.grace_until);
    if let ServerState::Leader(leader) = &mut raft.state {
        leader.late_entries = LateEntries::default();
        for peer in leader.peers.values_mut() {
            normalize_link(&mut peer.link, origin);
        }
    }
}

/// `progress_at` is reset, because it matters only with stalled disks and lost entries, which the
/// model checker does not cover.
fn normalize_link(link: &mut Link, origin: Origin) {
    *link = Link {
        last_contact: link.last_contact,
        confirmed_at: link.confirmed_at,
        advanced_at: link.advanced_at,
        // Keep only whether a transfer is in progress.
        transfer_until: Instant::from_nanos(u64::from(link.transfer_until > origin.0)),
        ..Link::default()
    };
    origin.shift([&mut link.last_contact, &mut link.confirmed_at]);
    origin.shift(&mut link.advanced_at);
}
