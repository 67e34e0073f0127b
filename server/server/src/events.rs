//! From the events of replicas to what the page tells, in its languages.

mod chinese;
#[cfg(test)]
mod tests;

use std::time::Duration;

use little_raft::cluster::ReplicaId;
use little_raft::internals::VoteRefusal;
use little_raft::status::{Event, RaftEvent, State};
use little_raft_page::frame::{Kind, PageEvent, Text};

/// A flush that takes longer is told. Heartbeats come as often, so followers begin to wait.
const SLOW_FLUSH: Duration = Duration::from_millis(100);

/// Returns what the page tells of an event. There is nothing to tell of events that come all the time, and nobody asks for their `time`.
pub fn page_event(
    time: impl FnOnce() -> f64,
    replica: ReplicaId,
    event: &Event,
) -> Option<PageEvent> {
    let kind = kind(event)?;
    Some(PageEvent {
        time: time(),
        replica: Some(replica.to_string()),
        kind,
        is_cause: matches!(
            event,
            Event::Raft(RaftEvent::Campaigns(_) | RaftEvent::SteppedDown(_))
        ),
        text: Text {
            en: event.to_string(),
            zh: chinese::sentence(event),
        },
    })
}

fn kind(event: &Event) -> Option<Kind> {
    Some(match event {
        Event::Raft(RaftEvent::Matches(_)) => return None,
        // The reason for a campaign is told, and then who leads. These come in between.
        Event::Raft(RaftEvent::Leadership {
            state: State::PreCandidate,
            ..
        }) => return None,
        Event::Raft(RaftEvent::Leadership {
            state: State::Follower,
            leader: None,
            ..
        }) => return None,
        // Initial members do so until they have heard of each other.
        Event::Raft(RaftEvent::VoteRefused(_, VoteRefusal::MayNotVote)) => return None,
        Event::Raft(
            RaftEvent::Leadership { .. }
            | RaftEvent::Campaigns(_)
            | RaftEvent::VoteRefused(..)
            | RaftEvent::SteppedDown(_),
        ) => Kind::Election,
        Event::Members(_) | Event::Raft(RaftEvent::Removed) => Kind::Members,
        Event::SnapshotTaken(_) | Event::SnapshotSent(_) | Event::SnapshotReceived(..) => {
            Kind::Data
        }
        Event::Healing(repair) if repair.ended.is_none() => Kind::Trouble,
        Event::DiskFree | Event::Healing(_) => Kind::Data,
        Event::Flushed(time) if *time >= SLOW_FLUSH => Kind::Trouble,
        Event::ApplyStalled { .. } => Kind::Trouble,
        Event::Raft(_) | Event::DiskFull | Event::Warning(_) => Kind::Trouble,
        Event::Stopped(reason) if reason.is_failure() => Kind::Trouble,
        Event::Stopped(_) => Kind::Remark,
        // `Unreachable` comes again and again, and the page shows who is silent.
        _ => return None,
    })
}
