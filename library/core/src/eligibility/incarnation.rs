//! Incarnation numbers, which identify each run of a replica.
//!
//! Peers accept only the highest incarnation number that they have seen, so that messages from
//! before a restart are ignored. The number is the wall-clock time at startup, so a copy of a data
//! directory that is started later also has a higher number.
//!
//! The number can be too low if the clock went backward, or if a copy is running alongside the
//! original. The peer then reports the higher number, and the replica moves above it, which its
//! peers treat as a restart:
//!
//! ```text
//!   3 -> 1   AppendEntriesReply from incarnation 7
//!   1 -> 3   LaterIncarnation 9
//!   3 -> 1   AppendEntriesReply from incarnation 10
//! ```

use crate::message::Body;
use crate::raft::Common;
use crate::{Identity, RaftEvent, ReplicaId};

/// The maximum increase above a reported incarnation number, about four seconds. The increase is
/// random, so that two copies get different numbers.
const STEP_MAX: u64 = 1 << 32;

/// Returns whether `incarnation` is later than `other`. The comparison wraps around, so that a
/// forged number cannot silence a replica permanently.
pub(crate) fn is_later(incarnation: u64, other: u64) -> bool {
    incarnation != other && incarnation.wrapping_sub(other) < 1 << 63
}

impl Identity {
    /// Derives the incarnation number from `wall`, the time in nanoseconds since the Unix epoch. On
    /// a host without a clock, the number still increases with each restart.
    #[doc(hidden)]
    pub fn next_incarnation(&mut self, wall: u64) {
        // The shift gives each run its own range of request numbers, even without a clock.
        self.incarnation = (self.incarnation << 32).max(wall);
    }
}

impl Common {
    /// Sends a peer the highest incarnation number that was seen from it.
    pub(crate) fn report_later_incarnation(&mut self, id: ReplicaId) {
        if let Some(incarnation) = self.incarnation_of(id) {
            self.send(id, Body::LaterIncarnation(incarnation));
        }
    }

    /// Moves above an incarnation number that a peer has seen from this replica.
    pub(crate) fn handle_later_incarnation(&mut self, incarnation: u64) {
        if is_later(incarnation, self.config.incarnation) {
            let step = 1 + self.random.below(STEP_MAX);
            self.config.incarnation = incarnation.wrapping_add(step);
            self.out.events.push(RaftEvent::StaleIncarnation);
        }
    }
}
