//! Stops an engine, on request or for a repair. A leader transfers leadership first, so that the
//! followers do not have to wait for an election timeout.

use std::mem;
use std::time::Duration;

use littleraft_core::message::Body;
use littleraft_core::{Input, Member, Message, Now, Role, State};

use super::Engine;
use crate::corruption::Corruption;
use crate::error::{StopReason, Unavailable};
use crate::event::Event;
use crate::raw::RawStateMachine;
use crate::requests::completions::Completions;
use crate::time::after;

/// The maximum time that a stopping leader waits for a leadership transfer, because there may be no
/// replica that can take over.
const TRANSFER_MAX: Duration = Duration::from_millis(500);

impl<M: RawStateMachine> Engine<M> {
    pub(super) fn begin_stop(&mut self, now: Now, reason: StopReason) {
        match &mut self.stopping {
            // A failure takes precedence, because it must be reported.
            Some((earlier @ StopReason::Requested, _)) => *earlier = reason,
            Some(_) => {}
            None => {
                let wait = self.raft.config().timing.election.min(TRANSFER_MAX);
                self.stopping = Some((reason, after(now, wait)));
                if self.raft.state() == State::Leader {
                    self.raft.step(now, Input::TransferLeadership(None));
                }
            }
        }
    }

    pub(super) fn postpone_repair(&mut self, corruption: Corruption) {
        if self.unreadable.is_none() {
            self.events.add(Event::Warning(format!(
                "found corruption in old data: {corruption}; this member keeps serving, and needs \
                 a repair once the other members form a majority"
            )));
            self.unreadable = Some(corruption);
        }
    }

    /// Outputs the stop reason once the leadership transfer has ended or timed out.
    pub(super) fn check_stop(&mut self, now: Now) {
        // A repair takes this replica out of service.
        let may_repair = self.member_file.is_some() && self.others_form_majority;
        if let Some(corruption) = self.unreadable.take_if(|_| may_repair) {
            self.begin_stop(now, corruption.stop_reason());
        }
        let is_over =
            |(_, deadline): &(_, u64)| now.monotonic >= *deadline || !self.has_successor();
        if self.stopping.as_ref().is_some_and(is_over) {
            // Clear the deadline, because the driver may still have to wait for its disk.
            let reason = self.stopping.take().map(|(reason, _)| reason);
            self.outputs.stop = self.outputs.stop.take().or(reason);
        }
    }

    fn has_successor(&self) -> bool {
        let could_lead = |member: &&Member| member.role == Some(Role::Voter) && !member.witness;
        let members = self.raft.membership().members.iter();
        self.raft.state() == State::Leader && members.filter(could_lead).count() > 1
    }

    /// Returns the last messages of an engine that stops. A leader notifies the members, so that
    /// they need not wait for an election timeout.
    pub fn stop_notices(&self) -> impl Iterator<Item = Box<Message>> {
        let (raft, id) = (&self.raft, self.raft.config().id);
        let others = raft.membership().ids().filter(move |other| *other != id);
        others
            .filter(|_| raft.state() == State::Leader)
            .map(|other| raft.message(other, Body::Stopped))
    }

    /// Stops the engine, and returns the completions of all pending requests. A request that may
    /// still take effect fails with an unknown outcome.
    pub fn stop(&mut self, cause: Unavailable, is_removed: bool) -> Completions {
        let mut ended = mem::take(&mut self.outputs.ended);
        self.proposals.stop(&cause.clone().into(), &mut ended);
        self.reads.stop(&cause.clone().into(), &mut ended);
        self.queries.stop(&cause.clone().into(), &mut ended);
        self.changes
            .stop(&self.raft, is_removed, &cause.clone().into(), &mut ended);
        self.snapshot_sender.stop();
        for input in self.batch.take(self.stepped_at) {
            let cause = cause.clone();
            ended.add(move || input.reject(cause));
        }
        ended
    }
}
