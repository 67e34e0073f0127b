//! When the leader has the replicas wake their state machines.

use bytes::Bytes;
use little_raft_core::{EntryKind, Now};

use super::Engine;
use crate::state_machine::StateMachine;

/// Time after which a wake is proposed again, in nanoseconds, if it changed nothing: it may be lost, or not applied yet.
const AGAIN: u64 = 500_000_000;

/// The next time at which the state machine wants to be woken.
#[derive(Default)]
pub(super) struct Alarm {
    /// In the group's time.
    pub(super) at: Option<u64>,
    /// The time for which a wake was proposed, and when it may be proposed again, on the monotonic clock.
    proposed: Option<(u64, u64)>,
}

impl Alarm {
    /// Returns when a wake is due, on the monotonic clock. The group's time is `ahead` of that.
    fn due(&self, ahead: u64) -> u64 {
        let Some(at) = self.at else { return u64::MAX };
        let again = self.proposed.filter(|(proposed, _)| *proposed == at);
        // The difference of the clocks may be below zero: then it is a number near the greatest.
        let due = (at as i128 - i128::from(ahead as i64)).clamp(0, i128::from(u64::MAX)) as u64;
        due.max(again.map_or(0, |(_, again)| again))
    }
}

impl<M: StateMachine> Engine<M> {
    /// Returns when this replica has to propose a wake. Only a leader does.
    pub(super) fn alarm_due(&self) -> u64 {
        match self.leader == Some(self.raft.config().id) {
            true => self.alarm.due(self.clock.ahead()),
            false => u64::MAX,
        }
    }

    /// Proposes a wake if one is due. Its entry says the time to all replicas.
    pub(super) fn wake_machine(&mut self, now: Now) {
        if self.alarm_due() > now.monotonic {
            return;
        }
        let again = now.monotonic.saturating_add(AGAIN);
        self.alarm.proposed = self.alarm.at.map(|at| (at, again));
        self.propose_unheard(now, EntryKind::Wake, Bytes::new());
    }
}
