//! Normalizes the state of the extensions for [`Raft::fingerprint`].

use super::health::FailedTerms;
use super::timeouts;
use crate::Raft;
use crate::figure2::server::ServerState;
use crate::fingerprint::Origin;

pub(crate) fn normalize(raft: &mut Raft, origin: Origin) {
    timeouts::fingerprint::normalize(raft, origin);
    origin.shift_deadline(&mut raft.promise.until);
    raft.failed_terms = FailedTerms::default();
    let ServerState::Leader(leader) = &mut raft.state else {
        return;
    };
    origin.shift([&mut leader.stalls.committed_at]);
    origin.shift(leader.stalls.disk_lag.as_mut().map(|(_, since)| since));
    origin.shift_deadline(&mut leader.priorities.no_transfer_before);
    for peer in leader.peers.values_mut() {
        origin.shift_deadline(&mut peer.lease.until);
    }
}
