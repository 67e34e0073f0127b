//! A copy of a data directory that runs beside the original, on another machine. Its messages arrive, and the others send
//! theirs to the original. All usual rules hold, and the original must not be ignored.

use std::fmt::Debug;

use little_raft::StateMachine;
use little_raft_core::Now;

use super::checks::Durable;
use super::either::Either;
use super::replica::Part;
use super::world::{Due, World, time};
use crate::clock::{Clock, MILLI, SECOND};

/// The replica that runs on the copy.
pub(super) struct Twin<M: StateMachine<Response: Debug>> {
    running: Either<M>,
    clock: Clock,
    until: u64,
}

impl<M: StateMachine<Response: Debug>> World<'_, M> {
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
