//! Formats messages, writes and events as transcript lines.

use littleraft_core::message::{AppendOutcome, Body, VoteKind};
use littleraft_core::{
    Campaign, Entry, EntryKind, Index, LogId, MemberId, Membership, Message, RaftEvent, Rejection,
    Role, State, StepDown, VoteRejection, Write,
};

use crate::parse::first_directory;
use crate::world::Rounds;

/// Formats positions as `3@1-5@1,6@2`, merging consecutive positions of the same term.
pub fn positions(positions: impl Iterator<Item = LogId>) -> String {
    let mut runs: Vec<(LogId, LogId)> = Vec::new();
    for position in positions {
        match runs.last_mut() {
            Some((_, last)) if last.term == position.term && last.index + 1 == position.index => {
                *last = position;
            }
            _ => runs.push((position, position)),
        }
    }
    let parts =
        runs.iter().map(
            |(first, last)| {
                if first == last { first.to_string() } else { format!("{first}-{last}") }
            },
        );
    parts.collect::<Vec<_>>().join(",")
}

fn entries(entries: &[Entry]) -> String {
    positions(entries.iter().map(|entry| entry.position))
}

/// Formats a replica's first data directory as `3`, and any other one as `3/777`.
pub fn member(id: MemberId) -> String {
    if id == first_directory(id.replica.0) {
        id.replica.to_string()
    } else {
        format!("{}/{}", id.replica, id.directory_id)
    }
}

pub fn write(write: &Write, before: (u64, Option<MemberId>)) -> String {
    let mut parts = Vec::new();
    let hard_state = write.hard_state;
    let vote = hard_state.voted_for;
    if (hard_state.current_term, vote) != before {
        let vote = vote.map_or("no vote".into(), |vote| format!("vote for {}", member(vote)));
        parts.push(format!("term {}, {vote}", hard_state.current_term));
    }
    if let Some(at) = hard_state.diverged_at {
        parts.push(format!("diverged at {at}"));
    }
    if let Some(at) = hard_state.lost_up_to {
        parts.push(format!("lost up to {at}"));
    }
    if let Some(base) = &write.base {
        parts.push(format!("snapshot {}", base.position));
    }
    if !write.entries.is_empty() {
        parts.push(format!("entries {}", entries(&write.entries)));
    }
    parts.join(", ")
}

pub fn message(message: &Message, rounds: &mut Rounds) -> String {
    let term = message.term;
    match &message.body {
        Body::RequestVote(request) => {
            let kind = match request.kind {
                VoteKind::PreVote => "PreVote",
                VoteKind::Vote => "RequestVote",
                VoteKind::Transfer => "RequestVote after TimeoutNow",
            };
            format!("{kind}, term {term}, log up to {}", request.last_log)
        }
        Body::RequestVoteReply(reply) => {
            let kind = match reply.kind {
                VoteKind::PreVote => "PreVote",
                VoteKind::Vote | VoteKind::Transfer => "RequestVote",
            };
            let granted = if reply.vote_granted { "granted" } else { "rejected" };
            format!("{kind} {granted}, term {term}")
        }
        Body::AppendEntries(append) => {
            let entries =
                if append.entries.is_empty() { "(empty)".into() } else { entries(&append.entries) };
            let compact_to = match append.compact_to {
                Index::ZERO => String::new(),
                index => format!(", compact to {index}"),
            };
            format!(
                "AppendEntries {entries} after {}, committed {}{compact_to}{}",
                append.prev_log,
                append.leader_commit,
                rounds.label(append.header.read_round)
            )
        }
        Body::Heartbeat(heartbeat) => {
            let round = rounds.label(heartbeat.header.read_round);
            format!("Heartbeat, committed {}{round}", heartbeat.leader_commit)
        }
        Body::AppendEntriesReply(reply) => {
            let round = rounds.label(reply.request.read_round);
            match reply.outcome {
                AppendOutcome::Matched(index) => format!("AppendEntries ok up to {index}{round}"),
                AppendOutcome::Rejected { prev_log_index, hint } => {
                    format!(
                        "AppendEntries rejected, no entry {prev_log_index}, hint {hint}, term \
                         {term}"
                    )
                }
                AppendOutcome::Heartbeat => format!("Heartbeat ok{round}"),
            }
        }
        Body::InstallSnapshot(chunk) => format!("InstallSnapshot {}", chunk.base.position),
        Body::InstallSnapshotReply(_) => "InstallSnapshot ok".into(),
        Body::BeginLogAfter(base) => format!("BeginLogAfter {}", base.position),
        Body::Forward(forwards) => {
            let proposals = forwards.iter().map(|forward| match forward.proposal.kind {
                EntryKind::Membership => "membership change".into(),
                _ => payload(&forward.proposal.payload),
            });
            format!("Forward {}", proposals.collect::<Vec<_>>().join(", "))
        }
        Body::ForwardRejected(_, reason) => format!("Forward rejected: {}", rejection(reason)),
        Body::Removed { committed, is_replaced } => {
            let kind = if *is_replaced { "Replaced" } else { "Removed" };
            format!("{kind}, committed {committed}")
        }
        Body::ReadIndex(_) => "ReadIndex".into(),
        Body::ReadIndexReply { index, .. } => format!("ReadIndex is {index}"),
        Body::Query(_, query) => format!("Query {}", payload(query)),
        Body::QueryReply(_, None) => "QueryReply (failed)".into(),
        Body::QueryReply(_, Some(answer)) => format!("QueryReply {}", payload(answer)),
        Body::TimeoutNow => "TimeoutNow".into(),
        Body::Transfer(Some(to)) => format!("Transfer to {to}"),
        Body::Transfer(None) => "Transfer".into(),
        Body::Stopped | Body::Ping(_) | Body::Pong(..) | Body::Join(_) | Body::JoinReply(_) => {
            unreachable!("the core does not send it")
        }
    }
}

