//! One change of members, from request to completion.
//!
//! It is made once its own entry is seen to be committed: that the members look like it proves nothing (rule 9). Then it may wait
//! until those who were added as voters vote. The leader sees to that.

use std::time::Duration;

use little_raft_core::{
    Change, ChangeError, Entry, EntryKind, Member, Membership, Now, Position, Proposal, Raft,
    Refusal,
};

use super::{ChangeRequest, EndedWaits};
use crate::error::MembersError;
use crate::pending::Wait;
use crate::{RETRY, after};

/// A step is proposed for the last time so long before the end, so that its answer comes in time.
const ANSWER: Duration = Duration::from_secs(1);

/// A change that has not ended.
pub struct Open {
    request: ChangeRequest,
    step: Step,
    stage: Stage,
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
    /// Sent under this number to the leader of `term`, when the entries up to `committed` were known.
    Sent {
        number: u64,
        term: u64,
        committed: u64,
    },
    /// In the log.
    Placed(Position),
    Committed,
}

impl Open {
    /// It ends within its time.
    pub fn new(now: Now, request: ChangeRequest) -> Self {
        Self {
            last_attempt: after(now, request.within - ANSWER.min(request.within / 8)),
            request,
            step: Step::Change,
            stage: Stage::Waiting(0),
            reason: MembersError::NoLeader,
        }
    }

    /// When a step is to be proposed; `u64::MAX` for never.
    pub fn send_at(&self) -> u64 {
        match self.stage {
            Stage::Waiting(at) => at,
            _ => u64::MAX,
        }
    }

    /// Whether the step was proposed under this number, and is not in the log yet.
    pub fn is_sent_as(&self, number: u64) -> bool {
        matches!(self.stage, Stage::Sent { number: sent, .. } if sent == number)
    }

    /// Whether its time is over.
    pub fn is_over(&self) -> bool {
        self.request.answer.is_over()
    }

    /// Returns the step, to be proposed under this number.
    pub fn attempt(&mut self, number: u64, raft: &Raft) -> Proposal {
        let (term, committed, members) = (raft.term(), raft.committed(), raft.membership());
        self.stage = Stage::Sent {
            number,
            term,
            committed,
        };
        let request = &self.request;
        let (changes, members_version) = match self.step {
            Step::Change => (request.changes.clone(), request.expecting),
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

    /// Notes the position of the step, if this is its entry.
    pub fn appended(&mut self, entry: &Entry) {
        let Stage::Sent { number, term, .. } = self.stage else {
            return;
        };
        if (entry.proposal, entry.position.term, entry.kind)
            == (number, term, EntryKind::Membership)
        {
            self.stage = Stage::Placed(entry.position);
        }
    }

    /// The step was refused. An error is the end.
    pub fn refused(
        &mut self,
        now: Now,
        refusal: Refusal,
        members: &Membership,
    ) -> Result<(), MembersError> {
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
        match self.stage.fate(raft) {
            Fate::Open => {}
            Fate::Committed => self.stage = Stage::Committed,
            Fate::Lost => self.try_again(now),
            // The membership shows whether a new member votes.
            Fate::Unknown if self.is_made() => {}
            Fate::Unknown => return Some(Err(MembersError::Unknown)),
        }
        if matches!(self.stage, Stage::Committed) || self.is_made() {
            let settled = raft.settled_membership();
            let ended = settled.and_then(|members| self.go_on(members));
            if ended.is_some() {
                return ended;
            }
        }
        self.request
            .answer
            .set_timeout_error(self.ending(raft.membership()));
        None
    }

    /// Answers the user with this outcome.
    pub fn end(self, outcome: Result<Membership, MembersError>, ended: &mut EndedWaits) {
        ended.add(move || self.request.answer.send(outcome));
    }

    /// Ends the change, because the replica stops. If it stops because it has `left` the group, a request to remove just this
    /// replica has succeeded.
    pub fn stop(self, left: Option<&Raft>, error: &MembersError, ended: &mut EndedWaits) {
        let is_asked = |us| self.request.changes == [Change::Remove(us)];
        let left = left.filter(|raft| is_asked(raft.config().id));
        let outcome = match (left, self.step, &self.stage) {
            (Some(raft), ..) => Ok(without_us(raft)),
            (None, Step::Change, Stage::Waiting(_)) => Err(error.clone()),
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
        let will_vote = |member: &Member| member.promote_when_caught_up;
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
        let at = after(now, RETRY);
        let is_in_time = at <= self.last_attempt;
        self.stage = Stage::Waiting(if is_in_time { at } else { u64::MAX });
    }

    /// The error that a refusal stands for, and whether another attempt may succeed.
    fn why(&self, refusal: Refusal) -> (MembersError, bool) {
        match refusal {
            Refusal::NoLeader | Refusal::Transferring | Refusal::PrefixInUse => {
                (MembersError::NoLeader, true)
            }
            Refusal::Busy => (MembersError::Busy, true),
            Refusal::DiskFull => (MembersError::DiskFull, self.is_made()),
            Refusal::Change(ChangeError::UnderWay) => (MembersError::UnderWay, true),
            Refusal::OtherVersion(found) => {
                let expected = self.request.expecting.unwrap_or_default();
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

    /// Whether the change itself is committed, and only the votes of new members are waited for.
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

/// The fate of a step, as the log tells it.
enum Fate {
    Open,
    Committed,
    /// It never will be committed: another entry is in its place, or one of a later term before it.
    Lost,
    /// A snapshot may be in its place.
    Unknown,
}

impl Stage {
    /// Terms never fall along a log. So a committed entry of a later term ends all hope for a step that hasn't come before it.
    fn fate(&self, raft: &Raft) -> Fate {
        match *self {
            Self::Waiting(_) | Self::Committed => Fate::Open,
            Self::Sent { term, .. } if raft.term_at(raft.committed()) <= Some(term) => Fate::Open,
            Self::Sent { committed, .. } if committed < raft.base().index => Fate::Unknown,
            Self::Sent { .. } => Fate::Lost,
            Self::Placed(position) => {
                let is_decided = position.index <= raft.committed();
                match raft.term_at(position.index.min(raft.committed())) {
                    None => Fate::Unknown,
                    Some(term) if is_decided && term == position.term => Fate::Committed,
                    Some(term) if is_decided || term > position.term => Fate::Lost,
                    Some(_) => Fate::Open,
                }
            }
        }
    }
}
