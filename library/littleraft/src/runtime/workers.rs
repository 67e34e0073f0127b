//! The main loops of the worker threads. Each thread consumes one queue.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use littleraft_core::{Input, SnapshotMeta};
use littleraft_engine::error::{StopReason, StorageError, Unavailable};
use littleraft_engine::event::Event;
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::storage::{self, SnapshotFiles};
use littleraft_engine::{
    APPLY_SLICE, Applier, ApplyOutcome, ApplyWork, EngineInput, FullSnapshot, LogWriter,
    SnapshotJob,
};

use super::pause::ApplyPause;
use super::stop::panicked;
use super::{Runtime, SharedCluster};
use crate::clock::{self, coarse_uptime};

/// The delay before a write to a full disk is retried.
const RETRY_FULL: Duration = Duration::from_millis(200);
/// The interval between two calls of [`Storage::maintain`](storage::Storage::maintain).
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// The reads among the work that the apply thread takes at once may run for this fraction of the
/// timeout. The remaining ones are rejected if newer work is waiting, so that under overload no
/// request waits for more than two such rounds.
const READ_SHARE: u32 = 8;
/// How long a stopping replica continues to apply committed entries.
const STOP_GRACE: Duration = Duration::from_millis(250);

/// Persists the queued writes, with one fsync per batch.
pub(super) fn write_log<M: RawStateMachine>(
    runtime: &Runtime<M>,
    mut log: LogWriter,
    cluster: &SharedCluster,
) -> Result<(), StopReason> {
    let (mut maintained, mut is_full) = (Instant::now(), false);
    loop {
        if maintained.elapsed() >= MAINTENANCE_INTERVAL {
            log.maintain()?;
            maintained = Instant::now();
        }
        let timeout = if is_full {
            RETRY_FULL
        } else {
            MAINTENANCE_INTERVAL.saturating_sub(maintained.elapsed())
        };
        let Some(writes) = runtime.log.take(timeout) else {
            break;
        };
        if writes.is_empty() && !is_full {
            continue;
        }
        // A failed write or fsync stops the replica (`Runtime::fail`), because the page cache
        // cannot be trusted afterward. The only write that is retried is one that could not start
        // because the disk was full.
        let started_at = clock::monotonic();
        let mut outcome = log.run(writes)?;
        let time = Duration::from_nanos(clock::monotonic() - started_at);
        if let Some(reply) = outcome.acknowledgement.take() {
            runtime.acknowledge(cluster, reply);
        }
        if outcome.flushed.is_some() {
            runtime.status.flushed(time);
            runtime.status.emit(&Event::Synced(time));
        }
        is_full = outcome.retry;
        outcome.for_each_input(|input| match input {
            Input::HasDiskSpace(has_space) => {
                runtime.update_blocked(|blocked| blocked.log = !has_space)
            }
            input => runtime.push(EngineInput::Raft(input)),
        });
    }
    log.run(runtime.log.drain())?;
    Ok(log.maintain()?)
}

/// Applies committed entries, and serves reads in between.
pub(super) fn apply<M: RawStateMachine>(
    runtime: &Arc<Runtime<M>>,
    mut applier: Applier<M>,
    snapshots: &Arc<dyn SnapshotFiles>,
) -> Result<(), StopReason> {
    applier.retry_with(ApplyPause::new(runtime.clone()));
    let mut works = VecDeque::new();
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        apply_all(runtime, &mut applier, snapshots, &mut works)
    }));
    let reason = match outcome.map_err(|panic| panicked(&*panic)) {
        Ok(Ok(())) => {
            runtime.discard(works);
            return Ok(());
        }
        Err(StopReason::Panic(text)) => match applier.applying() {
            Some(index) => StopReason::Command { index, text },
            None => {
                let text = format!("{text} (last applied entry: {})", applier.applied());
                StopReason::Panic(text.into())
            }
        },
        Ok(Err(reason)) | Err(reason) => reason,
    };
    // Record the stop reason before failing the remaining requests, because their callers may read
    // it from the status.
    match reason {
        StopReason::Diverged { .. } | StopReason::CorruptState(_) => {
            runtime.fail_after_transfer(reason)
        }
        _ => runtime.fail(reason),
    }
    runtime.discard(works);
    Ok(())
}

