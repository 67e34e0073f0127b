//! The promises of rule 9 to a caller, besides the right answer. The outcome of its command is unknown for three causes only, and the
//! commands that one replica was given keep their order.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use little_raft::StateMachine;
use little_raft::error::UnknownCause;

use super::ledger::{Ledger, Life};
use super::world::World;

/// The circumstances under which a replica was given a command.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) life: Life,
    /// The time on the replica's monotonic clock.
    at: u64,
    /// The time that the command may take.
    pub(super) within: Duration,
    /// How many snapshots the replica had begun to install.
    installs: u64,
    /// The replica's term.
    pub(super) term: u64,
}

impl Call {
    /// The same call with another time limit.
    pub(super) fn lasting(self, within: Duration) -> Self {
        Self { within, ..self }
    }
}

impl<M: StateMachine<Response: Debug>> World<'_, M> {
    /// Returns the circumstances of a call to this replica now, if it runs.
    pub(super) fn call(&self, id: u64) -> Option<Call> {
        let seat = self.seats.get(&id)?;
        let running = seat.running.as_ref()?;
        Some(Call {
            life: Life {
                id,
                start: seat.start,
            },
            at: seat.clock.shows(self.now),
            within: seat.setup.engine.timeout,
            installs: running.installs(),
            term: running.raft().term(),
        })
    }

    /// Checks that the cause is true which each unknown outcome names.
    pub(super) fn look_at_unknown_outcomes(&mut self) {
        for (then, cause) in std::mem::take(&mut self.clients.unknown) {
            // The end of the replica explains all.
            let Some(now) = self.call(then.life.id).filter(|now| now.life == then.life) else {
                continue;
            };
            let is_true = match cause {
                UnknownCause::TimeLimit => Duration::from_nanos(now.at - then.at) >= then.within,
                UnknownCause::Snapshot => now.installs > then.installs,
                UnknownCause::Stopped => false,
            };
            if !is_true {
                let text = format!(
                    "{} doesn't know an outcome, because {cause}; that isn't so",
                    then.life
                );
                self.violate("causes of unknown outcomes", text);
            }
        }
    }
}

/// Checks that the commands of each replica were applied in the order of the calls. `calls` has them by their tags, which rise.
pub(super) fn check_order(calls: &BTreeMap<u64, Call>, ledger: &mut Ledger) {
    let mut last = BTreeMap::new();
    for (&tag, call) in calls {
        let Some((at, _)) = ledger.find(tag) else {
            continue;
        };
        if let Some((before, _)) = last.insert(call.life, (tag, at)).filter(|(_, it)| *it > at) {
            let (first, second) = (ledger.show(before), ledger.show(tag));
            let text = format!("{} was given {first}, and then {second}", call.life);
            ledger.violate("order of calls", text);
        }
    }
}
