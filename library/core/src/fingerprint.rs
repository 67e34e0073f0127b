//! State fingerprints for the model checker. This is not part of the algorithm.
//!
//! The model checker must recognize a state that it has already explored at another time. A
//! fingerprint is therefore the hash of a *normalized* copy of the replica, in which all times are
//! relative and all measurements are reset. Each directory's `fingerprint.rs` normalizes its types.

use core::hash::{Hash, Hasher};
use core::mem;
use core::time::Duration;

use crate::figure2::server::ServerState;
use crate::random::Random;
use crate::{ClusterTime, Instant, Outputs, Raft, extensions, thesis};

impl Raft {
    /// Hashes the replica's entire state except the random number generator and the measured
    /// delays. Timers are hashed relative to the current time. Replicas with equal fingerprints
    /// differ only in their timeouts. Take the pending outputs before calling this method.
    pub fn fingerprint(&self, hasher: &mut impl Hasher) {
        let mut copy = self.clone();
        let origin = Origin(mem::take(&mut copy.server.now));
        normalize(&mut copy, origin);
        thesis::fingerprint::normalize(&mut copy, origin);
        extensions::fingerprint::normalize(&mut copy, origin);
        copy.hash(hasher);
    }
}

fn normalize(raft: &mut Raft, origin: Origin) {
    let server = &mut raft.server;
    server.cluster_time = ClusterTime::ZERO;
    server.random = Random(0);
    server.out = Outputs::default();
    origin.shift(&mut server.election_timer.deadline);
    origin.shift(&mut server.heartbeat_timer.deadline);
    origin.shift([&mut server.last_contact]);
    origin.shift(&mut server.disk.busy_since);
    if let ServerState::Candidate(candidate) = &mut raft.state {
        candidate.request.sent_at = Instant::ZERO;
        candidate.request.timeout_estimate = Duration::ZERO;
    }
}

/// The current time, which becomes zero in the normalized replica.
#[derive(Clone, Copy)]
pub(crate) struct Origin(pub(crate) Instant);

impl Origin {
    /// Makes `times` relative, and keeps different times in the past distinct.
    pub(crate) fn shift<'a>(self, times: impl IntoIterator<Item = &'a mut Instant>) {
        for time in times {
            *time = Instant::from_nanos(time.as_nanos().wrapping_sub(self.0.as_nanos()));
        }
    }

    /// Makes `deadline` relative. All deadlines that have passed become equal.
    pub(crate) fn shift_deadline(self, deadline: &mut Instant) {
        *deadline = Instant::ZERO + (*deadline - self.0);
    }
}
