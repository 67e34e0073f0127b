//! Prevents needless elections after the driver thread was delayed.

use littleraft_core::{Now, Raft, State};

/// Detects that the Raft thread was delayed, for example because the process was paused or the host
/// was overloaded.
///
/// After such a delay, the leader's heartbeats may still be in a socket buffer. To allow time to
/// read them, a follower whose timer fires more than a heartbeat interval late postpones its
/// election once, by one heartbeat interval.
#[derive(Default)]
pub(super) struct PauseDetector {
    /// The monotonic time until which timers are postponed.
    pub(super) deferred_until: u64,
}

impl PauseDetector {
    /// Returns whether the timers that are due at `now` must be postponed.
    pub(super) fn must_defer(&mut self, now: Now, raft: &Raft) -> bool {
        let heartbeat = raft.config().timing.heartbeat.as_nanos() as u64;
        let is_late = raft
            .deadline()
            .is_some_and(|deadline| deadline < now.monotonic.saturating_sub(heartbeat));
        if !is_late || raft.state() == State::Leader {
            self.deferred_until = 0;
        } else if self.deferred_until == 0 {
            self.deferred_until = now.monotonic + heartbeat;
        }
        now.monotonic < self.deferred_until
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use littleraft_core::message::Body;

    use super::*;
    use crate::EngineInput;
    use crate::tests::{START, engine, heartbeat};

    const ELECTION: Duration = Duration::from_secs(1);

    fn after(time: Now, duration: Duration) -> Now {
        let monotonic = time.monotonic + duration.as_nanos() as u64;
        Now { monotonic, ..time }
    }

    #[test]
    fn queued_inputs_are_processed_before_timers() {
        let mut engine = engine(ELECTION);
        let due = Now {
            monotonic: engine.deadline().unwrap(),
            ..START
        };
        let inputs = [EngineInput::message(heartbeat().into())];
        let mut sent = engine.step(due, inputs).messages.into_iter();
        assert_eq!(engine.raft().leader(), Some(heartbeat().from));
        let asks = sent.any(|message| matches!(message.body, Body::RequestVote(_)));
        assert!(!asks, "a follower with a leader should not request votes");
    }

    #[test]
    fn delayed_follower_postpones_its_election_once() {
        let mut engine = engine(ELECTION);
        let heartbeat = engine.raft().config().timing.heartbeat;
        let deadline = Now {
            monotonic: engine.deadline().unwrap(),
            ..START
        };
        let late = after(deadline, heartbeat + Duration::from_nanos(1));
        engine.step(late, []);
        assert_eq!(
            engine.raft().state(),
            State::Follower,
            "the election should be postponed"
        );
        let then = after(late, heartbeat);
        engine.step(then, []);
        assert_eq!(
            engine.raft().state(),
            State::PreCandidate,
            "the election should be postponed only once"
        );
    }
}
