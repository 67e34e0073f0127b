//! The promises of rule 9 to a caller, besides the right answer. The outcome of its command is unknown for three causes only, each
//! refusal is true, and the commands that one replica was given keep their order.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use little_raft::error::{ProposeError, UnknownCause};
use little_raft::raw::RawStateMachine;

use super::fault::Fault;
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
    /// The highest version under which any replica had applied a command.
    version: u32,
    /// The only term in which the command may be applied.
    only_in: Option<u64>,
}

impl Call {
    /// The same call with another time limit.
    pub(super) fn lasting(self, within: Duration) -> Self {
        Self { within, ..self }
    }

    /// The same call, perhaps for one term only.
    pub(super) fn only_in(self, only_in: Option<u64>) -> Self {
        Self { only_in, ..self }
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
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
            version: self.ledger.open().upgrade.version,
            only_in: None,
        })
    }

    /// Checks that the cause is true which each error names.
    pub(super) fn look_at_errors(&mut self) {
        for (then, error) in std::mem::take(&mut self.clients.errors) {
            // The end of the replica explains all.
            let Some(now) = self.call(then.life.id).filter(|now| now.life == then.life) else {
                continue;
            };
            let is_late = Duration::from_nanos(now.at - then.at) >= then.within;
            let is_true = match error {
                ProposeError::Unknown(UnknownCause::TimeLimit) => is_late,
                ProposeError::Unknown(UnknownCause::Snapshot) => now.installs > then.installs,
                // A witness takes no commands.
                ProposeError::NoLeader if self.seats[&then.life.id].setup.is_witness => true,
                ProposeError::NoLeader | ProposeError::Refused(_) => is_late,
                ProposeError::OtherTerm { wanted, current } => {
                    then.only_in == Some(wanted) && current != wanted
                }
                ProposeError::UpgradeRequired { min_version, .. } => then.version < min_version,
                ProposeError::DiskFull => self.faults.allows(Fault::FullDisk),
                ProposeError::Busy => self.environment.has_little_room(),
                // No command is too large here, or skipped.
                _ => false,
            };
            if !is_true {
                let invariant = match error {
                    ProposeError::Unknown(_) => "causes of unknown outcomes",
                    _ => "causes of refusals",
                };
                self.violate(
                    invariant,
                    format!("{} says \"{error}\"; that isn't so", then.life),
                );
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
        if let Some((before, _)) = last.insert(call.life, (tag, at)).filter(|(_, earlier_at)| *earlier_at > at) {
            let (first, second) = (ledger.show(before), ledger.show(tag));
            let text = format!("{} was given {first}, and then {second}", call.life);
            ledger.violate("order of calls", text);
        }
    }
}
