//! One change of members, from request to completion.
//!
//! It is made once its own entry is seen to be committed: that the members look like it proves nothing (rule 9). Then it may wait
//! until those who were added as voters vote. The leader sees to that.

use little_raft_core::{
    Change, ChangeError, Conditions, Member, Membership, Now, Position, Proposal, Raft, Refusal,
};

use super::{ChangeRequest, EndedWaits};
use crate::error::MembersError;

/// How long to wait before a refused step is proposed again.
const RETRY: u64 = 20_000_000;
/// A step is proposed for the last time so many nanoseconds before the end, so that its answer comes in time.
const ANSWER: u64 = 1_000_000_000;

/// A change that has not ended.
pub struct Open {
    request: ChangeRequest,
    step: Step,
    stage: Stage,
    deadline: u64,
    last_attempt: u64,
    /// Why the step still waits.
    reason: MembersError,
}

/// The part of the change that is proposed.
#[derive(Clone, Copy, PartialEq)]
enum Step {
    Change,
    /// Votes for who was added as a voter. The leader gives them by itself; it is asked once, for what is missing.
    Votes,
}

enum Stage {
    /// To be proposed, not before this time.
    Waiting(u64),
    /// Proposed by this ticket.
    Asked(u64),
    /// In the log.
    Placed(Position),
    Committed,
}

impl Open {
    /// It ends within its time.
    pub fn new(now: Now, request: ChangeRequest) -> Self {
        let within = u64::try_from(request.within.as_nanos()).unwrap_or(u64::MAX);
        let deadline = now.monotonic.saturating_add(within);
        Self {
            request,
            step: Step::Change,
            stage: Stage::Waiting(0),
            deadline,
            last_attempt: deadline - ANSWER.min(within / 8),
            reason: MembersError::NoLeader,
        }
    }

    /// When it must be looked at again.
    pub fn deadline(&self, has_leader: bool) -> u64 {
        match self.stage {
            Stage::Waiting(at) if has_leader => at.min(self.deadline),
            _ => self.deadline,
        }
    }

    /// Whether a step is to be proposed now.
    pub fn is_due(&self, now: Now) -> bool {
        matches!(self.stage, Stage::Waiting(at) if at <= now.monotonic)
    }

    /// Whether the step was proposed by this ticket.
    pub fn is_asked(&self, ticket: u64) -> bool {
        matches!(self.stage, Stage::Asked(known) if known == ticket)
    }

    /// The step, to be proposed by this ticket.
    pub fn ask(&mut self, ticket: u64, members: &Membership) -> Proposal {
        self.stage = Stage::Asked(ticket);
        let request = &self.request;
        let (changes, members_version) = match self.step {
            Step::Change => (request.changes.clone(), request.expecting),
            Step::Votes => {
                let laggards = request.laggards(members).into_iter();
                let votes = laggards.flat_map(|id| members.promotion(id));
                (votes.collect(), Some(members.version))
            }
        };
        let conditions = Conditions {
            members_version,
            ..Conditions::default()
        };
        Proposal {
            conditions,
            ..Proposal::changes(&changes)
        }
    }

    /// The answer to it. An error is the end.
    pub fn answered(
        &mut self,
        now: Now,
        answer: Result<Position, Refusal>,
        members: &Membership,
    ) -> Result<(), MembersError> {
        let refusal = match answer {
            // The membership shows whether a new member votes.
            Ok(_) if self.is_made() => return Ok(()),
            Ok(position) => {
                self.stage = Stage::Placed(position);
                return Ok(());
            }
            Err(refusal) => refusal,
        };
        self.try_again(now);
        let (reason, may_pass) = self.why(refusal);
        self.reason = reason;
        match may_pass {
            true => Ok(()),
            false => Err(self.ending(members)),
        }
    }

    /// How it ended, if it has.
    pub fn outcome(&mut self, now: Now, raft: &Raft) -> Option<Result<Membership, MembersError>> {
        if let Stage::Placed(position) = self.stage {
            match fate(raft, position) {
                Fate::Open => {}
                Fate::Committed => self.stage = Stage::Committed,
                Fate::Replaced => self.try_again(now),
                Fate::Unknown => return Some(Err(MembersError::Unknown)),
            }
        }
        if matches!(self.stage, Stage::Committed) || self.is_made() {
            let settled = raft.settled_membership();
            let ended = settled.and_then(|members| self.go_on(members));
            if ended.is_some() {
                return ended;
            }
        }
        let is_over = now.monotonic >= self.deadline;
        is_over.then(|| Err(self.ending(raft.membership())))
    }

