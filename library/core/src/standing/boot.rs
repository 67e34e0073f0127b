//! The numbers of a replica's starts.
//!
//! A peer listens only to the latest start that it has heard of, so that messages from before a restart don't count (rule 7). A start's
//! number is its time. So a copy of a data directory that is started later has a higher number, too.
//!
//! A number may still be too low: the clock went back, or a copy runs beside the original. Then the peer names the later start, and
//! the replica takes a number above it:
//!
//! ```text
//!   3 -> 1   AppendEntries ok, from its start 7
//!   1 -> 3   LaterIncarnation 9
//!   3 -> 1   AppendEntries ok, from its start 10
//! ```
//!
//! Nothing else changes in that replica. For its peers, it has restarted.

use crate::message::Body;
use crate::raft::Common;
use crate::{Identity, RaftEvent, ReplicaId};

/// A replica with a number that is too low takes one that is up to four seconds above the latest. Two copies that do so at once get
/// different ones.
const STEP_MAX: u64 = 1 << 32;

/// Whether the start `incarnation` is later than `other`. The numbers form a circle, so that none is the highest: not even a forged one can
/// silence a replica for ever.
pub(crate) fn is_later(incarnation: u64, other: u64) -> bool {
    incarnation != other && incarnation.wrapping_sub(other) < 1 << 63
}

impl Identity {
    /// Gives this start its number: `wall`, the time in nanoseconds since 1970. On a machine that doesn't know the time, it
    /// rises with each start of the data directory.
    pub fn number_start(&mut self, wall: u64) {
        // Each start has numbers of its own for its requests, also without a clock.
        self.incarnation = (self.incarnation << 32).max(wall);
    }
}

impl Common {
    /// Tells a replica whose message was ignored which start of it is the latest.
    pub(crate) fn tell_later_start(&mut self, id: ReplicaId) {
        if let Some(incarnation) = self.boot_of(id) {
            self.send(id, Body::LaterIncarnation(incarnation));
        }
    }

    /// A peer has heard of this start of this replica, and ignores earlier ones.
    pub(crate) fn handle_later_start(&mut self, incarnation: u64) {
        if is_later(incarnation, self.config.incarnation) {
            let step = 1 + self.random.below(STEP_MAX);
            self.config.incarnation = incarnation.wrapping_add(step);
            self.out.events.push(RaftEvent::StaleStart);
        }
    }
}
