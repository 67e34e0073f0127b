//! Prevents needless elections after the driver thread was delayed.

use little_raft_core::{Now, Raft, State};

use crate::engine::Engine;
use crate::inputs::EngineInput;
use crate::raw::RawStateMachine;

/// Passes all inputs to the engine, and then fires the due timers. The order matters because, after
/// the process was paused, the inputs include heartbeats from the leader, which must be processed
/// before the election timer fires.
pub fn step_all<M: RawStateMachine>(
    engine: &mut Engine<M>,
    pause_detector: &mut PauseDetector,
    now: Now,
    inputs: impl IntoIterator<Item = EngineInput<M>>,
) {
    for input in inputs {
        engine.step(now, input);
    }
    if !pause_detector.must_defer(now, engine.raft()) {
        engine.wake(now);
    }
}

/// Detects that the Raft thread was delayed, for example because the process was paused or the host
/// was overloaded.
///
/// After such a delay, the leader's heartbeats may still be in a socket buffer. To allow time to
/// read them, a follower whose timer fires more than a heartbeat interval late postpones its
/// election once, by one heartbeat interval.
#[derive(Default)]
pub struct PauseDetector {
    /// The monotonic time until which timers are postponed.
    pub deferred_until: u64,
}

impl PauseDetector {
    /// Returns whether the timers that are due at `now` must be postponed.
    fn must_defer(&mut self, now: Now, raft: &Raft) -> bool {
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

    use little_raft_core::ReplicaId;
    use little_raft_core::message::Body;

    use super::*;
    use crate::tests::{START, engine, heartbeat};

    const ELECTION: Duration = Duration::from_secs(1);

    fn after(time: Now, duration: Duration) -> Now {
        let monotonic = time.monotonic + duration.as_nanos() as u64;
        Now { monotonic, ..time }
    }

    #[test]
    fn queued_inputs_are_processed_before_timers() {
        let (mut engine, mut pause_detector) = (engine(ELECTION), PauseDetector::default());
        let due = Now {
            monotonic: engine.deadline().unwrap(),
            ..START
        };
        let inputs = [EngineInput::message(heartbeat().into())];
        step_all(&mut engine, &mut pause_detector, due, inputs);
        assert_eq!(engine.raft().leader(), Some(ReplicaId(2)));
        let mut sent = engine.take_outputs(due).messages.into_iter();
        let asks = sent.any(|message| matches!(message.body, Body::RequestVote(_)));
        assert!(!asks, "a follower with a leader should not request votes");
    }

    #[test]
    fn delayed_follower_postpones_its_election_once() {
        let (mut engine, mut pause_detector) = (engine(ELECTION), PauseDetector::default());
        let heartbeat = engine.raft().config().timing.heartbeat;
        let deadline = Now {
            monotonic: engine.deadline().unwrap(),
            ..START
        };
        let late = after(deadline, heartbeat + Duration::from_nanos(1));
        step_all(&mut engine, &mut pause_detector, late, []);
        assert_eq!(
            engine.raft().state(),
            State::Follower,
            "the election should be postponed"
        );
        let then = after(late, heartbeat);
        step_all(&mut engine, &mut pause_detector, then, []);
        assert_eq!(
            engine.raft().state(),
            State::PreCandidate,
            "the election should be postponed only once"
        );
    }
}
