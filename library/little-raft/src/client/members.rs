//! Membership changes from a client, which are retried until their outcome is known.

use std::thread;
use std::time::{Duration, Instant};

use little_raft_core::{Change, Membership, Role};

use super::blocking::{BlockingClient, PAUSE, read};
use super::request::{Failure, Request};
use crate::members::MemberChange;
use little_raft_engine::error::{ClientError, MembersError};

/// The polling interval while new members catch up.
const CATCH_UP: Duration = Duration::from_millis(250);

/// The client's knowledge of a change's outcome.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    /// The change has not been applied.
    Open,
    /// The response to an attempt at this membership version was lost.
    Unsure(u64),
    /// The change is committed. New voters may still have to catch up.
    Made,
}

/// Requests the change, and waits until it is complete.
///
/// Each attempt is conditional on a membership version, so at most one attempt takes effect.
pub(super) fn change(
    client: &BlockingClient,
    change: &MemberChange,
    end: Instant,
) -> Result<Membership, ClientError> {
    let mut stage = Stage::Open;
    loop {
        let members = client.repeat(&Request::Members, end);
        let members = members.map_err(|failure| given_up(stage, &failure.to_string()))?;
        let members: Membership = read(members)?;
        let looks_made = change.changes.iter().all(|step| is_in(step, &members));
        stage = judge(stage, &members, looks_made)?;
        if members.is_joint() {
            // Wait for the change in progress, which may be this one or another.
        } else if stage != Stage::Made {
            stage = ask_for(client, change, &members, stage, end)?;
        } else if !looks_made {
            let text = "the change was applied, but a later change reverted it; check the current \
                 membership";
            return Err(ClientError::Refused(text.into()));
        } else if !change.awaits_voters || change.changes.iter().all(|step| has_vote(step, &members)) {
            return Ok(members);
        }
        if Instant::now() >= end {
            return Err(given_up(stage, "the change timed out"));
        }
        thread::sleep(if stage == Stage::Made {
            CATCH_UP
        } else {
            PAUSE
        });
    }
}

/// Infers the outcome of an attempt whose response was lost from the committed membership.
fn judge(stage: Stage, members: &Membership, looks_made: bool) -> Result<Stage, ClientError> {
    match stage {
        Stage::Unsure(_) if looks_made => Ok(Stage::Made),
        Stage::Unsure(asked_at) if members.version > asked_at && !members.is_joint() => {
            // The attempt could only have produced the next version, which lacks the change.
            if members.version == asked_at + 1 {
                return Ok(Stage::Open);
            }
            // The change may have been applied and then reverted, so a retry could apply it twice.
            Err(given_up(stage, "the membership was changed concurrently"))
        }
        _ => Ok(stage),
    }
}

/// Returns the error for a change that has timed out or whose outcome cannot be determined.
fn given_up(stage: Stage, reason: &str) -> ClientError {
    match stage {
        Stage::Open => ClientError::Unavailable(reason.into()),
        Stage::Unsure(_) => ClientError::Unknown(reason.into()),
        Stage::Made => ClientError::Unknown(format!(
            "{reason}: the change is committed, and new members will vote once they have caught up"
        )),
    }
}

/// Makes one attempt, and returns the updated outcome.
fn ask_for(
    client: &BlockingClient,
    change: &MemberChange,
    members: &Membership,
    stage: Stage,
    end: Instant,
) -> Result<Stage, ClientError> {
    let version = change.expecting.unwrap_or(members.version);
    if version != members.version {
        let (expected, found) = (version, members.version);
        let error = MembersError::OtherVersion { expected, found };
        return Err(ClientError::Refused(error.to_string()));
    }
    let changes = change.changes.clone();
    let request = Request::Change { changes, version };
    match client.router.call(&request, end) {
        Ok(_) => Ok(Stage::Made),
        Err(Failure::Unknown(_)) => Ok(Stage::Unsure(version)),
        Err(Failure::NotNow(_)) => Ok(stage),
        // An earlier attempt may have succeeded.
        Err(refused) if stage != Stage::Open => Err(given_up(stage, &refused.to_string())),
        Err(refused) => Err(refused.into()),
    }
}

/// Returns whether the membership reflects `change`.
fn is_in(change: &Change, members: &Membership) -> bool {
    let is = |id, holds: &dyn Fn(&little_raft_core::Member) -> bool| {
        members.member(id).is_some_and(holds)
    };
    match change {
        Change::Add(new) => is(new.id, &|member| member.address == new.address),
        Change::Remove(id) => members.member(*id).is_none(),
        Change::SetRole(id, role) => is(*id, &|member| member.role == Some(*role)),
        Change::SetAddress(id, address) => is(*id, &|member| member.address == *address),
        Change::SetPriority(id, priority) => is(*id, &|member| member.priority == *priority),
        Change::Bind(id, directory_id) => is(*id, &|member| member.directory_id == Some(*directory_id)),
        Change::Renew(id, _) => is(*id, &|member| member.role == Some(Role::Learner)),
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
    fn a_change_whose_reply_was_lost_goes_again_only_if_it_was_never_made() {
        let later = |version| {
            let members = Membership {
                version,
                ..Membership::default()
            };
            judge(Stage::Unsure(5), &members, false)
        };
        assert_eq!(later(5).ok(), Some(Stage::Unsure(5)));
        assert_eq!(later(6).ok(), Some(Stage::Open));
        assert!(matches!(later(7), Err(ClientError::Unknown(_))));
    }
}