fn apply_all<M: RawStateMachine>(
    runtime: &Arc<Runtime<M>>,
    applier: &mut Applier<M>,
    snapshots: &Arc<dyn SnapshotFiles>,
    works: &mut VecDeque<ApplyWork<M>>,
) -> Result<(), StopReason> {
    let mut snapshot_error = None;
    let mut reported_mismatch = None;
    while let Some(taken) = runtime.apply.take(Duration::MAX) {
        works.extend(taken);
        let mut read_budget = runtime.settings.timeout / READ_SHARE;
        while !runtime.cancellation.is_cancelled() {
            let Some(work) = works.pop_front() else { break };
            let (is_read, started_at) = (matches!(work, ApplyWork::Read(_)), coarse_uptime());
            if is_read && read_budget.is_zero() && !runtime.apply.is_empty() {
                work.discard(Unavailable::Busy);
                continue;
            }
            let slice_end = started_at + APPLY_SLICE;
            let result = applier.run_until(work, &mut || coarse_uptime() >= slice_end);
            let mismatch = applier.digest_mismatch();
            if let Some(new) = mismatch.filter(|_| mismatch != reported_mismatch) {
                reported_mismatch = mismatch;
                runtime.status.report_digest_mismatch(new);
            }
            let mut done = result?;
            if is_read {
                read_budget = read_budget.saturating_sub(coarse_uptime() - started_at);
            }
            if let Some(rest) = done.rest.take() {
                works.push_front(rest);
            }
            report(runtime, snapshots, done);
            if snapshot_error.as_ref() != applier.snapshot_error() {
                snapshot_error = applier.snapshot_error().cloned();
                runtime.status.set_snapshot_error(snapshot_error.clone());
            }
        }
    }
    // During a graceful shutdown, committed entries continue to be applied for a short time.
    // Requests whose entries are still unapplied after that fail with an unknown outcome.
    let is_failure = |reason: StopReason| reason.is_failure();
    if !runtime.status.stop_reason().is_some_and(is_failure) {
        let deadline = Instant::now() + STOP_GRACE;
        let left = works.drain(..).chain(runtime.apply.drain());
        applier.finish(left, || Instant::now() >= deadline)?;
    }
    Ok(())
}

fn report<M: RawStateMachine>(
    runtime: &Arc<Runtime<M>>,
    snapshots: &Arc<dyn SnapshotFiles>,
    done: ApplyOutcome<M>,
) {
    let inputs = [
        done.answer.map(EngineInput::Raft),
        done.applied.map(EngineInput::Applied),
    ];
    inputs.into_iter().flatten().for_each(|it| runtime.push(it));
    match done.job {
        None => {}
        Some(SnapshotJob::Save(base, snapshot)) => save(runtime, snapshots.clone(), base, snapshot),
        Some(SnapshotJob::Serve(to, source)) => runtime.read_snapshot(to, source),
    }
}

/// Writes a snapshot to storage on a separate thread, because it may take minutes.
fn save<M: RawStateMachine>(
    runtime: &Arc<Runtime<M>>,
    snapshots: Arc<dyn SnapshotFiles>,
    base: SnapshotMeta,
    snapshot: FullSnapshot<M::Snapshot>,
) {
    let started = runtime.spawn("raft-save-snapshot", move |runtime| {
        let saved = storage::save(&*snapshots, &base, &mut runtime.cancellation.wrap(snapshot));
        report_saved(runtime, saved.map(|()| base));
        Ok(())
    });
    if let Err(error) = started {
        report_saved(runtime, Err(error.into()));
    }
}

fn report_saved<M: RawStateMachine>(
    runtime: &Runtime<M>,
    saved: Result<SnapshotMeta, StorageError>,
) {
    if runtime.cancellation.is_cancelled() {
        return;
    }
    if let Err(error) = &saved {
        runtime.warn(format!(
            "cannot save a snapshot, so the log will keep growing: {error}"
        ));
    }
    runtime.push(EngineInput::SnapshotSaved(
        saved.map_err(|it| it.to_string().into()),
    ));
}
