//! The writer's periodic background work: merging segments, and checking for missing objects.

use littleraft::raw::RawStateMachine;

use super::job::Job;
use super::merge::merge;
use super::status::{Progress, Work};
use super::task::Task;
use crate::bucket::Bucket;
use crate::error::{ArchiveError, Result};
use crate::segment::ChainEnd;
use crate::time::duration_nanos;
use crate::verify::Findings;

/// The interval between two rounds, as a multiple of `max_lag`. It is at most one merge window.
const INTERVAL_FACTOR: u32 = 300;

#[derive(Default)]
pub(super) struct Maintenance {
    /// The latest round, and the number of the interval in which it started.
    latest: Option<(u64, Task<Option<Findings>>)>,
}

impl Maintenance {
    /// Starts a round if one is due. Returns the findings of a round that has just finished.
    pub fn advance<M: RawStateMachine>(
        &mut self,
        job: &Job<M>,
        end: &ChainEnd,
    ) -> Result<Option<Findings>> {
        let policy = job.bucket.merge_policy;
        let interval = duration_nanos(job.lag_multiple(INTERVAL_FACTOR)).clamp(1, policy.window);
        let current = end.name.from.saturating_sub(policy.delay) / interval;
        if let Some((started, task)) = &mut self.latest {
            if !task.is_finished() {
                return Ok(None);
            }
            let findings = task.take_result().flatten();
            if findings.is_some() || *started == current {
                return Ok(findings);
            }
        }
        let end = end.clone();
        let progress = job.progress.clone();
        let task = Task::start("archive-merge", &job.bucket, move |bucket| {
            merge_and_check(&bucket, &end, &progress)
        })?;
        self.latest = Some((current, task));
        Ok(None)
    }
}

fn merge_and_check(bucket: &Bucket, end: &ChainEnd, progress: &Progress) -> Option<Findings> {
    let timeline = end.timeline.id;
    let mut findings = Findings::default();
    match merge(bucket, timeline, end.name, &mut findings) {
        Ok(()) => progress.record_result(Work::Merging, None),
        Err(ArchiveError::Interrupted(_)) => {}
        Err(error) => {
            tracing::warn!("cannot compact the archive, retrying later: {error}");
            progress.record_result(Work::Merging, Some(&error));
        }
    }
    match bucket.find_missing(timeline, end.name, &mut findings) {
        Ok(()) => return Some(findings),
        Err(ArchiveError::Interrupted(_)) => {}
        Err(error) => tracing::warn!("cannot check the archive, retrying later: {error}"),
    }
    None
}
