//! Keeps a late driver from starting a needless election.

use std::collections::VecDeque;

use little_raft_core::{Now, Raft, State};

use crate::engine::Engine;
use crate::inputs::EngineInput;
use crate::raw::RawStateMachine;

/// Steps the engine with all inputs, then with the deadlines that are due. In this order: a process that was paused finds its
/// leader's heartbeats among the inputs, and must not start an election.
pub fn step_all<M: RawStateMachine>(
    engine: &mut Engine<M>,
    lateness: &mut Lateness,
    now: Now,
    inputs: VecDeque<EngineInput<M>>,
) {
    for input in inputs {
        engine.step(now, input);
    }
    if !lateness.is_excused(now, engine.raft()) {
        engine.wake(now);
    }
}

/// Whether the raft thread itself came too late, because the process was paused or the machine was busy.
///
/// The leader's heartbeats of that time may still lie in a socket, and not in the inbox. So a follower that comes late by more
/// than a heartbeat waits one heartbeat longer before it starts an election, once.
#[derive(Default)]
pub struct Lateness {
    /// No deadline is due before this time on the monotonic clock.
    pub excused_until: u64,
}

impl Lateness {
    /// Whether what is due at `now` must wait a little longer.
    fn is_excused(&mut self, now: Now, raft: &Raft) -> bool {
        let heartbeat = raft.config().timing.heartbeat.as_nanos() as u64;
        let is_late = raft.deadline() < now.monotonic.saturating_sub(heartbeat);
        if !is_late || raft.state() == State::Leader {
            self.excused_until = 0;
        } else if self.excused_until == 0 {
            self.excused_until = now.monotonic + heartbeat;
        }
        now.monotonic < self.excused_until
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
    fn due_deadlines_come_after_the_inputs_that_waited() {
        let (mut engine, mut lateness) = (engine(ELECTION), Lateness::default());
        let due = Now {
            monotonic: engine.deadline(),
            ..START
        };
        let inputs = [EngineInput::message(heartbeat().into())];
        step_all(&mut engine, &mut lateness, due, inputs.into());
        assert_eq!(engine.raft().leader(), Some(ReplicaId(2)));
        let mut sent = engine.take_outputs(due).messages.into_iter();
        let asks = sent.any(|message| matches!(message.body, Body::RequestVote(_)));
        assert!(!asks, "it asks for votes though it has a leader");
    }

    #[test]
    fn a_follower_that_comes_late_waits_one_heartbeat_longer_once() {
        let (mut engine, mut lateness) = (engine(ELECTION), Lateness::default());
        let heartbeat = engine.raft().config().timing.heartbeat;
        let deadline = Now {
            monotonic: engine.deadline(),
            ..START
        };
        let late = after(deadline, heartbeat + Duration::from_nanos(1));
        step_all(&mut engine, &mut lateness, late, VecDeque::new());
        assert_eq!(engine.raft().state(), State::Follower, "it is excused");
        let then = after(late, heartbeat);
        step_all(&mut engine, &mut lateness, then, VecDeque::new());
        assert_eq!(engine.raft().state(), State::PreCandidate, "but once only");
    }
}
