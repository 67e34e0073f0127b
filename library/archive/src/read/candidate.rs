//! Determines whether a timeline contains a recovery target, and how it relates to other timelines.
//!
//! Times of type `u64` are cluster times, in nanoseconds since the Unix epoch.

use std::time::{Duration, SystemTime};

use littleraft::internal::to_unix_nanos;

use super::target::RecoveryTarget;
use crate::bucket::Bucket;
use crate::clock::{Translation, WallClock};
use crate::error::{ArchiveError, Result};
use crate::names::{SegmentName, SnapshotName, TimelineId};
use crate::segment::ChainEnd;
use crate::time::{NANOS_PER_HOUR, system_time};
use crate::timeline::Timeline;

/// The longest wait for the next segment of an idle cluster.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(60);

/// A timeline that has at least one segment.
#[derive(Clone)]
pub(super) struct Candidate {
    pub id: TimelineId,
    /// The snapshots, oldest first.
    pub snapshots: Vec<SnapshotName>,
    pub end: ChainEnd,
    pub clock: WallClock,
}

/// The start of a replay.
pub(super) struct ReplayStart {
    pub from: Candidate,
    pub snapshot: SnapshotName,
    /// The timeline whose starting point was requested.
    pub started_timeline: Option<Timeline>,
    /// The cluster time at which the replay ends, if the target is a time.
    pub time: Option<u64>,
}

impl Candidate {
    /// Returns whether this timeline covers the target. Gaps are detected only during the replay.
    pub fn covers<M>(&self, target: &RecoveryTarget<M>, all: &[Self], now: SystemTime) -> bool {
        let Some(first) = self.snapshots.first() else {
            return false;
        };
        match *target {
            RecoveryTarget::Newest => !all.iter().any(|other| other.supersedes(self, now)),
            RecoveryTarget::Revision(revision, _) => {
                (first.revision..=self.end.revision).contains(&revision)
            }
            _ => self.translate(target) != Translation::Outside,
        }
    }

    /// Translates a target that is a time to cluster time.
    fn translate<M>(&self, target: &RecoveryTarget<M>) -> Translation {
        let Some(first) = self.snapshots.first() else {
            return Translation::Outside;
        };
        let last = self.end.complete_until;
        match *target {
            RecoveryTarget::At(time) => self.clock.find(time, first.time, last),
            RecoveryTarget::ClusterTime(time)
                if (first.time..=last).contains(&to_unix_nanos(time)) =>
            {
                Translation::Unique(to_unix_nanos(time))
            }
            _ => Translation::Outside,
        }
    }

    /// Returns the start of the replay for a target that this timeline [covers](Self::covers).
    pub fn replay_start<M>(
        &self,
        target: &RecoveryTarget<M>,
        since: Option<SystemTime>,
        bucket: &Bucket,
    ) -> Result<ReplayStart> {
        let time = match self.translate(target) {
            Translation::Outside => None,
            Translation::Unique(time) => Some(time),
            Translation::Repeated(times) => Some(self.choose_running(times, bucket)?),
            Translation::Uncertain(times) => return Err(self.ambiguous_time(times)),
        };
        let mut snapshots = self.snapshots.iter().copied();
        let snapshot = match (*target, time) {
            (_, Some(time)) => snapshots.rfind(|snapshot| snapshot.time <= time),
            (RecoveryTarget::Revision(revision, _), _) => {
                snapshots.rfind(|snapshot| snapshot.revision <= revision)
            }
            _ => Some(self.newest_snapshot(since)),
        };
        let missing = || ArchiveError::TargetNotFound("no snapshot precedes it".into());
        Ok(ReplayStart {
            from: self.clone(),
            snapshot: snapshot.ok_or_else(missing)?,
            started_timeline: None,
            time,
        })
    }

