//! Loads a snapshot, and applies the segments after it up to a recovery target. A missing entry is
//! an error, and is never skipped.

use std::io;

use littleraft::raw::{Entry, RawStateMachine};
use littleraft_tools::replay::Replay;

use super::candidate::{Candidate, ReplayStart};
use super::past::PastState;
use super::target::RecoveryTarget;
use crate::archive::Archive;
use crate::chain::Chain;
use crate::error::{ArchiveError, Result};
use crate::names::{SegmentName, TimelineId};
use crate::segment::{ChainEnd, Segment};
use crate::time::{NANOS_PER_SECOND, system_time};

/// How far a replay reads past its target time. This margin is needed because an entry that
/// is committed long after its timestamp appears in a later segment.
const COMMIT_DELAY_MAX_NANOS: u64 = 10 * NANOS_PER_SECOND;

/// The point at which a replay ends.
enum Goal<M> {
    /// The end of the chain.
    ChainEnd,
    Time(u64),
    /// The first entry that increases the revision beyond the given value, or the end of the
    /// segment chain if there is no such entry.
    Revision(u64, fn(&M) -> u64),
    Index(u64),
}

impl Archive {
    /// Replays a new, empty state machine up to a recovery target. This reads and verifies all
    /// required objects, and does not modify the archive.
    ///
    /// `new` creates the state machine. It is called again if the replay falls back from a corrupt
    /// snapshot to an older snapshot, or if the target is a [revision](RecoveryTarget::Revision).
    /// The previous state machine is dropped first.
    ///
    /// # Errors
    /// Returns an error if the target is not in the archive or is ambiguous, if a request to the
    /// store fails, if the key is wrong, or if an object is corrupt. Errors from the state machine
    /// and from `new` are also returned.
    pub fn replay<M: RawStateMachine>(
        &self,
        mut new: impl FnMut() -> io::Result<M>,
        target: RecoveryTarget<M>,
    ) -> Result<PastState<M>> {
        self.replay_with(&mut new, target)
    }

    /// This is not generic over `new`, because an inherited snapshot makes it recursive.
    pub(super) fn replay_with<M: RawStateMachine>(
        &self,
        new: &mut dyn FnMut() -> io::Result<M>,
        target: RecoveryTarget<M>,
    ) -> Result<PastState<M>> {
        let ReplayStart {
            from,
            snapshot,
            started_timeline,
            time,
        } = self.choose(&target)?;
        let origin = started_timeline
            .as_ref()
            .and_then(|timeline| timeline.origin.as_ref());
        let goal = match (target, origin, time) {
            (_, Some(origin), _) => Goal::Index(origin.index),
            (_, _, Some(time)) => Goal::Time(time),
            (RecoveryTarget::Revision(revision, read), ..) => Goal::Revision(revision, read),
            _ => Goal::ChainEnd,
        };
        let mut replay_to = |goal: &Goal<M>| -> Result<_> {
            let (mut replay, first, snapshot) = self.load_intact(new, &from, snapshot)?;
            let segments = Chain::new(&self.bucket, from.id, first);
            let until = apply_segments(&mut replay, segments, goal, &from)?;
            Ok((replay, snapshot, until))
        };
        let (mut replay, mut snapshot, until) = replay_to(&goal)?;
        if let Goal::Revision(revision, read) = goal {
            // The state at a revision includes any subsequent entries that do not increase the
            // revision, such as permission changes. The first replay has applied one entry too
            // many, which cannot be undone, so a second one stops just before that entry.
            if goal.is_met_by(&replay) {
                let last = Goal::Index(replay.position().index.saturating_sub(1));
                drop(replay);
                (replay, snapshot, _) = replay_to(&last)?;
            }
            if read(replay.machine()) != revision {
                let reason = "the requested revision has not been archived yet, or a single log \
                    entry advanced the state past that revision";
                return Err(ArchiveError::TargetNotFound(reason.into()));
            }
        }
        let time = match (target, origin, goal) {
            (RecoveryTarget::At(time), ..) => time,
            (_, Some(origin), _) => system_time(origin.time),
            (.., Goal::Time(time)) => from.clock.at(time),
            (.., Goal::ChainEnd) => from.clock.at(until),
            _ => from.clock.at(replay.time()),
        };
        Ok(PastState {
            timeline: from.id,
            time,
            replay,
            snapshot,
            clock: from.clock,
            started_timeline,
            archive: self.clone(),
        })
    }
}

