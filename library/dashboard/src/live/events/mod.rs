//! Converts replica events to localized dashboard events.

mod chinese;
#[cfg(test)]
mod tests;

use std::time::Duration;

use littleraft::error::StopReason;
use littleraft::internal::{Detail, FatalCause};
use littleraft::status::{Event, State};
use littleraft_core::RaftEvent;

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
        is_cause: matches!(event, Event::ElectionStarted { .. })
            || matches!(
                event.detail(),
                Some(Detail::Raft(RaftEvent::SteppedDown(_)) | Detail::SlowLeader { .. })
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
        // Skip the intermediate states between the start of a campaign and its result.
        Event::Leadership { state: State::PreCandidate, .. }
        | Event::Leadership { state: State::Follower, leader: None, .. } => return None,
        Event::Leadership { .. } | Event::ElectionStarted { .. } => Kind::Election,
        Event::Members(_) => Kind::Members,
        Event::SendingSnapshot { .. }
        | Event::SnapshotSent { .. }
        | Event::SnapshotReceived { .. } => Kind::Data,
        Event::Repair(repair) if repair.finished_at.is_none() => Kind::Trouble,
        Event::Repair(_) => Kind::Data,
        Event::Synced { latency, .. } if *latency >= SLOW_SYNC => Kind::Trouble,
        Event::Warning(_) | Event::Stopped(StopReason::Failed(_)) => Kind::Trouble,
        Event::Stopped(_) => Kind::Remark,
        _ => return detail_kind(event.detail()?),
    })
}

fn detail_kind(detail: &Detail) -> Option<Kind> {
    Some(match detail {
        Detail::Raft(RaftEvent::FollowerMatched(_)) => return None,
        // The dashboard already marks unreachable members.
        Detail::Disconnected(..) | Detail::Reconnected(_) => return None,
        Detail::Raft(RaftEvent::VoteRejected(..) | RaftEvent::SteppedDown(_)) => Kind::Election,
        Detail::Raft(RaftEvent::Removed | RaftEvent::Replaced) => Kind::Members,
        Detail::DiskFree => Kind::Data,
        _ => Kind::Trouble,
    })
}
