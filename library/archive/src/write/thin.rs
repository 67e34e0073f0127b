//! Thins out old snapshots to one per day. The times that a deleted snapshot covered are restored
//! from the day's first snapshot instead, with a longer replay.

use crate::bucket::Bucket;
use crate::catalog::runs;
use crate::chain::Chain;
use crate::error::{ArchiveError, MISSING, Result};
use crate::names::{SnapshotName, TimelineId};
use crate::snapshot::Manifest;
use crate::time::NANOS_PER_DAY;

/// Thins out the snapshots of the days that ended at least one day before `now`.
pub(super) fn thin(bucket: &Bucket, timeline: TimelineId, now: u64) -> Result<()> {
    let mut all = bucket.snapshots(timeline)?;
    all.retain(|snapshot| !snapshot.is_inherited);
    let mut old = all.clone();
    old.retain(|snapshot| snapshot.time / NANOS_PER_DAY + 1 < now / NANOS_PER_DAY);
    let runs = runs(bucket.log(timeline)?);
    // The first snapshot after a gap is kept, because no replay crosses a gap.
    let group = |snapshot: &SnapshotName| {
        let run = runs.partition_point(|run| run[0].first.number <= snapshot.segment);
        (snapshot.time / NANOS_PER_DAY, run)
    };
    // If the response to a manifest write is lost, the retry may use a later time in the name. The
    // two manifests have the same first segment, and deleting one would delete their shared parts.
    let shares_parts = |snapshot: &SnapshotName| {
        all.iter()
            .any(|other| other != snapshot && other.segment == snapshot.segment)
    };
    let mut outcome = Ok(());
    for snapshots in old.chunk_by(|a, b| group(a) == group(b)) {
        let mut redundant = snapshots[1..].to_vec();
        redundant.retain(|snapshot| !shares_parts(snapshot));
        if !redundant.is_empty() {
            // Corruption in one day must not prevent the thinning of later days.
            outcome = outcome.and(delete_reachable(bucket, timeline, snapshots[0], &redundant));
        }
    }
    outcome
}

/// Deletes each of the `redundant` snapshots after reading everything that replaces it, which is
/// the snapshot `retained` and the segments in between.
fn delete_reachable(
    bucket: &Bucket,
    timeline: TimelineId,
    retained: SnapshotName,
    redundant: &[SnapshotName],
) -> Result<()> {
    let first = bucket.verify_snapshot(timeline, retained)?.first_segment;
    let mut chain = Chain::new(bucket, timeline, first);
    for snapshot in redundant {
        while chain.expected.number < snapshot.segment {
            let segment = chain.next()?;
            segment
                .ok_or_else(|| ArchiveError::corrupt(&chain.expected.path(timeline), MISSING))?;
        }
        let manifest: Manifest = bucket.read(&snapshot.path(timeline))?;
        bucket.delete([snapshot.path(timeline)])?;
        bucket.delete_dir(&timeline.parts_of(manifest.started_at))?;
    }
    Ok(())
}

/// Returns the newest of the sorted `snapshots` that thinning will not delete soon after `now`.
///
/// Pruning relies only on such a snapshot. Otherwise, a former leader that is thinning and a new
/// leader that is pruning could each delete the snapshot that the other one keeps.
pub(super) fn newest_stable(snapshots: &[SnapshotName], now: u64) -> Option<SnapshotName> {
    let newest = *snapshots.last()?;
    // Thinning spares snapshots that are less than a day old, and the first one of each day.
    if now.saturating_sub(newest.time) < NANOS_PER_DAY / 2 {
        return Some(newest);
    }
    let mut snapshots = snapshots.iter().copied();
    snapshots.find(|snapshot| snapshot.time / NANOS_PER_DAY == newest.time / NANOS_PER_DAY)
}