/// Applies segments up to the goal, and returns the time at which the last of them ends.
fn apply_segments<M: RawStateMachine>(
    replay: &mut Replay<M>,
    mut segments: Chain<'_>,
    goal: &Goal<M>,
    timeline: &Candidate,
) -> Result<u64> {
    loop {
        let until = segments.expected.from;
        let Segment { end, entries } = match segments.next() {
            Ok(Some(segment)) => segment,
            Ok(None) | Err(ArchiveError::Corrupt { .. }) if goal.is_covered_at(until) => {
                return Ok(until);
            }
            Ok(None) if goal.ends_before(segments.expected, &timeline.end) => {
                return Ok(until);
            }
            Ok(None) => {
                let cause = gap_error(timeline, segments.expected);
                return Err(goal.interrupted_by(cause, replay, timeline.id, until));
            }
            Err(cause @ ArchiveError::Corrupt { .. }) => {
                return Err(goal.interrupted_by(cause, replay, timeline.id, until));
            }
            Err(error) => return Err(error),
        };
        let applied = replay.position().index;
        let mut is_reached = false;
        for entry in entries
            .iter()
            .filter(|entry| entry.position.index > applied)
        {
            is_reached = goal.excludes(entry, replay);
            if is_reached {
                break;
            }
            replay.apply(entry).map_err(ArchiveError::Replay)?;
        }
        replay.commit().map_err(ArchiveError::Replay)?;
        if is_reached || goal.is_complete_after(&end, replay) {
            return Ok(end.complete_until);
        }
    }
}

fn gap_error(timeline: &Candidate, missing: SegmentName) -> ArchiveError {
    let next = timeline
        .snapshots
        .iter()
        .find(|snapshot| snapshot.segment > missing.number);
    ArchiveError::Gap {
        timeline: timeline.id,
        after: timeline.clock.at(missing.from),
        until: next.map(|snapshot| timeline.clock.at(snapshot.time)),
    }
}

impl<M: RawStateMachine> Goal<M> {
    /// Returns whether this goal is a time that the segments up to `until` cover.
    fn is_covered_at(&self, until: u64) -> bool {
        matches!(*self, Self::Time(time) if time <= until)
    }

    /// Returns whether the missing segment lies beyond the end of the chain, in which case this
    /// goal has been reached.
    fn ends_before(&self, missing: SegmentName, end: &ChainEnd) -> bool {
        matches!(self, Self::ChainEnd | Self::Revision(..)) && end.name.number < missing.number
    }

    /// Returns the error for a chain that is broken at the cluster time `until`.
    fn interrupted_by(
        &self,
        cause: ArchiveError,
        replay: &Replay<M>,
        timeline: TimelineId,
        until: u64,
    ) -> ArchiveError {
        match *self {
            Self::Revision(revision, read) if read(replay.machine()) == revision => {
                ArchiveError::IncompleteRevision {
                    revision,
                    timeline,
                    cluster_time: system_time(until),
                    cause: cause.into(),
                }
            }
            _ => cause,
        }
    }

    /// Returns whether the replay must stop instead of applying `next`.
    fn excludes(&self, next: &Entry, replay: &Replay<M>) -> bool {
        match *self {
            Self::Time(time) => next.time > time,
            _ => self.is_met_by(replay),
        }
    }

    /// Returns whether the replay needs no segment after the one that ends with `end`.
    fn is_complete_after(&self, end: &ChainEnd, replay: &Replay<M>) -> bool {
        match *self {
            Self::Time(time) => end.complete_until >= time.saturating_add(COMMIT_DELAY_MAX_NANOS),
            _ => self.is_met_by(replay),
        }
    }

    fn is_met_by(&self, replay: &Replay<M>) -> bool {
        match *self {
            Self::Revision(revision, read) => read(replay.machine()) > revision,
            Self::Index(index) => replay.position().index >= index,
            Self::ChainEnd | Self::Time(_) => false,
        }
    }
}