pub fn payload(payload: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(payload))
}

pub fn applied(entry: &Entry) -> Option<String> {
    let index = entry.position.index;
    match entry.kind {
        EntryKind::Command | EntryKind::Session => {
            Some(format!("apply {index} {}", payload(&entry.payload)))
        }
        EntryKind::Noop | EntryKind::Digest | EntryKind::Wake => None,
        EntryKind::Membership => {
            entry.membership().map(|membership| format!("apply {index} {}", members(&membership)))
        }
    }
}

/// Formats a membership as `membership v3: 1, 2, -3, +4, 5 (learner)`. In a joint configuration,
/// `+` marks incoming voters and `-` outgoing ones. A replacement is listed after the directory
/// that it replaces.
pub fn members(membership: &Membership) -> String {
    let mut parts = Vec::new();
    for listed in &membership.members {
        let votes = |role| role == Some(Role::Voter);
        let is_voter = votes(listed.role);
        let is_next_voter = votes(listed.next_role);
        let witness = if listed.witness { " (witness)" } else { "" };
        let mut add = |name: String, is_voter, is_next_voter| {
            parts.push(match (is_voter, is_next_voter) {
                (true, true) => format!("{name}{witness}"),
                (true, false) => format!("-{name}{witness}"),
                (false, true) => format!("+{name}{witness}"),
                (false, false) => format!("{name}{witness} (learner)"),
            });
        };
        let name = match listed.directory_id {
            Some(_) => member(listed.member_id()),
            None => format!("{} (not joined)", listed.id),
        };
        let is_replaced = listed.replacement.is_some_and(|new| new.is_promoted);
        add(name, is_voter, is_next_voter && !is_replaced);
        if let Some(new) = listed.replacement {
            let name = member(MemberId::new(listed.id, new.directory_id));
            add(name, false, is_next_voter && is_replaced);
        }
    }
    format!("membership v{}: {}", membership.version, parts.join(", "))
}

pub fn event(event: &RaftEvent) -> String {
    match event {
        RaftEvent::Leadership { term, leader, state } => match (state, leader) {
            (State::Leader, _) => format!("becomes leader, term {term}"),
            (State::PreCandidate, _) => format!("becomes pre-candidate, term {term}"),
            (State::Candidate, _) => format!("becomes candidate, term {term}"),
            (State::Follower, Some(leader)) => format!("follows {leader}, term {term}"),
            (State::Follower, None) => format!("has no leader, term {term}"),
        },
        RaftEvent::ElectionStarted(reason) => match reason {
            Campaign::Silence(None, _) => "times out without a leader".into(),
            Campaign::Silence(Some(leader), _) => format!("times out waiting for leader {leader}"),
            other => format!("starts an election: {other:?}"),
        },
        RaftEvent::VoteRejected(candidate, reason) => match reason {
            VoteRejection::HasLeader(Some(leader)) => {
                format!("rejects {candidate}: leader {leader} is alive")
            }
            VoteRejection::StaleLog(last) => {
                format!("rejects {candidate}: a log that ends at {last} is not up-to-date")
            }
            VoteRejection::StaleTerm => format!("rejects {candidate}: its term is stale"),
            VoteRejection::Voted(other) => {
                format!("rejects {candidate}: already voted for {other}")
            }
            other => format!("rejects {candidate}: {other:?}"),
        },
        RaftEvent::SteppedDown(StepDown::HigherTerm(other)) => {
            format!("steps down: {other} has a higher term")
        }
        RaftEvent::SteppedDown(StepDown::NoContact) => {
            "steps down: no replies from a majority".into()
        }
        RaftEvent::SteppedDown(reason) => format!("steps down: {reason:?}"),
        RaftEvent::Removed => "is removed".into(),
        RaftEvent::Replaced => "is replaced".into(),
        RaftEvent::ClusterLostEntries(at) => format!("diverges from the leader at {at}"),
        RaftEvent::LostEntries(id, at) => format!("detects that {id} has lost entries up to {at}"),
        RaftEvent::Ignored(from, reason) => format!("ignores {from}: {reason:?}"),
        other => format!("{other:?}"),
    }
}

/// Formats a rejection. Proposal numbers are omitted, because they are not meaningful in a
/// transcript.
pub fn rejection(rejection: &Rejection) -> String {
    match rejection {
        Rejection::Gap(_) => "Gap".into(),
        other => format!("{other:?}"),
    }
}