    /// Answers the user with this outcome.
    pub fn end(self, outcome: Result<Membership, MembersError>, ended: &mut EndedWaits) {
        ended.add(move || self.request.answer.send(outcome));
    }

    /// Ends the change, because the replica stops. If it stops because it has `left` the group, a request to remove just this
    /// replica has succeeded.
    pub fn stop(self, left: Option<&Raft>, ended: &mut EndedWaits) {
        let is_asked = |us| self.request.changes == [Change::Remove(us)];
        let left = left.filter(|raft| is_asked(raft.config().id));
        let outcome = match (left, self.step, &self.stage) {
            (Some(raft), ..) => Ok(without_us(raft)),
            (None, Step::Change, Stage::Waiting(_)) => Err(MembersError::Stopped),
            _ => Err(MembersError::Unknown),
        };
        self.end(outcome, ended);
    }

    /// The step is made, and no change is under way.
    fn go_on(&mut self, members: &Membership) -> Option<Result<Membership, MembersError>> {
        let mut laggards = self.request.laggards(members);
        if laggards.is_empty() {
            return Some(Ok(members.clone()));
        }
        let will_vote = |it: &Member| it.promote_when_caught_up;
        laggards.retain(|id| !members.member(*id).is_some_and(will_vote));
        if !laggards.is_empty() {
            return Some(Err(MembersError::Undone { members: laggards }));
        }
        if !self.is_made() {
            (self.step, self.stage) = (Step::Votes, Stage::Waiting(self.last_attempt));
            self.reason = MembersError::NoLeader;
        }
        None
    }

    fn try_again(&mut self, now: Now) {
        let at = now.monotonic.saturating_add(RETRY);
        let is_in_time = at <= self.last_attempt;
        self.stage = Stage::Waiting(if is_in_time { at } else { u64::MAX });
    }

    /// The error that a refusal stands for, and whether another attempt may succeed.
    fn why(&self, refusal: Refusal) -> (MembersError, bool) {
        match refusal {
            Refusal::NoLeader | Refusal::Transferring => (MembersError::NoLeader, true),
            Refusal::Busy => (MembersError::Busy, true),
            Refusal::DiskFull => (MembersError::DiskFull, self.is_made()),
            Refusal::Change(ChangeError::UnderWay) => (MembersError::UnderWay, true),
            Refusal::Condition(today) => {
                let expected = self.request.expecting.unwrap_or_default();
                let found = today.members_version.unwrap_or_default();
                let error = MembersError::OtherVersion { expected, found };
                (error, self.is_made())
            }
            Refusal::Change(error) => {
                let may_pass = self.is_made() && may_pass(&error);
                (MembersError::Refused(error), may_pass)
            }
            // A refusal that this version does not know promises nothing.
            _ => (MembersError::Unknown, self.is_made()),
        }
    }

    fn is_made(&self) -> bool {
        self.step == Step::Votes
    }

    /// The error if the change ends now.
    fn ending(&self, members: &Membership) -> MembersError {
        match (&self.stage, self.step, self.reason.clone()) {
            (Stage::Waiting(_), Step::Change, reason) => reason,
            (Stage::Waiting(_), Step::Votes, MembersError::Refused(why)) => {
                let members = self.request.laggards(members);
                MembersError::NotCaughtUp { members, why }
            }
            _ => MembersError::Unknown,
        }
    }
}

/// Whether it is about something that changes by itself.
fn may_pass(error: &ChangeError) -> bool {
    use ChangeError::{Lags, NoQuorum, NobodyToLead};
    matches!(error, Lags(..) | NoQuorum(_) | NobodyToLead)
}

/// The membership without this replica. A replica that has left is not sent it, but knows the one before.
fn without_us(raft: &Raft) -> Membership {
    let mut members = raft.membership().leave_joint();
    let us = raft.config().id;
    members.members.retain(|member| member.id != us);
    members
}

/// The fate of an entry.
enum Fate {
    Open,
    Committed,
    /// It never will be committed: another is in its place, or one of a later term before it.
    Replaced,
    /// A snapshot is in its place.
    Unknown,
}

fn fate(raft: &Raft, position: Position) -> Fate {
    let committed = raft.committed();
    let is_decided = position.index <= committed;
    match raft.term_at(position.index.min(committed)) {
        None => Fate::Unknown,
        Some(term) if is_decided && term == position.term => Fate::Committed,
        // Terms only rise along a log.
        Some(term) if is_decided || term > position.term => Fate::Replaced,
        Some(_) => Fate::Open,
    }
}
