//! Converts replica events to localized dashboard events.

mod chinese;
#[cfg(test)]
mod tests;

use std::time::Duration;

use littleraft::error::StopReason;
use littleraft::internal::FatalCause;
use littleraft::status::{Event, RaftEvent, State};

use crate::frame::{Kind, PageEvent, Text};

/// Syncs slower than this are shown on the dashboard. The threshold is comparable to the heartbeat
/// interval, which is the point at which slow syncs start to delay followers.
const SLOW_SYNC: Duration = Duration::from_millis(100);

/// Converts an event for the dashboard. Returns `None` for high-frequency events, without calling
/// `time`. The caller sets the replica.
pub fn page_event(time: impl FnOnce() -> f64, event: &Event) -> Option<PageEvent> {
    let kind = kind(event)?;
    Some(PageEvent {
        time: time(),
        replica: None,
        kind,
        is_cause: matches!(
            event,
            Event::Raft(RaftEvent::ElectionStarted(_) | RaftEvent::SteppedDown(_))
                | Event::SlowLeader { .. }
        ),
        text: without_error_text(event)
            .unwrap_or_else(|| Text { en: event.to_string(), zh: chinese::describe(event) }),
    })
}

/// Describes the events that contain the text of an error, which may quote a command or the state.
fn without_error_text(event: &Event) -> Option<Text> {
    let (en, zh) = match event {
        Event::Warning(_) => ("logged a warning", "记录了一条警告"),
        Event::Repair(repair) if repair.finished_at.is_some() => {
            ("has repaired its data", "已修复它的数据")
        }
        Event::Repair(_) => (
            "is repairing lost or corrupt data; its log has the cause",
            "正在修复丢失或损坏的数据，原因见它的运行日志",
        ),
        Event::Stopped(StopReason::Requested) => ("was stopped", "应要求停止运行"),
        Event::Stopped(StopReason::Removed) => {
            ("has stopped, because it was removed", "已被移出集群，停止运行")
        }
        Event::Stopped(reason) if reason.fatal_cause() == Some(&FatalCause::Replaced) => (
            "has stopped, because another data directory has replaced its own",
            "的数据目录已被另一个数据目录取代，停止运行",
        ),
        Event::Stopped(_) => (
            "has stopped after a failure; its log has the cause",
            "因故障停止运行，原因见它的运行日志",
        ),
        _ => return None,
    };
    Some(Text { en: en.into(), zh: zh.into() })
}

fn kind(event: &Event) -> Option<Kind> {
    Some(match event {
        Event::Raft(RaftEvent::FollowerMatched(_)) => return None,
        // Skip the intermediate states between the start of a campaign and its result.
        Event::Raft(RaftEvent::Leadership { state: State::PreCandidate, .. }) => return None,
        Event::Raft(RaftEvent::Leadership { state: State::Follower, leader: None, .. }) => {
            return None;
        }
        Event::Raft(
            RaftEvent::Leadership { .. }
            | RaftEvent::ElectionStarted(_)
            | RaftEvent::VoteRejected(..)
            | RaftEvent::SteppedDown(_),
        ) => Kind::Election,
        Event::Members(_) | Event::Raft(RaftEvent::Removed | RaftEvent::Replaced) => Kind::Members,
        Event::SendingSnapshot(..)
        | Event::SnapshotTaken(_)
        | Event::SnapshotSent(_)
        | Event::SnapshotReceived(..) => Kind::Data,
        Event::Repair(repair) if repair.finished_at.is_none() => Kind::Trouble,
        Event::DiskFree | Event::Repair(_) => Kind::Data,
        Event::Synced(time) if *time >= SLOW_SYNC => Kind::Trouble,
        Event::SlowLeader { .. } | Event::TimeoutDoubled(_) | Event::FollowerStalled(_) => {
            Kind::Trouble
        }
        Event::Raft(_) | Event::DiskFull | Event::Warning(_) => Kind::Trouble,
        Event::Stopped(StopReason::Failed(_)) => Kind::Trouble,
        Event::Stopped(_) => Kind::Remark,
        // `Unreachable` events are skipped, because they repeat constantly and the dashboard
        // already marks unreachable members.
        _ => return None,
    })
}