    /// Returns the only one of these cluster times at which the cluster was running.
    ///
    /// If a cluster restarts with its wall clock set too far ahead, the skipped period looks like
    /// downtime. Once the clock is corrected, each time in that period matches twice: once during
    /// the apparent downtime, and once while the cluster was running.
    fn choose_running(&self, times: Vec<u64>, bucket: &Bucket) -> Result<u64> {
        let mut running = Vec::new();
        for time in &times {
            if self.was_running(*time, bucket)? {
                running.push(*time);
            }
        }
        match running[..] {
            [time] => Ok(time),
            _ => Err(self.ambiguous_time(times)),
        }
    }

    /// Returns whether a segment ends soon after `time`. Only the names of merged segments remain,
    /// so the resolution is one merge window.
    fn was_running(&self, time: u64, bucket: &Bucket) -> Result<bool> {
        let delay = bucket.merge_policy.window + 2 * self.end.idle_interval_nanos;
        let soon = time..=time.saturating_add(delay);
        let mut ends = vec![self.end.complete_until];
        for hour in time / NANOS_PER_HOUR..=*soon.end() / NANOS_PER_HOUR {
            let from = hour * NANOS_PER_HOUR;
            let objects = bucket.log_of_hour(self.id, &SegmentName { number: 0, from }.hour())?;
            ends.extend(objects.iter().map(|object| object.first.from));
        }
        Ok(ends.iter().any(|end| soon.contains(end)))
    }

    fn ambiguous_time(&self, times: Vec<u64>) -> ArchiveError {
        ArchiveError::AmbiguousTime {
            timeline: self.id,
            cluster_times: times.into_iter().map(system_time).collect(),
        }
    }

    /// Returns the newest snapshot, or the newest snapshot before `since` if that is set. Snapshots
    /// before the last gap are never returned.
    fn newest_snapshot(&self, since: Option<SystemTime>) -> SnapshotName {
        let mut chosen = *self
            .snapshots
            .last()
            .expect("timeline should have a snapshot");
        let Some(since) = since else {
            return chosen;
        };
        for earlier in self.snapshots.iter().rev() {
            if self.clock.at(chosen.time) <= since {
                break;
            }
            if earlier.segment >= self.end.first_since_gap && !earlier.is_inherited {
                chosen = *earlier;
            }
        }
        chosen
    }

    /// Returns the wall-clock time at which the last segment ends.
    pub fn end_time(&self) -> SystemTime {
        self.clock.at(self.end.complete_until)
    }

    /// Returns whether this timeline continues `other`. That is the case if this timeline was
    /// restored from the last entry of `other`, and the cluster of `other` has not run since the
    /// restore.
    fn supersedes(&self, other: &Self, now: SystemTime) -> bool {
        let Some(origin) = &self.end.timeline.origin else {
            return false;
        };
        origin.timeline == other.id
            && origin.index >= other.end.last.position.index
            && self.was_restored_after(other, now)
            && !self.snapshots.is_empty()
    }

    /// Returns whether this timeline was created by a restore after `other` had ended. The timeline
    /// of an idle cluster is considered to have ended only once its next segment is overdue.
    pub fn was_restored_after(&self, other: &Self, now: SystemTime) -> bool {
        let timeline = &self.end.timeline;
        timeline.origin.is_some()
            && system_time(timeline.created_at) >= other.end_time()
            && other.overdue_at() <= now
    }

    /// Returns the time by which a running cluster adds another segment, even if it is idle.
    pub fn overdue_at(&self) -> SystemTime {
        self.end_time() + 2 * Duration::from_nanos(self.end.idle_interval_nanos)
    }

    /// Returns whether a segment that covers a recent target time is expected soon. Until that
    /// segment exists, an idle cluster cannot be distinguished from a cluster that is failing to
    /// archive its writes.
    pub fn will_reach<M>(&self, target: &RecoveryTarget<M>, now: SystemTime) -> bool {
        matches!(*target, RecoveryTarget::At(time) if self.end_time() < time && time <= now)
            && (now..now + WAIT_MAX).contains(&self.overdue_at())
    }
}
