//! The state machine of one membership change.
//!
//! A change only succeeds once its own log entry is committed. It is not enough that the membership
//! matches the request, because another request may have produced that membership. After the entry
//! is committed, the request can optionally wait until the leader has promoted the new voters.

use std::time::Duration;

use littleraft_core::{
    Change, ChangeError, Entry, EntryKind, LogId, Member, Membership, Now, Proposal, Raft,
    Rejection,
};

use super::{ChangeRequest, Completions};
use crate::error::{MembersError, Unavailable};
use crate::pending::Wait;
use crate::requests::RETRY;
use crate::time::after;

/// The time between the last attempt to propose a change and the request's deadline, which leaves
/// time for the leader's response.
const ANSWER: Duration = Duration::from_secs(1);

/// A pending membership change.
pub struct PendingChange {
    request: ChangeRequest,
    step: Step,
    stage: StepState,
    last_attempt: u64,
    /// The reason why the current step has not succeeded yet.
    reason: MembersError,
}

/// The part of the change that is being proposed.
#[derive(Clone, Copy, PartialEq)]
enum Step {
    Change,
    /// The promotion of new voters. The leader promotes them automatically, so this step is
    /// proposed only once, to find out why a promotion is delayed.
    Votes,
}

enum StepState {
    /// The step will be proposed at or after this time.
    Waiting(Option<u64>),
    /// The step was sent to the leader of `term` as the proposal with this number. `committed` is
    /// the local commit index at the time of sending.
    Sent {
        number: u64,
        term: u64,
        committed: u64,
    },
    /// Appended to the local log.
    Appended(LogId),
    Committed,
}

impl PendingChange {
    /// Creates a pending change from a request.
    pub fn new(now: Now, request: ChangeRequest) -> Self {
        Self {
            last_attempt: after(now, request.timeout - ANSWER.min(request.timeout / 8)),
            request,
            step: Step::Change,
            stage: StepState::Waiting(Some(0)),
            reason: Unavailable::NoLeader.into(),
        }
    }

    /// Returns when the step should be proposed, if at all.
    pub fn send_at(&self) -> Option<u64> {
        match self.stage {
            StepState::Waiting(at) => at,
            _ => None,
        }
    }

    /// Returns whether the step was proposed with this number, and is not in the log yet.
    pub fn is_sent_as(&self, number: u64) -> bool {
        matches!(self.stage, StepState::Sent { number: sent, .. } if sent == number)
    }

    /// Returns whether the request has timed out.
    pub fn is_over(&self) -> bool {
        self.request.answer.is_over()
    }

    /// Returns the proposal for the current step, and records that it is sent with this number.
    pub fn attempt(&mut self, number: u64, raft: &Raft) -> Proposal {
        let (term, committed, members) = (raft.term(), raft.committed(), raft.membership());
        self.stage = StepState::Sent {
            number,
            term,
            committed,
        };
        let request = &self.request;
        let (changes, members_version) = match self.step {
            Step::Change => (request.changes.clone(), request.if_version),
            Step::Votes => {
                let laggards = request.laggards(members).into_iter();
                let votes = laggards.flat_map(|id| members.promotion(id));
                (votes.collect(), Some(members.version))
            }
        };
        Proposal {
            members_version,
            ..Proposal::changes(&changes)
        }
    }

    /// Records the position of `entry` if it is the log entry for the current step.
    pub fn appended(&mut self, entry: &Entry) {
        let StepState::Sent { number, term, .. } = self.stage else {
            return;
        };
        if (entry.proposal, entry.position.term, entry.kind)
            == (number, term, EntryKind::Membership)
        {
            self.stage = StepState::Appended(entry.position);
        }
    }

    /// Handles a rejection of the step. Returns an error if the request has failed permanently.
    pub fn rejected(
        &mut self,
        now: Now,
        rejection: Rejection,
        members: &Membership,
    ) -> Result<(), MembersError> {
        self.try_again(now);
        let (reason, is_transient) = self.why(rejection);
        self.reason = reason;
        if is_transient {
            Ok(())
        } else {
            Err(self.final_error(members))
        }
    }

    /// Returns the outcome, if it is known.
    pub fn outcome(&mut self, now: Now, raft: &Raft) -> Option<Result<Membership, MembersError>> {
        match self.stage.step_outcome(raft) {
            StepOutcome::Open => {}
            StepOutcome::Committed => self.stage = StepState::Committed,
            StepOutcome::Lost => self.try_again(now),
            // The membership itself shows whether a new member has been promoted.
            StepOutcome::Unknown if self.awaits_only_promotion() => {}
            StepOutcome::Unknown => return Some(Err(MembersError::Unknown)),
        }
        if matches!(self.stage, StepState::Committed) || self.awaits_only_promotion() {
            let settled = raft.settled_membership();
            let ended = settled.and_then(|members| self.advance(members));
            if ended.is_some() {
                return ended;
            }
        }
        self.request
            .answer
            .set_timeout_error(self.final_error(raft.membership()));
        None
    }

    /// Answers the caller with this outcome.
    pub fn end(self, outcome: Result<Membership, MembersError>, ended: &mut Completions) {
        ended.add(move || self.request.answer.send(outcome));
    }

