//! Deletes objects that are outside the retention period. Manifests are deleted first, so that a
//! crash never leaves a snapshot without its parts or segments.

use std::ops::Range;

use super::thin::{newest_stable, thin};
use crate::bucket::Bucket;
use crate::error::Result;
use crate::names::{SegmentName, SnapshotName, TimelineId};
use crate::snapshot::Manifest;
use crate::timeline::Timeline;

/// Prunes all timelines. `newest` is the newest snapshot of `own`.
pub(crate) fn prune(
    bucket: &Bucket,
    own: &Timeline,
    newest: SnapshotName,
    retention_nanos: u64,
) -> Result<()> {
    let Some(stored) = bucket.find(&newest.path(own.id))? else {
        return Ok(());
    };
    // Use the store's clock as well as cluster time, so that a cluster whose clock is far ahead
    // does not delete objects too early.
    let stored_at = stored.last_modified.timestamp_nanos_opt();
    let now = newest
        .time
        .min(stored_at.map_or(0, |nanos| nanos.max(0) as u64));
    let timelines = bucket.timelines()?;
    let needed = needed_snapshot(bucket, &timelines, own.id)?;
    prune_one(bucket, own.id, now, retention_nanos, needed)?;
    prune_others(bucket, &timelines, own, newest, now)
}

/// Deletes the timelines that have expired, and prunes the remaining ancestors of `own`.
fn prune_others(
    bucket: &Bucket,
    timelines: &[Timeline],
    own: &Timeline,
    newest: SnapshotName,
    now: u64,
) -> Result<()> {
    if timelines.iter().all(|other| other.id == own.id) {
        return Ok(());
    }
    // The oldest timeline that has been visited, among `own` and its ancestors.
    let mut successor = own;
    let downtimes = downtimes(bucket, own.id, now)?;
    for other in timelines.iter().rev().filter(|other| other.id != own.id) {
        let Some(end) = bucket.chain_end(other.id)? else {
            continue;
        };
        let handover = end.complete_until..successor.created_at;
        let clock = retention_clock(now, handover, &downtimes);
        let origin = successor.origin.as_ref();
        let is_ancestor = origin.is_some_and(|origin| origin.timeline == other.id);
        let needed = needed_snapshot(bucket, timelines, other.id)?;
        if needed.is_none() && end.complete_until < clock.saturating_sub(end.retention_nanos) {
            let snapshots = bucket.snapshots(other.id)?;
            if !snapshots.is_empty() {
                bucket.verify_snapshot(own.id, newest)?;
            }
            bucket.delete(snapshots.iter().map(|snapshot| snapshot.path(other.id)))?;
            // Keep the last segment, because it records the highest revision.
            remove_before(bucket, other.id, u64::MAX, end.name)?;
        } else if is_ancestor {
            prune_one(bucket, other.id, clock, end.retention_nanos, needed)?;
        }
        if is_ancestor {
            successor = other;
        }
    }
    Ok(())
}

/// Returns the time against which the retention of another timeline is measured. It is `now`, minus
/// the periods since the end of that timeline in which no cluster ran: the `handover` from its end
/// to the creation of its successor, and the `downtimes` of the current cluster.
///
/// If these periods counted, a cluster that was restored, restarted or started empty by mistake
/// could delete the only backup of a cluster that stopped long ago.
fn retention_clock(now: u64, handover: Range<u64>, downtimes: &[Range<u64>]) -> u64 {
    let ended_at = handover.start;
    let since_end = |period: &Range<u64>| period.end.saturating_sub(period.start.max(ended_at));
    let periods = downtimes.iter().chain([&handover]);
    periods.map(since_end).fold(now, u64::saturating_sub)
}

