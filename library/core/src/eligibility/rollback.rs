//! Handles two leaders in one term, which proves that a data directory was rolled back.
//!
//! ```text
//!   1     restored from a copy in which it was the only member, and elects itself in term 2
//!   2, 3  joined after that copy was made, and elect replica 2 in term 2
//! ```
//!
//! The leader with the older membership runs on the outdated copy. It keeps its data, because
//! clients may have written to it, but never runs again.

use core::cmp::Ordering;

use super::MemberStatus;
use crate::progress::Progress;
use crate::raft::Raft;
use crate::{IgnoreReason, Message, RaftEvent, State, StepDown};

impl Raft {
    /// Returns whether this replica and the sender both lead the same term of the same instance.
    pub(crate) fn is_from_rival(&self, message: &Message) -> bool {
        self.state() == State::Leader
            && message.body.is_from_leader()
            && message.term == self.common.term
            && self.common.shares_instance(message)
    }

    pub(crate) fn handle_rival(&mut self, message: &Message) {
        let (common, rival) = (&mut self.common, message.from);
        match common.log.membership().version.cmp(&message.bound_in) {
            Ordering::Less => self.halt(MemberStatus::RolledBack),
            // A sender that is not bound to its directory reports no version.
            Ordering::Greater if message.bound_in > 0 => {
                common
                    .out
                    .events
                    .push(RaftEvent::Ignored(rival, IgnoreReason::RolledBack));
                // The rival may no longer be a member, and would then receive no evidence.
                Progress::default().send_heartbeat(common, rival);
            }
            _ => {
                common
                    .out
                    .events
                    .push(RaftEvent::SteppedDown(StepDown::RivalLeader(rival)));
                // The higher term deposes the rival too.
                self.become_follower(self.common.term + 1, None);
            }
        }
    }
}
