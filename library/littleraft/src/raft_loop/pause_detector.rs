//! Prevents needless elections after the Raft thread was delayed.

use littleraft_core::{Instant, Now, Raft, State};

/// Detects that the Raft thread was delayed, for example because the process was paused or the host
/// was overloaded.
///
/// After such a delay, the leader's heartbeats may still be in a socket buffer. To allow time to
/// read them, a follower whose timer fires more than a heartbeat interval late postpones its
/// election once, by one heartbeat interval.
#[derive(Default)]
pub(super) struct PauseDetector {
    /// The time until which timers are postponed.
    pub(super) deferred_until: Option<Instant>,
}

impl PauseDetector {
    /// Returns whether the timers that are due at `now` must be postponed.
    pub(super) fn must_defer(&mut self, now: Now, raft: &Raft) -> bool {
        let heartbeat = raft.config().timing.heartbeat;
        let is_late = raft.deadline().is_some_and(|deadline| deadline < now.monotonic - heartbeat);
        if !is_late || raft.state() == State::Leader {
            self.deferred_until = None;
        } else if self.deferred_until.is_none() {
            self.deferred_until = Some(now.monotonic + heartbeat);
        }
        self.deferred_until.is_some_and(|until| now.monotonic < until)
    }
}

#[cfg(test)]
mod tests {
    use littleraft_core::message::Body;

    use super::*;
    use crate::tests::fixture::{Node, SECOND, TICK, heartbeat};

    #[test]
    fn queued_inputs_are_processed_before_timers() {
        let mut node = <Node>::scripted(SECOND);
        node.replica.inbox().deliver(heartbeat().into());
        node.advance(node.time_to_deadline());
        assert_eq!(node.status().leader, Some(heartbeat().from.replica));
        assert!(!node.take_sent().iter().any(|body| matches!(body, Body::RequestVote(_))));
    }

    #[test]
    fn delayed_follower_postpones_its_election_once() {
        let mut node = <Node>::scripted(SECOND);
        let heartbeat = node.status().timing.heartbeat;
        node.advance(node.time_to_deadline() + heartbeat + TICK);
        assert_eq!(node.status().state, State::Follower);
        node.advance(heartbeat);
        assert_eq!(node.status().state, State::PreCandidate);
    }
}
