//! Converts a cluster's flight recordings to a dashboard recording.

use std::collections::VecDeque;

use little_raft_dashboard::frame::{Frame, Message, PageEvent, Recording, Text};
use little_raft_tools::record::playback::Record;
use little_raft_tools::record::{self, PlayError};

use super::cluster::{FRAMES_MAX, ReplayedCluster};
use super::details::Details;
use super::replica_view::millis;
use super::votes::Votes;
use crate::events::page_event;

/// How long a lost message is shown, in milliseconds.
const LOST: f64 = 100.0;

/// Replays the replicas' flight recordings and combines them with their `timeline` of events.
///
/// # Errors
///
/// Returns an error if the recordings were written by a different version.
pub fn recording(
    records: &[Record],
    timeline: &[record::TimedEvent],
) -> Result<Recording, PlayError> {
    let mut replayed = ReplayedCluster::play(records, Details::of(timeline))?;
    let mut frames = std::mem::take(&mut replayed.frames);
    let messages = std::mem::take(&mut replayed.messages);
    let messages = messages.matched(|replica, time| replayed.is_covered(replica, time));
    for message in messages {
        show_message(&mut frames, &message);
    }
    for event in timeline {
        if let Some(shown) = page_event_for(event, &replayed.votes) {
            attach_event(&mut frames, shown);
        }
    }
    Ok(Recording {
        title: Text {
            en: "Flight recorder replay".to_owned(),
            zh: "副本做过的事".to_owned(),
        },
        about: about(replayed.is_cut),
        frames: frames.into(),
    })
}

fn page_event_for(event: &record::TimedEvent, votes: &Votes) -> Option<PageEvent> {
    let mut shown = page_event(|| millis(event.time), event.replica, &event.event)?;
    if let Some(reason) = votes.reason(event) {
        shown.text.en += &reason.en;
        shown.text.zh += &reason.zh;
    }
    Some(shown)
}

/// Adds a message to every frame during which the message is in flight. If there is no such frame,
/// adds the message to the next frame.
fn show_message(frames: &mut VecDeque<Frame>, message: &Message) {
    let end = message.arrives.unwrap_or(message.sent + LOST);
    let first = frames.partition_point(|frame| frame.time < message.sent);
    let later = frames.partition_point(|frame| frame.time <= end);
    for frame in frames.iter_mut().take(later.max(first + 1)).skip(first) {
        frame.messages.push(message.clone());
    }
}

/// Adds an event to the first frame that follows the event.
fn attach_event(frames: &mut VecDeque<Frame>, shown: PageEvent) {
    let at = frames.partition_point(|frame| frame.time < shown.time);
    let is_dropped = frames.front().is_some_and(|frame| shown.time < frame.time) && at == 0;
    let last = frames.len().saturating_sub(1);
    if let Some(frame) = frames.get_mut(at.min(last)).filter(|_| !is_dropped) {
        frame.events.push(shown);
    }
}

fn about(is_cut: bool) -> Text {
    let mut en = "This is a replay of the replicas' flight recordings. It shows every step around \
         elections, and about one frame per second otherwise. Replication messages are \
         sampled under heavy load."
        .to_owned();
    let mut zh =
        "这些副本正在重演它们所记录的一切。选举前后显示每一步，其他时候大约每秒显示一个时刻。\
                  复制日志的消息很多时，会省略其中一部分。"
            .to_owned();
    if is_cut {
        en += &format!(" Only the latest {FRAMES_MAX} frames are included.");
        zh += &format!("这里只有最近的 {FRAMES_MAX} 个时刻。");
    }
    Text { en, zh }
}
