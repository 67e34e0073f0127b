//! Checks three guarantees for proposals, in addition to the correctness of their responses:
//!
//! - A proposal has an unknown outcome only if one of the three documented causes applies.
//! - Every error reports its actual cause.
//! - Commands submitted to the same replica are applied in submission order.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use littleraft::error::{ProposeError, Unavailable, UnknownCause};
use littleraft::raw::RawStateMachine;

use super::fault::Fault;
use super::ledger::{Incarnation, Ledger};
use super::running::Running;
use super::world::World;

/// The state of a replica at the time a command was submitted to it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) incarnation: Incarnation,
    /// The time on the replica's monotonic clock.
    at: u64,
    /// The command's timeout.
    pub(super) timeout: Duration,
    /// The number of snapshot installations that the replica had started.
    installs: u64,
    /// The replica's term.
    pub(super) term: u64,
    /// The only term in which the command may be applied.
    only_in: Option<u64>,
    /// Whether the host was slow, and had a backlog. The backlog includes uncommitted entries and
    /// pending proposals, because they would be applied first. Earlier slowness counts, because the
    /// estimate of the apply rate recovers only as further entries are applied.
    is_lagging: bool,
}

impl Call {
    /// Returns this call with a different timeout.
    pub(super) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Returns this request, optionally restricted to one term.
    pub(super) fn only_in(self, only_in: Option<u64>) -> Self {
        Self { only_in, ..self }
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Captures the current state of a replica, or returns `None` if it does not serve clients.
    pub(super) fn call(&self, id: u64) -> Option<Call> {
        let host = self.hosts.get(&id)?;
        let running = host.running.as_ref();
        if !self.serves_clients(id) || host.setup.is_witness {
            return None;
        }
        let is_slow = host.is_slow || host.was_slow_in == Some(host.start);
        let has_backlog = |running: &Running<M>| {
            running.raft().applied() < running.raft().last().index
                || running.leader_tasks.is_some()
                || self.clients.has_proposals_at(id)
        };
        Some(Call {
            incarnation: Incarnation {
                id,
                start: host.start,
            },
            at: host.clock.shows(self.now),
            timeout: host.setup.config.timeout,
            installs: running.map_or(0, |running| running.installs),
            term: running.map_or(0, |running| running.raft().term()),
            only_in: None,
            is_lagging: running.is_none_or(|running| is_slow && has_backlog(running)),
        })
    }

    /// Checks that each proposal error reports its real cause.
    pub(super) fn check_errors(&mut self) {
        use Unavailable::{ApplyPaused, Busy, DiskFull, Joining, NoLeader, Rejected, Repairing};
        for (then, error) in std::mem::take(&mut self.clients.errors) {
            // Any error is acceptable if the replica has stopped since the command was submitted.
            let Some(now) = self
                .call(then.incarnation.id)
                .filter(|now| now.incarnation == then.incarnation)
            else {
                continue;
            };
            let is_late = Duration::from_nanos(now.at - then.at) >= then.timeout;
            let is_true = match error {
                ProposeError::Unknown(UnknownCause::Timeout) => is_late,
                ProposeError::Unknown(UnknownCause::Snapshot) => now.installs > then.installs,
                ProposeError::Unavailable(ApplyPaused) => self.environment.apply_errors > 0,
                ProposeError::Unavailable(NoLeader | Rejected(_) | Joining(_)) => is_late,
                ProposeError::TermMismatch { wanted, current } => {
                    then.only_in == Some(wanted) && current != wanted
                }
                ProposeError::Unavailable(DiskFull) => self.faults.allows(Fault::FullDisk),
                ProposeError::Unavailable(Busy) => {
                    self.environment.has_little_room() || then.is_lagging
                }
                ProposeError::Unavailable(Repairing) => is_late && self.faults.data_loss.is_some(),
                // Simulated commands are never too large.
                _ => false,
            };
            if !is_true {
                let invariant = match error {
                    ProposeError::Unknown(_) => "causes of unknown outcomes",
                    _ => "causes of rejections",
                };
                self.violate(
                    invariant,
                    format!(
                        "{} returned \"{error}\", but the condition that this error reports did \
                         not occur",
                        then.incarnation
                    ),
                );
            }
        }
    }
}

/// Checks that each replica's commands were applied in submission order. `calls` is keyed by tag,
/// and tags increase over time.
pub(super) fn check_order(calls: &BTreeMap<u64, Call>, ledger: &mut Ledger) {
    let mut last = BTreeMap::new();
    for (&tag, call) in calls {
        let Some((at, _)) = ledger.find(tag) else {
            continue;
        };
        if let Some((before, _)) = last
            .insert(call.incarnation, (tag, at))
            .filter(|(_, earlier_at)| *earlier_at > at)
        {
            let (first, second) = (ledger.show(before), ledger.show(tag));
            let text = format!(
                "{} received {first} before {second}, but they were applied in reverse order",
                call.incarnation
            );
            ledger.violate("command order", text);
        }
    }
}
