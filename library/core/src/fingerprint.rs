//! State fingerprints for the model checker. This is not part of the algorithm.
//!
//! The model checker must recognize a state that it has already explored at another time. A
//! fingerprint is therefore the hash of a *normalized* copy of the replica, in which all times are
//! relative and all measurements are reset. Each directory's `fingerprint.rs` normalizes its types.

use core::hash::{Hash, Hasher};
use core::mem;

use crate::figure2::server::ServerState;
use crate::random::Random;
use crate::{Outputs, Raft, extensions, thesis};

impl Raft {
    /// Hashes the replica's entire state except the random number generator and the measured
    /// delays. Timers are hashed relative to the current time. Replicas with equal fingerprints
    /// differ only in their timeouts. Take the pending outputs before calling this method.
    pub fn fingerprint(&self, hasher: &mut impl Hasher) {
        let mut copy = self.clone();
        let origin = Origin(mem::take(&mut copy.server.now).monotonic);
        normalize(&mut copy, origin);
        thesis::fingerprint::normalize(&mut copy, origin);
        extensions::fingerprint::normalize(&mut copy, origin);
        copy.hash(hasher);
    }
}

fn normalize(raft: &mut Raft, origin: Origin) {
    let server = &mut raft.server;
    server.random = Random(0);
    server.out = Outputs::default();
    origin.shift(&mut server.election_timer.0);
    origin.shift(&mut server.heartbeat_timer.0);
    origin.shift([&mut server.last_contact]);
    origin.shift(&mut server.disk.busy_since);
    if let ServerState::Candidate(candidate) = &mut raft.state {
        candidate.request.sent_at = 0;
        candidate.request.timeout_estimate = 0;
    }
}

/// The current time, which becomes zero in the normalized replica.
#[derive(Clone, Copy)]
pub(crate) struct Origin(pub(crate) u64);

impl Origin {
    /// Makes `times` relative, and keeps different times in the past distinct.
    pub(crate) fn shift<'a>(self, times: impl IntoIterator<Item = &'a mut u64>) {
        for time in times {
            *time = time.wrapping_sub(self.0);
        }
    }

    /// Makes `deadline` relative. All deadlines that have passed become equal.
    pub(crate) fn shift_deadline(self, deadline: &mut u64) {
        *deadline = deadline.saturating_sub(self.0);
    }
}
