//! Selects the periods of a run that are shown in full detail, which are the periods around
//! elections.

use little_raft::status::{Campaign, Event, RaftEvent, State};
use little_raft_tools::record::TimedEvent;

/// The time shown in detail before and after an election, in nanoseconds.
const MARGIN: u64 = 2_000_000_000;
/// The maximum total time shown in detail, in nanoseconds. Recent elections take priority.
const LONGEST: u64 = 200_000_000_000;

/// Time ranges, newest first.
#[derive(Debug, Default)]
pub struct Details(Vec<(u64, u64)>);

impl Details {
    /// Finds the elections in a timeline.
    pub fn of(timeline: &[TimedEvent]) -> Self {
        let mut spans: Vec<(u64, u64)> = Vec::new();
        let mut length = 0;
        let elections = timeline.iter().filter(|timed| is_election(&timed.event));
        for time in elections.rev().map(|timed| timed.time) {
            let (from, to) = (time.saturating_sub(MARGIN), time.saturating_add(MARGIN));
            match spans.last_mut() {
                Some((later, _)) if to >= *later => {
                    length += *later - from;
                    *later = from;
                }
                _ => {
                    length += to - from;
                    spans.push((from, to));
                }
            }
            if length > LONGEST {
                break;
            }
        }
        Self(spans)
    }

    /// Returns whether `time` is shown in detail.
    pub fn include(&self, time: u64) -> bool {
        let at = self.0.partition_point(|(from, _)| *from > time);
        self.0.get(at).is_some_and(|(_, to)| time <= *to)
    }

    /// Returns whether a message that arrives at `time` may have been sent during a detailed
    /// period.
    pub fn precede(&self, time: u64) -> bool {
        self.include(time) || self.include(time.saturating_sub(MARGIN))
    }
}

/// Returns whether an event starts or ends a leader's tenure. The repeated, unsuccessful campaigns
/// of a partitioned replica do not count.
fn is_election(event: &Event) -> bool {
    match event {
        Event::Raft(RaftEvent::Leadership { state, .. }) => *state == State::Leader,
        Event::Raft(RaftEvent::ElectionStarted(campaign)) => {
            !matches!(campaign, Campaign::Silence(None, _))
        }
        Event::Raft(RaftEvent::SteppedDown(_)) => true,
        _ => false,
    }
}
