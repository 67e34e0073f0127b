//! Events in words, with advice where there is something to do.

use std::fmt::{self, Display, Formatter};

use little_raft_core::{
    Campaign, IgnoreReason, Member, RaftEvent, ReplicaId, Role, State, StepDown, VoteRefusal,
};

use super::Event;
use crate::event::Repair;

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Raft(event) => raft(event, f),
            Self::Members(membership) => {
                let members = membership.members.iter().map(described);
                let members = members.collect::<Vec<_>>().join(", ");
                write!(f, "knows the group's members now: {members}")
            }
            Self::SnapshotTaken(at) => write!(f, "has saved a snapshot of the state at {at}"),
            Self::SnapshotSent(to) => write!(f, "has sent a snapshot to {to}"),
            Self::SnapshotReceived(from, at) => {
                write!(f, "has a snapshot of the state at {at} from {from}")
            }
            Self::DiskFull => f.write_str(
                "the log can't grow: the disk is full, or this process has too many open files (`ulimit -n`); nothing is \
                 proposed until it can",
            ),
            Self::DiskFree => f.write_str("the log can grow again"),
            Self::ApplyStalled { applied, duration, successor } => write!(f,
                "the state machine has made no progress after index {applied} for \
                 {duration:.1?}; transferring leadership to {successor}, which is ahead"),
Self::Healing(repair) => healing(repair, f),
            Self::Warning(text) => f.write_str(text),
            Self::Stage(stage, time) => write!(f, "{stage:?}: a batch of writes took {time:.1?}"),
            Self::Flushed(time) => write!(f, "has flushed its log in {time:.1?}"),
            Self::RoundTrip(to, time) => write!(f, "{to} has answered after {time:.1?}"),
            Self::Sent(to, bytes) => write!(f, "has sent {bytes} bytes to {to}"),
            Self::Received(from, bytes) => write!(f, "has {bytes} bytes from {from}"),
            Self::Unreachable(to) => write!(f, "can't reach {to}"),
            Self::Stopped(reason) => write!(f, "the replica stops: {reason}"),
        }
    }
}

fn healing(repair: &Repair, f: &mut Formatter<'_>) -> fmt::Result {
    let cause = &repair.cause;
    match repair.ended {
        Some(ended) => {
            let time = ended.duration_since(repair.began).unwrap_or_default();
            write!(f, "is whole again after {time:.1?}: {cause}")?;
        }
        None => write!(f, "heals, and waits for the other members: {cause}")?,
    }
    match &repair.old_data {
        Some(folder) if folder.exists() => write!(f, "; its old data is in {}", folder.display()),
        _ => Ok(()),
    }
}

/// Returns the member's id, and what it is other than a voter.
fn described(member: &Member) -> String {
    let id = member.id;
    match (member.role, member.next_role) {
        (_, None) => format!("{id} (leaves)"),
        (Some(Role::Voter), Some(Role::Voter)) => id.to_string(),
        (_, Some(Role::Voter)) => format!("{id} (gets its vote)"),
        (_, Some(Role::Learner)) => format!("{id} (learns)"),
    }
}

