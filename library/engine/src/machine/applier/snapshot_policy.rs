//! Decides when a state in memory is saved as a snapshot, and when the older snapshot is deleted.

use std::io::{self, SeekFrom};
use std::sync::Arc;

use littleraft_core::ReplicaId;

use super::{Applier, ApplyOutcome, SnapshotJob};
use crate::error::ReadError;
use crate::raw::RawStateMachine;

/// The free space that the log needs for its next segments, in bytes.
const LOG_RESERVE_BYTES: usize = 4 << 20;
/// The minimum log growth before an early snapshot, in bytes. A smaller one would free no segment.
const EARLY_BYTES_MIN: usize = 1 << 20;

impl<M: RawStateMachine> Applier<M> {
    pub(super) fn measure_newest(&mut self) {
        let newest = self.newest.as_ref();
        let stream = newest.and_then(|base| self.snapshots.open(base.position).ok());
        let length = stream.and_then(|mut stream| stream.seek(SeekFrom::End(0)).ok());
        self.newest_bytes = usize::try_from(length.unwrap_or(0)).unwrap_or(usize::MAX);
    }

    /// Takes a snapshot if one is due. If space is low, that happens early, and only the newest
    /// snapshot is kept, because a replica without room for the next one can never compact its log.
    pub(super) fn limit_disk_usage(&mut self, done: &mut ApplyOutcome<M>) {
        let free = done
            .applied
            .map_or_else(|| self.reader.free_bytes(), |batch| batch.free_bytes);
        // The state may have grown as much as the log, which keeps growing during the snapshot.
        let needed = self.newest_bytes + self.since_bytes + LOG_RESERVE_BYTES;
        let is_low = self.is_disk_full || free.is_some_and(|free| free < needed as u64);
        if let Some(index) = is_low.then(|| self.drop_older_snapshot()).flatten() {
            done.applied.get_or_insert_with(|| self.progress()).verified = Some(index);
        }
        let is_worthwhile = self.since_bytes >= EARLY_BYTES_MIN.max(self.newest_bytes / 4);
        // A full log cannot grow any further, so any snapshot is worth a try.
        let is_urgent = self.is_disk_full && self.since_bytes > 0 && self.snapshot_error.is_none();
        done.job = self.snapshot_if_due(is_low && is_worthwhile || is_urgent);
    }

    /// Reads the newest snapshot back, once. If it is intact, deletes the older one and returns the
    /// index of the newest. Nothing is deleted in favor of a copy that has not been verified.
    fn drop_older_snapshot(&mut self) -> Option<u64> {
        let newest = self.newest.as_ref()?.position;
        if std::mem::replace(&mut self.last_read_back, newest.index) == newest.index {
            return None;
        }
        let dropped = self.snapshots.open(newest).and_then(|mut stream| {
            io::copy(&mut stream, &mut io::sink())?;
            self.snapshots.remove_up_to(newest.index - 1)
        });
        if let Err(error) = &dropped {
            self.warn(format!("cannot free disk space: {error}"));
        }
        dropped.is_ok().then_some(newest.index)
    }

    fn snapshot_if_due(&mut self, is_early: bool) -> Option<SnapshotJob<M::Snapshot>> {
        self.answer_snapshot_requests();
        let (least, greatest) = self.config.snapshot_bytes;
        let bytes = self.newest_bytes.max(least).min(greatest);
        let due = is_early
            || self.since_count >= stagger(self.config.snapshot_entries, self.id)
            || self.since_bytes as u64 >= stagger(bytes as u64, self.id)
            || !self.snapshot_requests.is_empty();
        if self.state.is_durable() || self.saving || !due {
            return None;
        }
        self.take_snapshot()
    }

    fn take_snapshot(&mut self) -> Option<SnapshotJob<M::Snapshot>> {
        (self.since_count, self.since_bytes) = (0, 0);
        match self.snapshot() {
            Ok(snapshot) => {
                self.saving = true;
                Some(SnapshotJob::Save(self.state.base(), snapshot))
            }
            Err(error) => {
                let at = self.state.position();
                self.warn(format!(
                    "cannot take a snapshot at {at}, so the log keeps growing: {error}"
                ));
                self.reject_snapshots(error.to_string().into());
                None
            }
        }
    }

    /// Answers the snapshot requests that the newest snapshot satisfies.
    fn answer_snapshot_requests(&mut self) {
        let saved = self.newest.as_ref().map_or(0, |base| base.position.index);
        let snapshot_requests = std::mem::take(&mut self.snapshot_requests).into_iter();
        let (ready, open): (Vec<_>, _) = snapshot_requests.partition(|(index, _)| *index <= saved);
        self.snapshot_requests = open;
        ready
            .into_iter()
            .for_each(|(_, answer)| answer.send(Ok(saved)));
    }

    pub(super) fn reject_snapshots(&mut self, cause: Arc<str>) {
        for (_, answer) in std::mem::take(&mut self.snapshot_requests) {
            answer.send(Err(ReadError::Failed(format!(
                "cannot take a snapshot: {cause}"
            ))));
        }
        self.snapshot_error = Some(cause);
    }
}

/// Lowers a threshold by up to a quarter, depending on the replica, so that the replicas rarely pause
/// and need additional memory at the same time (thesis §5.1.2).
fn stagger(threshold: u64, id: ReplicaId) -> u64 {
    // Fibonacci hashing spreads consecutive ids evenly. The result is a fraction of 2⁶⁴.
    let fraction = id.0.wrapping_sub(1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    threshold - ((u128::from(threshold / 4) * u128::from(fraction)) >> 64) as u64
}
