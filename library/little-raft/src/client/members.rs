//! Membership changes from a client, which are retried until their outcome is known.

use std::thread;
use std::time::{Duration, Instant};

use little_raft_core::{Change, Membership, Role};
use little_raft_engine::error::{ClientError, MembersError};

use super::blocking::{BlockingClient, PAUSE, read};
use super::request::{Failure, Request};
use crate::members::MemberChange;

/// The interval at which the membership is polled while new members catch up.
const CATCH_UP: Duration = Duration::from_millis(250);

/// The client's knowledge of a change's outcome.
#[derive(Clone, Copy, Debug, PartialEq)]
enum ChangeOutcome {
    /// The change has not been applied.
    NotApplied,
    /// The change was requested at this membership version, but the response was lost.
    Uncertain(u64),
    /// The change is committed. New voters may still have to catch up.
    Committed,
}

/// Requests the change, and waits until it is complete.
///
/// Each attempt is conditional on a membership version, so at most one attempt takes effect.
pub(super) fn change(
    client: &BlockingClient,
    change: &MemberChange,
    end: Instant,
) -> Result<Membership, ClientError> {
    let mut outcome = ChangeOutcome::NotApplied;
    loop {
        let members = client.retry(&Request::Members, end);
        let members = members.map_err(|failure| final_error(outcome, &failure.to_string()))?;
        let members: Membership = read(members)?;
        let looks_applied = change
            .changes
            .iter()
            .all(|step| is_reflected_in(step, &members));
        outcome = infer_outcome(outcome, &members, looks_applied)?;
        if members.is_joint() {
            // A membership change is in progress, possibly our own. Wait for it to finish.
        } else if outcome != ChangeOutcome::Committed {
            outcome = attempt(client, change, &members, outcome, end)?;
        } else if !looks_applied {
            let text = "the change was applied, but a later change reverted it; check the current \
                 membership";
            return Err(ClientError::Rejected(text.into()));
        } else if !change.awaits_voters
            || change.changes.iter().all(|step| has_vote(step, &members))
        {
            return Ok(members);
        }
        if Instant::now() >= end {
            return Err(final_error(outcome, "the change timed out"));
        }
        thread::sleep(if outcome == ChangeOutcome::Committed {
            CATCH_UP
        } else {
            PAUSE
        });
    }
}

/// Uses the committed membership to infer the outcome of an attempt whose response was lost.
fn infer_outcome(
    outcome: ChangeOutcome,
    members: &Membership,
    looks_applied: bool,
) -> Result<ChangeOutcome, ClientError> {
    match outcome {
        ChangeOutcome::Uncertain(_) if looks_applied => Ok(ChangeOutcome::Committed),
        ChangeOutcome::Uncertain(requested_at)
            if members.version > requested_at && !members.is_joint() =>
        {
            // A successful attempt would have produced exactly the next membership version. That
            // version does not contain the change, so the attempt had no effect.
            if members.version == requested_at + 1 {
                return Ok(ChangeOutcome::NotApplied);
            }
            // The change may have been applied and then reverted, so a retry could apply it twice.
            Err(final_error(
                outcome,
                "the membership was changed concurrently",
            ))
        }
        _ => Ok(outcome),
    }
}

/// Returns the error for a change that has timed out or whose outcome cannot be determined.
fn final_error(outcome: ChangeOutcome, reason: &str) -> ClientError {
    match outcome {
        ChangeOutcome::NotApplied => ClientError::Unavailable(reason.into()),
        ChangeOutcome::Uncertain(_) => ClientError::Unknown(reason.into()),
        ChangeOutcome::Committed => ClientError::Unknown(format!(
            "{reason}: the change is committed, and new members will vote once they have caught up"
        )),
    }
}

/// Makes one attempt, and returns the updated outcome.
fn attempt(
    client: &BlockingClient,
    change: &MemberChange,
    members: &Membership,
    outcome: ChangeOutcome,
    end: Instant,
) -> Result<ChangeOutcome, ClientError> {
    let version = change.if_version.unwrap_or(members.version);
    if version != members.version {
        let (expected, found) = (version, members.version);
        let error = MembersError::VersionMismatch { expected, found };
        return Err(ClientError::Rejected(error.to_string()));
    }
    let changes = change.changes.clone();
    let request = Request::Change { changes, version };
    match client.router.call(&request, end) {
        Ok(_) => Ok(ChangeOutcome::Committed),
        Err(Failure::Unknown(_)) => Ok(ChangeOutcome::Uncertain(version)),
        Err(Failure::Transient(_)) => Ok(outcome),
        Err(Failure::Lagging(_)) if change.awaits_voters && Instant::now() + 2 * CATCH_UP < end => {
            thread::sleep(CATCH_UP);
            Ok(outcome)
        }
        // An earlier attempt may have succeeded.
        Err(rejected) if outcome != ChangeOutcome::NotApplied => {
            Err(final_error(outcome, &rejected.to_string()))
        }
        Err(rejected) => Err(rejected.into()),
    }
}

/// Returns whether the membership reflects `change`.
fn is_reflected_in(change: &Change, members: &Membership) -> bool {
    let is = |id, holds: &dyn Fn(&little_raft_core::Member) -> bool| {
        members.member(id).is_some_and(holds)
    };
    match change {
        Change::Add(new) => is(new.id, &|member| member.address == new.address),
        Change::Remove(id) => members.member(*id).is_none(),
        Change::SetRole(id, role) => is(*id, &|member| member.role == Some(*role)),
        Change::SetAddress(id, address) => is(*id, &|member| member.address == *address),
        Change::SetPriority(id, priority) => is(*id, &|member| member.priority == *priority),
        Change::SetMetadata(id, data) => is(*id, &|member| member.metadata == *data),
        Change::Bind(id, directory_id) => {
            is(*id, &|member| member.directory_id == Some(*directory_id))
        }
        Change::Readmit(id, _) => is(*id, &|member| member.role == Some(Role::Learner)),
        Change::Fence => members.is_fenced,
        Change::SetTiming(timing) => members.timing == Some(*timing),
    }
}

/// Returns `false` if `change` adds a voter that has not been promoted yet.
fn has_vote(change: &Change, members: &Membership) -> bool {
    match change {
        Change::Add(new) => new.role != Some(Role::Voter) || members.is_voter(new.id),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_with_lost_reply_is_retried_only_if_never_applied() {
        let later = |version| {
            let members = Membership {
                version,
                ..Membership::default()
            };
            infer_outcome(ChangeOutcome::Uncertain(5), &members, false)
        };
        assert_eq!(later(5).ok(), Some(ChangeOutcome::Uncertain(5)));
        assert_eq!(later(6).ok(), Some(ChangeOutcome::NotApplied));
        assert!(matches!(later(7), Err(ClientError::Unknown(_))));
    }
}
