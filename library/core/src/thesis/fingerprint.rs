//! Normalizes the state of the features of the thesis for [`Raft::fingerprint`].

use crate::figure2::server::ServerState;
use crate::fingerprint::Origin;
use crate::{Instant, Raft};

pub(crate) fn normalize(raft: &mut Raft, origin: Origin) {
    raft.server.reads.began_at = Instant::ZERO;
    let ServerState::Leader(leader) = &mut raft.state else {
        return;
    };
    let attempt = leader.transfer.active.as_mut();
    origin.shift(attempt.map(|attempt| &mut attempt.until));
    let probes = leader.probes.0.values_mut();
    origin.shift(probes.map(|probe| &mut probe.progress_at));
    for peer in leader.peers.values_mut() {
        origin.shift_deadline(&mut peer.catch_up.deadline);
        peer.commit_notice.timer.stop();
    }
}