    /// Completes the request because the replica is stopping. `left` is set if the replica was
    /// removed from the cluster, in which case a request to remove only this replica has succeeded.
    pub fn stop(self, left: Option<&Raft>, error: &MembersError, ended: &mut Completions) {
        let is_asked = |us| self.request.changes == [Change::Remove(us)];
        let left = left.filter(|raft| is_asked(raft.config().id.replica));
        let outcome = match (left, self.step, &self.stage) {
            (Some(raft), ..) => Ok(membership_without_self(raft)),
            (None, Step::Change, StepState::Waiting(_)) => Err(error.clone()),
            _ => Err(MembersError::Unknown),
        };
        self.end(outcome, ended);
    }

    /// Continues after a step is committed and no other change is in progress.
    fn advance(&mut self, members: &Membership) -> Option<Result<Membership, MembersError>> {
        let mut laggards = self.request.laggards(members);
        if laggards.is_empty() {
            return Some(Ok(members.clone()));
        }
        let will_vote = |member: &Member| member.promote_when_caught_up;
        laggards.retain(|id| !members.member(*id).is_some_and(will_vote));
        if !laggards.is_empty() {
            return Some(Err(MembersError::Superseded { members: laggards }));
        }
        if !self.awaits_only_promotion() {
            (self.step, self.stage) = (Step::Votes, StepState::Waiting(Some(self.last_attempt)));
            self.reason = Unavailable::NoLeader.into();
        }
        None
    }

    fn try_again(&mut self, now: Now) {
        let at = after(now, RETRY);
        let is_in_time = at <= self.last_attempt;
        self.stage = StepState::Waiting(is_in_time.then_some(at));
    }

    /// Returns the error for a rejection, and whether a retry may succeed.
    fn why(&self, rejection: Rejection) -> (MembersError, bool) {
        match rejection {
            Rejection::NoLeader | Rejection::Transferring | Rejection::PrefixInUse => {
                (Unavailable::NoLeader.into(), true)
            }
            Rejection::Busy => (Unavailable::Busy.into(), true),
            Rejection::ApplyPaused => (
                Unavailable::ApplyPaused.into(),
                self.awaits_only_promotion(),
            ),
            Rejection::DiskFull => (Unavailable::DiskFull.into(), self.awaits_only_promotion()),
            Rejection::Change(ChangeError::InProgress) => {
                (Unavailable::ChangeInProgress.into(), true)
            }
            Rejection::VersionMismatch(found) => {
                let expected = self.request.if_version.unwrap_or_default();
                let error = MembersError::VersionMismatch { expected, found };
                (error, self.awaits_only_promotion())
            }
            Rejection::Change(error) => {
                let is_transient = match error {
                    ChangeError::Unconfirmed => true,
                    ChangeError::Lagging(..) => self.request.awaits_voters,
                    ChangeError::NoQuorum(_) | ChangeError::NoEligibleLeader => {
                        self.awaits_only_promotion()
                    }
                    _ => false,
                };
                (MembersError::Rejected(error), is_transient)
            }
            // An unrecognized rejection does not guarantee that nothing was changed.
            _ => (MembersError::Unknown, self.awaits_only_promotion()),
        }
    }

    /// Returns whether the change is committed, and only the promotion of new voters is
    /// outstanding.
    fn awaits_only_promotion(&self) -> bool {
        self.step == Step::Votes
    }

    /// Returns the error to report if the request ends now.
    fn final_error(&self, members: &Membership) -> MembersError {
        match (&self.stage, self.step, self.reason.clone()) {
            (StepState::Waiting(_), Step::Change, reason) => reason,
            (StepState::Waiting(_), Step::Votes, MembersError::Rejected(why)) => {
                let members = self.request.laggards(members);
                MembersError::NotCaughtUp { members, why }
            }
            _ => MembersError::Unknown,
        }
    }
}

/// Returns the membership without this replica. The result is derived from the previous membership,
/// because the leader never sends the new membership to a replica that it has removed.
fn membership_without_self(raft: &Raft) -> Membership {
    let mut members = raft.membership().leave_joint();
    let us = raft.config().id.replica;
    members.members.retain(|member| member.id != us);
    members
}

/// The outcome of a step according to the log.
enum StepOutcome {
    Open,
    Committed,
    /// The step can never commit, because its entry was replaced or an entry of a later term was
    /// committed first.
    Lost,
    /// A snapshot may cover its entry.
    Unknown,
}

impl StepState {
    /// Returns the outcome of the step. Terms never decrease along the log, so once an entry of a
    /// later term is committed, the step is lost unless the step's own entry is at a lower index.
    fn step_outcome(&self, raft: &Raft) -> StepOutcome {
        match *self {
            Self::Waiting(_) | Self::Committed => StepOutcome::Open,
            Self::Sent { term, .. } if raft.term_at(raft.committed()) <= Some(term) => {
                StepOutcome::Open
            }
            Self::Sent { committed, .. } if committed < raft.base().index => StepOutcome::Unknown,
            Self::Sent { .. } => StepOutcome::Lost,
            Self::Appended(position) => {
                let is_decided = position.index <= raft.committed();
                match raft.term_at(position.index.min(raft.committed())) {
                    None => StepOutcome::Unknown,
                    Some(term) if is_decided && term == position.term => StepOutcome::Committed,
                    Some(term) if is_decided || term > position.term => StepOutcome::Lost,
                    Some(_) => StepOutcome::Open,
                }
            }
        }
    }
}
