//! A copy of a data directory that runs beside the original, on another machine. Its messages arrive, and the others send
//! theirs to the original. All usual rules hold, and the original must not be ignored. A copy that finds itself damaged asks for a renewal.

use std::fmt::Debug;

use little_raft::cluster::ReplicaId;
use little_raft::raw::RawStateMachine;
use little_raft_core::Now;

use super::checks::Durable;
use super::either::Either;
use super::fault::Fault;
use super::replica::Part;
use super::world::{Due, World, time};
use crate::clock::{Clock, MILLI, SECOND};
use crate::report::Violation;

/// The replica that runs on the copy.
pub(super) struct Twin<M: RawStateMachine<Response: Debug>> {
    running: Either<M>,
    clock: Clock,
    until: u64,
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Copies the disk of this replica and starts the copy. There is one copy at a time.
    pub(super) fn start_twin(&mut self, id: u64) {
        if self.twin.is_some() {
            return;
        }
        let (seed, until) = (
            self.random.next(),
            self.now + self.random.between(SECOND, 5 * SECOND),
        );
        let seat = &self.seats[&id];
        let (disk, clock) = (seat.disk.copy(), seat.clock);
        let now = time(self.now, seat);
        let Ok(running) = self.open(id, seed, &disk, &Durable::default(), now) else {
            return;
        };
        self.checks.begin_twin();
        self.twin = Some(Twin {
            running,
            clock,
            until,
        });
        self.at(MILLI, Due::Twin);
        if self.data_loss.is_none() && !self.may_lose_contact() && self.random.chance(500) {
            self.let_copy_ask(id);
        }
    }

    /// The group renews the original if that has been silent for long. It is promoted again when it is back.
    fn let_copy_ask(&mut self, id: u64) {
        if let Some(by) = self.other_member(id) {
            self.reach("a copy of a directory asked for a renewal");
            self.propose_change(by, vec![self.renewal_of(id)], None);
        }
    }

    /// Checks in a healthy group that a copy's request changes nothing.
    pub(super) fn refuse_a_copy(&mut self) -> Result<(), Violation> {
        let is_voter = |id: &u64| self.checks.members().is_voter(ReplicaId(*id));
        let follows = |id: &u64| is_voter(id) && self.leader() != Some(*id);
        let original = self.members().into_iter().find(follows);
        let Some(id) = original.filter(|_| self.faults.allows(Fault::Twin)) else {
            return Ok(());
        };
        self.let_copy_ask(id);
        let votes = |world: &Self| world.checks.members().is_voter(ReplicaId(id));
        self.step_until(|world| world.changes.is_empty() || !votes(world))?;
        if !votes(self) {
            let text = format!("replica {id} has lost its vote, because its copy has asked");
            self.violate("a member that answers is not renewed", text);
        }
        self.check()
    }

    /// Lets the copy do what is due. It hears nobody, so it only asks for votes.
    pub(super) fn run_twin(&mut self) {
        let Some(twin) = self.twin.as_mut().filter(|_| self.is_rough) else {
            self.twin = None;
            return;
        };
        let now = Now {
            monotonic: twin.clock.shows(self.now),
            wall: self.now,
        };
        twin.running.wake();
        let came = twin.running.run(Part::Core, now, &mut self.random);
        let wake = twin.clock.reaches(twin.running.deadline());
        let is_over = wake > twin.until;
        let messages = came.map(|came| came.messages).unwrap_or_default();
        if !messages.is_empty() {
            self.reach("a copy of a directory asked for votes");
        }
        messages.into_iter().for_each(|message| self.send(message));
        match is_over {
            true => self.twin = None,
            false => self.at(wake.saturating_sub(self.now).max(MILLI), Due::Twin),
        }
    }
}