/// Returns the periods in the retained log of `own` in which its cluster archived nothing.
fn downtimes(bucket: &Bucket, own: TimelineId, now: u64) -> Result<Vec<Range<u64>>> {
    let Some(end) = bucket.chain_end(own)? else {
        return Ok(Vec::new());
    };
    // A running cluster starts a segment in every idle interval, but merging leaves only one start
    // time per window. Start times are therefore at most a window plus two idle intervals apart,
    // one of which is a margin. The window is capped at half of the retention period, so that a
    // downtime is detected even if that period is very short.
    let window = bucket.merge_policy.window.min(end.retention_nanos / 2);
    let max_interval = window + 2 * end.idle_interval_nanos;
    let log = bucket.log(own)?;
    let starts = log.iter().map(|object| object.first.from);
    // The `begin` segment has no start time.
    let mut times: Vec<u64> = starts.filter(|time| (1..now).contains(time)).collect();
    times.push(now);
    times.sort_unstable();
    let periods = times.windows(2).map(|pair| pair[0]..pair[1]);
    Ok(periods
        .filter(|period| period.end - period.start > max_interval)
        .collect())
}

/// Returns the oldest snapshot of `source` that an inherited snapshot depends on.
fn needed_snapshot(
    bucket: &Bucket,
    timelines: &[Timeline],
    source: TimelineId,
) -> Result<Option<SnapshotName>> {
    let mut needed = Vec::new();
    for timeline in timelines {
        if let Some(origin) = &timeline.origin
            && origin.timeline == source
            && bucket
                .snapshots(timeline.id)?
                .iter()
                .any(|name| name.is_inherited)
            && bucket.chain_end(timeline.id)?.is_some()
        {
            needed.push(origin.snapshot);
        }
    }
    Ok(needed.into_iter().min())
}

/// Deletes the expired objects of a timeline, and thins out its snapshots.
fn prune_one(
    bucket: &Bucket,
    timeline: TimelineId,
    now: u64,
    retention_nanos: u64,
    needed: Option<SnapshotName>,
) -> Result<()> {
    let expired_at = now.saturating_sub(retention_nanos);
    let until = needed.map_or(expired_at, |name| name.time.min(expired_at));
    // Thinning also runs if expiry fails.
    let expired = expire(bucket, timeline, until, now);
    expired.and(thin(bucket, timeline, now))
}

/// Finds a snapshot from which all times after `until` can be restored. If it is intact, deletes
/// all objects that are older than that snapshot.
fn expire(bucket: &Bucket, timeline: TimelineId, until: u64, now: u64) -> Result<()> {
    let mut old = bucket.snapshots(timeline)?;
    let is_usable = |name: &&SnapshotName| name.time <= until && !name.is_inherited;
    let usable: Vec<SnapshotName> = old.iter().filter(is_usable).copied().collect();
    let Some(retained) = newest_stable(&usable, now) else {
        return Ok(());
    };
    old.retain(|snapshot| snapshot.is_inherited || *snapshot < retained);
    let manifest: Manifest = if old.is_empty() {
        bucket.read(&retained.path(timeline))?
    } else {
        bucket.verify_snapshot(timeline, retained)?
    };
    bucket.delete(old.iter().map(|snapshot| snapshot.path(timeline)))?;
    remove_before(
        bucket,
        timeline,
        manifest.started_at,
        manifest.first_segment,
    )
}

/// Deletes the parts of snapshots that were started before `started_at`, and the segments and clock
/// samples before `first`.
fn remove_before(
    bucket: &Bucket,
    timeline: TimelineId,
    started_at: u64,
    first: SegmentName,
) -> Result<()> {
    let dirs = bucket.dirs(&timeline.parts())?;
    for dir in dirs
        .iter()
        .filter(|name| **name < timeline.parts_of(started_at))
    {
        bucket.delete_dir(dir)?;
    }
    // Keep the last sample before the first segment, because it records the clock offset at the
    // start of that segment.
    let mut samples = bucket.samples(timeline)?;
    samples.retain(|sample| sample.cluster <= first.from);
    samples.pop();
    bucket.delete(samples.iter().map(|sample| sample.path(timeline)))?;
    let mut old = bucket.log(timeline)?;
    old.retain(|object| object.last < first.number);
    bucket.delete(old.iter().map(|object| object.path(timeline)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_clock_stops_while_no_cluster_runs() {
        assert_eq!(retention_clock(100, 10..10, &[]), 100);
        assert_eq!(retention_clock(100, 10..30, &[]), 80);
        assert_eq!(retention_clock(100, 10..30, &[40..45, 50..60]), 65);
    }

    #[test]
    fn retention_clock_ignores_downtime_before_the_timeline_ended() {
        assert_eq!(retention_clock(100, 20..20, &[0..5, 15..30]), 90);
    }
}
