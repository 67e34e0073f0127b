//! Deletes objects that are outside the retention period. Manifests are deleted first, so that a
//! crash never leaves a snapshot without its parts or segments.

use super::thin::{newest_stable, thin};
use crate::bucket::Bucket;
use crate::error::Result;
use crate::names::{SegmentName, SnapshotName, TimelineId};
use crate::snapshot::Manifest;
use crate::timeline::Timeline;

/// Prunes all timelines, and thins out the snapshots of `own`. `newest` is the newest snapshot of
/// `own`, and `retention` is in nanoseconds.
pub(crate) fn prune(
    bucket: &Bucket,
    own: &Timeline,
    newest: SnapshotName,
    retention: u64,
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
    let pruned = prune_own(bucket, own.id, now, retention);
    pruned.and(thin(bucket, own.id, now))?;
    prune_others(bucket, own, newest, now)
}

fn prune_others(bucket: &Bucket, own: &Timeline, newest: SnapshotName, now: u64) -> Result<()> {
    for other in bucket
        .timelines()?
        .iter()
        .filter(|timeline| timeline.id != own.id)
    {
        let Some(end) = bucket.end(other.id)? else {
            continue;
        };
        // Delete `other` only if `own` was also created more than a retention period ago.
        // Otherwise, an empty cluster that was started by mistake could delete the only backup of a
        // cluster that stopped long ago.
        if end.until.max(own.opened) < now.saturating_sub(end.retention) {
            let snapshots = bucket.snapshots(other.id)?;
            if !snapshots.is_empty() {
                bucket.verify_snapshot(own.id, newest)?;
            }
            bucket.delete(snapshots.iter().map(|snapshot| snapshot.path(other.id)))?;
            bucket.delete_dir(&other.id.claims())?;
            // Keep the last segment, because it records the highest revision.
            remove_before(bucket, other.id, u64::MAX, end.name)?;
        }
    }
    Ok(())
}

/// Finds a snapshot from which the whole retention period can be restored. If it is intact, deletes
/// all objects that are older than that snapshot.
fn prune_own(bucket: &Bucket, timeline: TimelineId, now: u64, retention: u64) -> Result<()> {
    let mut old = bucket.snapshots(timeline)?;
    old.retain(|snapshot| snapshot.time <= now.saturating_sub(retention));
    let Some(kept) = newest_stable(&old, now) else {
        return Ok(());
    };
    old.retain(|snapshot| *snapshot < kept);
    let kept: Manifest = if old.is_empty() {
        bucket.read(&kept.path(timeline))?
    } else {
        bucket.verify_snapshot(timeline, kept)?
    };
    bucket.delete(old.iter().map(|snapshot| snapshot.path(timeline)))?;
    remove_before(bucket, timeline, kept.started_at, kept.first)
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
    let (mut old, _) = bucket.log(timeline)?;
    old.retain(|object| object.last < first.number);
    bucket.delete(old.iter().map(|object| object.path(timeline)))
}