fn raft(event: &RaftEvent, f: &mut Formatter<'_>) -> fmt::Result {
    match event {
        RaftEvent::Leadership {
            term,
            leader,
            state,
        } => match (state, leader) {
            (State::Leader, _) => write!(f, "leads in term {term}"),
            (State::Follower, Some(leader)) => write!(f, "follows {leader} in term {term}"),
            (State::Follower, None) => write!(f, "has no leader in term {term}"),
            (State::PreCandidate, _) => {
                write!(f, "asks whether it would be elected after term {term}")
            }
            (State::Candidate, _) => write!(f, "asks for votes in term {term}"),
        },
        RaftEvent::Campaigns(Campaign::Silence(Some(leader), time)) => {
            write!(f, "campaigns: the leader, {leader}, was silent for {time:.1?}")
        }
        RaftEvent::Campaigns(Campaign::Silence(None, time)) => {
            write!(f, "campaigns: no leader was heard for {time:.1?}")
        }
        RaftEvent::Campaigns(Campaign::Transfer(leader)) => {
            write!(f, "campaigns: {leader} transfers leadership to it")
        }
        RaftEvent::VoteRefused(candidate, reason) => vote_refused(*candidate, *reason, f),
        RaftEvent::SteppedDown(reason) => f.write_str(match reason {
            StepDown::Transferred(to) => {
                return write!(f, "stepped down: {to} takes over, as asked");
            }
            StepDown::HigherTerm(by) => {
                return write!(
                    f,
                    "stepped down: there was an election without it, says {by}"
                );
            }
            StepDown::NoContact => "stepped down: no majority has answered for an election timeout",
            StepDown::SlowDisk => {
                "stepped down: its disk is slower than a majority's by an election timeout"
            }
            StepDown::NoProgress => {
                "stepped down: it could neither commit nor hand over for five election timeouts"
            }
            StepDown::NotAVoter => "stepped down, being no voter any more",
            other => return write!(f, "stepped down: {other:?}"),
        }),
        RaftEvent::Removed => f.write_str("was removed from the group"),
        RaftEvent::Replaced(version) => write!(
            f,
            "the group knows this replica by another data directory (members {version}): this one was wiped or replaced; it \
             neither votes nor leads until the group has renewed it"
        ),
        RaftEvent::Diverged(at) => write!(
            f,
            "the leader has another entry at {at} than is committed here"
        ),
        RaftEvent::StaleStart => f.write_str(
            "others have heard of a later start of this replica: the clock went back, or a second replica runs with a copy of \
             its data directory; stop that one",
        ),
        RaftEvent::Matches(member) => write!(f, "the log of replica {member} matches as far as it goes"),
        RaftEvent::LostEntries(member, at) => write!(
            f,
            "replica {member} has lost entries up to {at} that it had acknowledged: its data directory was restored from an \
             older copy, or its disk loses what it has flushed; the leader sends them again; replace this member"
        ),
        RaftEvent::WitnessMismatch => {
            f.write_str("the group has it for a witness and it is none, or the other way round")
        }
        RaftEvent::Ignored(from, reason) => {
            write!(f, "replica {from} is not listened to: {}", explain(*reason))
        }
        other => write!(f, "{other:?}"),
    }
}

fn vote_refused(candidate: ReplicaId, reason: VoteRefusal, f: &mut Formatter<'_>) -> fmt::Result {
    write!(f, "refuses its vote to {candidate}: ")?;
    match reason {
        VoteRefusal::HasLeader(Some(leader)) => write!(f, "{leader} leads"),
        VoteRefusal::HasLeader(None) => f.write_str("it has promised a leader to wait"),
        VoteRefusal::OldLog(last) => {
            write!(f, "that one's log ends at {last}, and lacks newer entries")
        }
        VoteRefusal::OldTerm => f.write_str("that one's term is over"),
        VoteRefusal::Voted(other) => write!(f, "it has voted for {other}"),
        VoteRefusal::MayNotVote => {
            f.write_str("the group may know this replica by another data directory")
        }
        other => write!(f, "{other:?}"),
    }
}

/// Returns what is wrong with a replica whose messages are ignored, and what to do.
pub(crate) fn explain(reason: IgnoreReason) -> &'static str {
    match reason {
        IgnoreReason::OtherRecipient => {
            "its messages are for another replica, group or cluster; compare the members' addresses"
        }
        IgnoreReason::SenderDirectoryId => {
            "its data directory is not the one that the group knows; an empty one is renewed by itself, unless healing is off; \
             otherwise remove it from the group, move its directory aside and add it anew"
        }
        IgnoreReason::RecipientDirectoryId => {
            "it knows this replica by another data directory; an empty one is renewed by itself, unless healing is off; \
             otherwise remove this replica from the group, move its directory aside and add it anew; if most members were wiped, \
             that replica may have the only data: stop all, and recover the group from its directory"
        }
        IgnoreReason::FormerBoot => {
            "its messages are from before its last start, or a second replica runs with a copy of its data directory: stop the copy"
        }
        IgnoreReason::DistantTerm => {
            "its term is a million elections ahead, and this replica approaches it step by step; if nothing like that has \
             happened here, somebody else sends messages in its name"
        }
    }
}
