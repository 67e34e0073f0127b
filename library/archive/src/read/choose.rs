//! Finds the timeline that contains a recovery target, and the nearest snapshot before it.
//!
//! If more than one timeline matches, the user must choose.

use std::thread;
use std::time::{Duration, SystemTime};

use littleraft::internal::to_unix_nanos;

use super::candidate::{Candidate, ReplayStart, WAIT_MAX};
use super::target::RecoveryTarget;
use crate::archive::Archive;
use crate::clock::WallClock;
use crate::error::{ArchiveError, Result};
use crate::names::TimelineId;
use crate::time::{Utc, system_time};
use crate::timeline::Timeline;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Archive {
    /// Returns the wall clock of the timeline that contains the [newest](RecoveryTarget::Newest)
    /// state.
    ///
    /// # Errors
    /// Returns an error if a request to the store fails, or if no timeline or more than one
    /// timeline matches.
    pub fn wall_clock(&self) -> Result<WallClock> {
        Ok(self.choose(&RecoveryTarget::<()>::Newest)?.from.clock)
    }

    pub(super) fn choose<M>(&self, target: &RecoveryTarget<M>) -> Result<ReplayStart> {
        let timelines = self.bucket.timelines()?;
        if let RecoveryTarget::BeginOf(id) = *target {
            return self.start_at_origin(find(&timelines, id)?);
        }
        loop {
            // Read the clock before listing the segments, so that the listing includes every
            // segment that was written before `now`.
            let now = (self.wall)();
            let all = self.candidates(&timelines)?;
            let will_reach = |candidate: &Candidate| candidate.will_reach(target, now);
            match self.matching(&all, target, now)[..] {
                [candidate] => return candidate.replay_start(target, self.since, &self.bucket),
                [] if all.iter().any(will_reach) => {}
                [] => return Err(self.target_not_found(&all, target)),
                // Keep waiting, because the ambiguity will be resolved if the other timelines
                // remain unchanged for a little longer.
                _ if self.matching(&all, target, now + WAIT_MAX).len() == 1 => {}
                ref several => return Err(self.ambiguous(several)),
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the timelines that match, assuming that none of them adds a segment before `now`.
    fn matching<'a, M>(
        &self,
        all: &'a [Candidate],
        target: &RecoveryTarget<M>,
        now: SystemTime,
    ) -> Vec<&'a Candidate> {
        let containing: Vec<&Candidate> = all
            .iter()
            .filter(|candidate| candidate.covers(target, all, now))
            .collect();
        let [chosen] = containing[..] else {
            return containing;
        };
        let is_match = |candidate: &&Candidate| {
            candidate.id == chosen.id || self.competes_with(candidate, chosen, target, now)
        };
        all.iter().filter(is_match).collect()
    }

    /// Returns whether the user may have meant the timeline `other`, although only `chosen`
    /// contains the target. For example, the cluster may have been restarted with empty disks by
    /// accident.
    fn competes_with<M>(
        &self,
        other: &Candidate,
        chosen: &Candidate,
        target: &RecoveryTarget<M>,
        now: SystemTime,
    ) -> bool {
        let is_restorable = !other.snapshots.is_empty();
        match *target {
            RecoveryTarget::Newest => !is_restorable && other.end_time() > chosen.end_time(),
            _ if !is_restorable => false,
            RecoveryTarget::At(time) => {
                other.end_time() < time && !chosen.was_restored_after(other, now)
            }
            RecoveryTarget::ClusterTime(time) => {
                other.end.complete_until < to_unix_nanos(time)
                    && !chosen.was_restored_after(other, now)
            }
            _ => false,
        }
    }

    /// Returns the start of a replay that ends where `started_timeline` was restored from.
    fn start_at_origin(&self, started_timeline: &Timeline) -> Result<ReplayStart> {
        let origin = started_timeline
            .origin
            .as_ref()
            .ok_or(ArchiveError::NotRestored(started_timeline.id))?;
        let deleted = || {
            ArchiveError::TargetNotFound(
                "the timeline's origin has been deleted by retention".into(),
            )
        };
        let from = self.candidate(origin.timeline)?;
        let from = from.ok_or_else(deleted)?;
        // If the snapshot has been thinned out, an earlier one leads to the same state.
        let snapshot = from
            .snapshots
            .iter()
            .rfind(|name| **name <= origin.snapshot);
        Ok(ReplayStart {
            snapshot: *snapshot.ok_or_else(deleted)?,
            from,
            started_timeline: Some(started_timeline.clone()),
            time: None,
        })
    }

    fn candidates(&self, timelines: &[Timeline]) -> Result<Vec<Candidate>> {
        let only = self.only.map(|id| find(timelines, id)).transpose()?;
        let mut candidates = Vec::new();
        for timeline in only.map_or(timelines, std::slice::from_ref) {
            candidates.extend(self.candidate(timeline.id)?);
        }
        Ok(candidates)
    }

    pub(super) fn candidate(&self, id: TimelineId) -> Result<Option<Candidate>> {
        // List the snapshots before reading the end of the timeline. Otherwise, if the cluster is
        // still writing, the list could include a snapshot that is newer than that end.
        let mut snapshots = self.bucket.snapshots(id)?;
        snapshots.retain(|snapshot| self.before.is_none_or(|before| *snapshot < before));
        let Some(end) = self.bucket.chain_end(id)? else {
            return Ok(None);
        };
        Ok(Some(Candidate {
            id,
            snapshots,
            clock: self.bucket.wall_clock(&end)?,
            end,
        }))
    }

    fn ambiguous(&self, candidates: &[&Candidate]) -> ArchiveError {
        let timelines = candidates.iter().map(|candidate| &candidate.end.timeline);
        match self.summaries(timelines) {
            Ok(contents) => ArchiveError::Ambiguous(contents),
            Err(error) => error,
        }
    }

    /// Returns an error that explains why no timeline contains the target.
    fn target_not_found<M>(&self, all: &[Candidate], target: &RecoveryTarget<M>) -> ArchiveError {
        let in_cluster_time = matches!(target, RecoveryTarget::ClusterTime(_));
        let shown = |candidate: &Candidate, time| {
            if in_cluster_time {
                system_time(time)
            } else {
                candidate.clock.at(time)
            }
        };
        let spans = all.iter().filter_map(|candidate| {
            let first = candidate.snapshots.first()?.time;
            Some((
                shown(candidate, first),
                shown(candidate, candidate.end.complete_until),
            ))
        });
        let Some((first, last)) = spans.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))) else {
            return ArchiveError::Empty(self.bucket.url.to_string());
        };
        let (RecoveryTarget::At(time) | RecoveryTarget::ClusterTime(time)) = *target else {
            return ArchiveError::TargetNotFound("no timeline contains this revision".into());
        };
        let shown = Utc(time);
        let oldest = Utc::after(first);
        let newest = Utc(last);
        ArchiveError::TargetNotFound(if time < first {
            format!("'{shown}' is before the oldest restorable time, '{oldest}'")
        } else if time > last {
            let now = (self.wall)();
            let cause = if time > now {
                "the requested time is in the future, and a time without a zone is in UTC"
            } else if all.iter().any(|candidate| now < candidate.overdue_at()) {
                "if the cluster is still running, try again after its --archive-max-lag has passed"
            } else {
                "the cluster has archived nothing since then"
            };
            format!(
                "'{shown}' is after the newest restorable time, '{newest}' (omit --at to restore \
                 to that time); {cause}"
            )
        } else {
            format!("'{shown}' is between two timelines")
        })
    }
}

fn find(timelines: &[Timeline], id: TimelineId) -> Result<&Timeline> {
    let found = timelines.iter().find(|timeline| timeline.id == id);
    found.ok_or(ArchiveError::TimelineNotFound(id))
}
