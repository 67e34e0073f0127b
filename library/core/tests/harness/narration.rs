//! Translates states and events for the dashboard, with descriptions in English and Chinese.

use littleraft_core::message::{AppendOutcome, Body, VoteKind};
use littleraft_core::{
    ChangeError, Entry, EntryKind, LogId, Member, RaftEvent, Rejection, Role, State, StepDown,
    VoteRejection,
};
use littleraft_dashboard::frame::{self, Kind, MemberRole, Text};

use super::recorder::name;

pub fn state(state: State) -> frame::State {
    match state {
        State::Follower => frame::State::Follower,
        State::PreCandidate => frame::State::PreCandidate,
        State::Candidate => frame::State::Candidate,
        State::Leader => frame::State::Leader,
    }
}

pub fn part(member: Option<&Member>) -> MemberRole {
    let Some(member) = member else {
        return MemberRole::None;
    };
    if ![member.role, member.next_role].contains(&Some(Role::Voter)) {
        MemberRole::Learner
    } else if member.witness {
        MemberRole::Witness
    } else {
        MemberRole::Voter
    }
}

pub fn kind(body: &Body) -> &'static str {
    match body {
        Body::RequestVote(request) => match request.kind {
            VoteKind::PreVote => "PreVote",
            VoteKind::Vote | VoteKind::Transfer => "RequestVote",
        },
        Body::RequestVoteReply(reply) => match reply.kind {
            VoteKind::PreVote => "PreVote reply",
            VoteKind::Vote | VoteKind::Transfer => "RequestVote reply",
        },
        Body::AppendEntries(_) => "AppendEntries",
        Body::Heartbeat(_) => "Heartbeat",
        Body::AppendEntriesReply(reply) => match reply.outcome {
            AppendOutcome::Heartbeat => "Heartbeat reply",
            _ => "AppendEntries reply",
        },
        Body::ReadIndex(_) => "ReadIndex",
        Body::ReadIndexReply { .. } => "ReadIndex reply",
        other => panic!("recordings do not support {other:?} yet"),
    }
}

/// Returns the description of an event, or `None` if the event needs no description. Transitions to
/// follower and pre-candidate are already visible on the dashboard.
pub fn event(event: &RaftEvent) -> Option<(Kind, Text)> {
    let (en, zh) = match event {
        RaftEvent::Leadership { term, state, .. } => match state {
            State::Leader => (
                format!("becomes leader in term {term}"),
                format!("成为任期 {term} 的领导者"),
            ),
            State::Candidate => (
                format!("requests votes in term {term}"),
                format!("在任期 {term} 中请求投票"),
            ),
            State::PreCandidate | State::Follower => return None,
        },
        RaftEvent::VoteRejected(candidate, reason) => {
            let (candidate, (en, zh)) = (name(candidate.0), rejection(*reason)?);
            (
                format!("rejects {candidate}'s vote request: {en}"),
                format!("拒绝投票给 {candidate}：{zh}"),
            )
        }
        RaftEvent::SteppedDown(StepDown::HigherTerm(by)) => (
            format!("steps down: {} has a higher term", name(by.0)),
            format!("不再担任领导者：{} 的任期更高", name(by.0)),
        ),
        RaftEvent::ClusterLostEntries(at) => {
            let text = Text {
                en: format!(
                    "detects that the leader's entry {} conflicts with its own committed entry",
                    at.index
                ),
                zh: format!("发现领导者的条目 {} 与这里已提交的不同", at.index),
            };
            return Some((Kind::Trouble, text));
        }
        _ => return None,
    };
    Some((Kind::Election, Text { en, zh }))
}

fn rejection(reason: VoteRejection) -> Option<(String, String)> {
    Some(match reason {
        VoteRejection::HasLeader(Some(leader)) => {
            let leader = name(leader.0);
            (
                format!("{leader} is still the leader"),
                format!("{leader} 是领导者"),
            )
        }
        VoteRejection::StaleLog(_) => (
            "the candidate's log is not up-to-date".to_owned(),
            "候选者的日志缺少更新的条目".to_owned(),
        ),
        _ => return None,
    })
}

pub fn committed(index: u64) -> (Kind, Text) {
    let en = format!("commits up to index {index}");
    data(en, format!("已提交日志中直到 {index} 的条目"))
}

pub fn applied(entry: &Entry) -> Option<(Kind, Text)> {
    let (index, command) = (
        entry.position.index,
        String::from_utf8_lossy(&entry.payload),
    );
    (entry.kind == EntryKind::Command).then(|| {
        let en = format!("applies entry {index}: {command}");
        data(en, format!("应用条目 {index}：{command}"))
    })
}

/// Returns the description of a proposal's outcome.
pub fn proposed(what: &str, answer: &Result<LogId, Rejection>) -> Option<(Kind, Text)> {
    match answer {
        Ok(LogId { index, .. }) => {
            let (en, zh) = proposal(what);
            let en = format!("appends entry {index}: {en}");
            Some(data(en, format!("写入条目 {index}：{zh}")))
        }
        Err(Rejection::Change(ChangeError::InProgress)) => {
            let text = Text {
                en: "rejects the membership change: an earlier entry must be committed first"
                    .to_owned(),
                zh: "拒绝变更成员：它的日志中有一个条目必须先提交".to_owned(),
            };
            Some((Kind::Members, text))
        }
        Err(_) => None,
    }
}

/// Describes a quoted command or a membership change from a scenario.
fn proposal(what: &str) -> (String, String) {
    match what.split_once(':') {
        Some(("voter", id)) => (
            format!("promote S{id} to voter"),
            format!("S{id} 获得投票权"),
        ),
        Some(("remove", id)) => (
            format!("remove S{id} from the cluster"),
            format!("S{id} 离开集群"),
        ),
        _ => {
            let command = what.trim_matches('"');
            (command.to_owned(), command.to_owned())
        }
    }
}

pub fn read(answer: &Result<u64, Rejection>) -> Option<(Kind, Text)> {
    let index = answer.as_ref().ok()?;
    let en = format!("serves the read after applying entry {index}");
    Some(data(en, format!("应用条目 {index} 之后回答读请求")))
}

fn data(en: String, zh: String) -> (Kind, Text) {
    (Kind::Data, Text { en, zh })
}
