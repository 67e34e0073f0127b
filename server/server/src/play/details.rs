//! The moments of a run that are shown in full: those around elections.

use little_raft::internals::Campaign;
use little_raft::status::{Event, RaftEvent, State};
use little_raft_tools::record::TimedEvent;

/// The time before and after an election that is shown in full, in nanoseconds.
const MARGIN: u64 = 2_000_000_000;
/// All that is shown in full takes no longer, in nanoseconds. The newest elections count.
const LONGEST: u64 = 200_000_000_000;

/// Spans of time, the newest first.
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

    /// Whether this moment is shown in full.
    pub fn include(&self, time: u64) -> bool {
        let at = self.0.partition_point(|(from, _)| *from > time);
        self.0.get(at).is_some_and(|(_, to)| time <= *to)
    }

    /// Whether a message that arrives at this moment may have been sent at one that is shown in full.
    pub fn precede(&self, time: u64) -> bool {
        self.include(time) || self.include(time.saturating_sub(MARGIN))
    }
}

/// Whether a leader comes or goes. A replica that is cut off campaigns again and again, and nothing comes of it.
fn is_election(event: &Event) -> bool {
    match event {
        Event::Raft(RaftEvent::Leadership { state, .. }) => *state == State::Leader,
        Event::Raft(RaftEvent::Campaigns(campaign)) => {
            !matches!(campaign, Campaign::Silence(None, _))
        }
        Event::Raft(RaftEvent::SteppedDown(_)) => true,
        _ => false,
    }
}
